-- Answers a `Query` with a `Listing`.

local refusal = check_rights()
if refusal then return refusal end
local query, listing = input, { lane_count = call('ZCARD', P .. 'lanes'), client_count = call('ZCARD', P .. 'leases') }

local function show(lane, list, id)
  local entry = read_entry(id)
  if entry then
    append(lane, list, {
      id = id, task_id = entry.task_id, source = entry.source, rate = entry.rate, worker = entry.worker,
      seconds = now - (entry.started or entry.since),
    })
  end
end

local function list(name)
  local holders, waiting = P .. 'holders:' .. name, P .. 'lane:' .. name
  local lane = { name = name, running = call('HLEN', holders), waiting = call('ZCARD', waiting) }
  if query.entries > 0 then
    for index, id in ipairs(call('HVALS', holders)) do
      if index <= query.entries then show(lane, 'holders', id) end
    end
    for _, id in ipairs(call('ZRANGE', waiting, query.offset, query.offset + query.entries - 1)) do
      show(lane, 'next', id)
    end
  end
  if lane.running + lane.waiting > 0 then append(listing, 'lanes', lane) end
end

for _, client in ipairs(call('ZRANGE', P .. 'leases', 0, -1)) do
  local hostname = call('HGET', P .. 'client:' .. client, 'hostname')
  if hostname and hostname ~= '' then append(listing, 'workers', hostname) end
end
for name, source in pairs(sources) do append(listing, 'backlogs', backlog(name, source)) end
for _, name in ipairs(query.lanes > 0 and call('ZREVRANGE', P .. 'lanes', 0, query.lanes - 1) or {}) do list(name) end
for _, name in ipairs(query.named) do list(name) end
return { cjson.encode(listing) }
