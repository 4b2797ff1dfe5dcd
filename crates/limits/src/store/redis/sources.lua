-- The start of an exchange, and what it knows of sources: their counts, their brokers, and whether they have workers.

local sender, request = input[1], input[2]
local reply, messages, changed = {}, {}, {}
local lease = (tonumber(clock[4]) or 0) + math.min(step, C.max_step)
local serial = tonumber(clock[5]) or 0
local lost_at = tonumber(clock[7])
local NEVER = 1e15

local refusal = request.is_complete and check_rights()
if refusal then return refusal end
if tonumber(call('HGET', P .. 'client:' .. sender.id, 'number') or 0) >= sender.number then
  return redis.error_reply('ERR this request is out of date')
end
-- A full Redis refuses a script's first write if that needs memory, and allows all after one that does not.
local is_full = #request.offers > 0 and type(redis.pcall('HSET', CLOCK, 'version', C.version)) == 'table'
call('DEL', P .. 'nothing')

local function next_place(rank)
  serial = serial + 1
  return rank * C.rank + serial
end

-- Returns a source for a change.
local function source_of(name)
  sources[name] = sources[name] or { rule = { concurrency = 0, interval = 0 }, owner = '', waiting = 0, running = 0 }
  changed[name] = true
  return sources[name]
end

local function count(entry, waiting, running)
  local source = source_of(entry.source)
  source.waiting, source.running = math.max(0, source.waiting + waiting), math.max(0, source.running + running)
end

local function note_loss()
  if not lost_at or math.abs(wall - lost_at) > C.one_loss then lost_at = wall end
end

local own_brokers = {}
for _, name in ipairs(request.brokers) do own_brokers[name] = true end

-- The name under which the sender's broker has a source.
local function own_source(name)
  local owner, tag = sources[name] and sources[name].broker, request.brokers[1]
  if not tag or not owner or own_brokers[owner] then return name end
  return string.sub(name, 1, -2) .. ',"' .. tag .. '"]'
end

local brokers
-- The names of all brokers, the oldest first.
local function all_brokers()
  if not brokers and request.brokers[1] and call('ZADD', P .. 'brokers', 'NX', wall, request.brokers[1]) == 1 then
    call('ZREMRANGEBYRANK', P .. 'brokers', 1, -C.brokers)
  end
  brokers = brokers or call('ZRANGE', P .. 'brokers', 0, -1)
  return brokers
end

-- Entries of 0.3 stay those of any broker, unless there is only one.
local function claim(source)
  if source.broker then return end
  if source.waiting + source.running > 0 then
    for _, name in ipairs(all_brokers()) do
      if not own_brokers[name] then return end
    end
  end
  source.broker = request.brokers[1]
end

-- Records that a worker runs a source: `served` in any case, and `wanted` unless the worker holds it back for a while.
local function serve(name, rests)
  for _, field in ipairs(rests and { 'served' } or { 'served', 'wanted' }) do
    if sources[name] and (sources[name][field] or -1) + 1 <= lease then source_of(name)[field] = lease end
  end
end

-- Most stores have no lane to review, which spares each step a look.
local has_reviews = call('EXISTS', P .. 'reviews') == 1

local function review_at(time, lane)
  has_reviews = true
  call('ZADD', P .. 'reviews', time, lane)
end

local function is_reviewed(lane)
  return has_reviews and call('ZSCORE', P .. 'reviews', lane)
end

local function review_all(key)
  for _, lane in ipairs(call('ZRANGE', P .. key, 0, -1)) do review_at(0, lane) end
end

-- A source is unserved if no worker has run it for a lease's time. Its entries are passed then, and while all workers hold it back.
local function note_service()
  local has_changed = false
  -- The lanes in data of 0.3 are placed anew, because they may have several groups.
  if clock[2] and not clock[6] then
    review_all('lanes')
    review_all('still')
  end
  for _, name in ipairs(request.serves) do serve(own_source(name)) end
  for _, name in ipairs(request.rests) do serve(own_source(name), true) end
  for name, source in pairs(sources) do
    if not source.wanted then serve(name) end
    local is_unserved = lease > source.served + C.lease or nil
    local is_passed = is_unserved or source.served > source.wanted + C.max_step + 1 or nil
    if is_unserved ~= source.is_unserved or is_passed ~= source.is_passed then
      source_of(name).is_unserved, source.is_passed, has_changed = is_unserved, is_passed, true
    end
  end
  if has_changed then review_all('reviews') end
end

-- A start adds two keys at most.
discard_due(1000 + 2 * request.room)

