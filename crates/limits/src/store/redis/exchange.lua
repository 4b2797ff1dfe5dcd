-- Answers an `Exchange` with a `Reply`. `sqlite/exchange.rs` has the same steps.

local sender, request = input[1], input[2]
local reply, messages, changed = {}, {}, {}
local lease = (tonumber(clock[4]) or 0) + math.min(step, C.max_step)
local serial = tonumber(clock[5]) or 0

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

-- Takes a lane out of its group, and returns its turn.
local function withdraw(lane)
  local group = call('HGET', P .. 'groups', lane)
  if not group then return nil end
  local turn = tonumber(call('ZSCORE', P .. 'group:' .. group, lane))
  call('HDEL', P .. 'groups', lane)
  call('ZREM', P .. 'group:' .. group, lane)
  if call('EXISTS', P .. 'group:' .. group) == 0 then
    local source, rate = string.match(group, '^(.-)\n(.*)$')
    call('ZREM', P .. 'ready:' .. source, rate)
  end
  return turn
end

-- Puts a lane that has changed into the group of its first entry, if a permit is free.
local function place(lane)
  local turn = withdraw(lane)
  local waiting, running = call('ZCARD', P .. 'lane:' .. lane), call('HLEN', P .. 'holders:' .. lane)
  if waiting + running == 0 then return call('ZREM', P .. 'lanes', lane) end
  call('ZADD', P .. 'lanes', waiting, lane)
  if waiting == 0 then return end
  local head = call('ZRANGE', P .. 'lane:' .. lane, 0, 0, 'WITHSCORES')
  local source, rate = unpack(call('HMGET', P .. 'entry:' .. head[1], 'source', 'rate'))
  if not source then -- Redis has evicted it
    call('ZREM', P .. 'lane:' .. lane, head[1])
    return place(lane)
  end
  local limit = (sources[source] or source_of(source)).rule.concurrency
  if limit > 0 and running >= limit then return end
  local group, rank = source .. '\n' .. rate, math.floor(head[2] / C.rank)
  call('ZADD', P .. 'group:' .. group, turn and rank * C.rank + turn % C.rank or next_place(rank), lane)
  call('HSET', P .. 'groups', lane, group)
  call('ZADD', P .. 'ready:' .. source, 'NX', now, rate)
end

-- Returns when a source allows the next start. If that is now, also the lane, its turn and its group.
local function first(source)
  local ready, interval = P .. 'ready:' .. source, sources[source].rule.interval / 1e6
  while true do
    local rate, due = unpack(call('ZRANGE', ready, 0, 0, 'WITHSCORES'))
    if not rate or tonumber(due) > now then return tonumber(due) end
    local last = interval > 0 and call('GET', P .. rate)
    due = last and math.min(tonumber(last), now) + interval or 0
    local group = P .. 'group:' .. source .. '\n' .. rate
    local lane, turn = unpack(call('ZRANGE', group, 0, 0, 'WITHSCORES'))
    if lane and due <= now then return due, lane, tonumber(turn), group end
    if lane then call('ZADD', ready, due, rate) else call('ZREM', ready, rate) end
  end
end

local function set_last_start(entry, last)
  local lifetime = math.ceil(source_of(entry.source).rule.interval / 1e3) + 60000
  if last then call('SET', P .. entry.rate, last, 'PX', lifetime) else call('DEL', P .. entry.rate) end
  call('ZADD', P .. 'ready:' .. entry.source, 'XX', now, entry.rate)
end

local function has_lock(entry)
  return entry.unique ~= '' and call('HGET', P .. entry.unique, 'entry') == entry.id
end

local function is_expired(expires)
  return expires and tonumber(expires) <= now
end

-- Gives the sender a permit, and with it the entry if that waits.
local function grant(permit, id, lane, entry)
  call('HSET', P .. 'permits:' .. sender.id, permit, cjson.encode({ id, lane }))
  call('HSET', P .. 'holders:' .. lane, permit, id)
  if entry and not entry.permit then
    call('ZREM', P .. 'lane:' .. lane, id)
    call('HSET', P .. 'entry:' .. id, 'permit', permit, 'worker', sender.hostname, 'started', now)
    count(entry, -1, 1)
    if (entry.until_started == '1' or is_expired(entry.expires)) and has_lock(entry) then call('DEL', P .. entry.unique) end
  end
  withdraw(lane)
  place(lane)
end

local function take(entry)
  local permit = string.format('%s:%d:%d', sender.id, sender.number, #messages)
  grant(permit, entry.id, entry.lane, entry)
  local hold = { permit = permit, entry = entry.id, lane = entry.lane }
  append(reply, 'taken', { hold = hold, source = entry.source, is_redelivered = entry.redelivered ~= nil })
  table.insert(messages, call('HGET', P .. 'entry:' .. entry.id, 'message') or '')
end

local function finish(entry, state)
  call('DEL', P .. 'entry:' .. entry.id)
  count(entry, 0, -1)
  if state == 'removed' then call('ZREM', P .. 'stored', entry.id) else call('ZADD', P .. 'stored', now, entry.id) end
  -- A retry with other arguments has left its first key behind.
  if entry.unique ~= '' and state ~= 'retried' then call('DEL', P .. 'retry:' .. entry.task_id) end
  if not has_lock(entry) then return end
  if state ~= 'retried' then return call('DEL', P .. entry.unique) end
  -- The worker that has received the retry may have been faster.
  call('SET', P .. 'retry:' .. entry.task_id, 1, 'NX', 'EX', C.retry_gap)
  call('EXPIRE', P .. entry.unique, C.lock_lifetime)
end

local function release(client, permit, state)
  local id, lane = unpack(cjson.decode(call('HGET', P .. 'permits:' .. client, permit)))
  call('HDEL', P .. 'permits:' .. client, permit)
  call('HDEL', P .. 'holders:' .. lane, permit)
  local entry, key = read_entry(id), P .. 'entry:' .. id
  if entry and entry.permit == permit then
    local is_unused = (state == 'skipped' or state == 'returned') and entry.charged
    if is_unused and call('GET', P .. entry.rate) == entry.charged then set_last_start(entry, entry.before) end
    if (state == 'returned' or state == 'requeued') and call('HEXISTS', key, 'message') == 1 then
      call('HDEL', key, 'permit', 'worker', 'started', 'charged', 'before')
      if state == 'requeued' then call('HSET', key, 'redelivered', 1) end
      call('ZADD', P .. 'lane:' .. lane, entry.position, id)
      count(entry, 1, -1)
    else
      finish(entry, state)
    end
  end
  place(lane)
end

local function dismiss(client)
  for _, permit in ipairs(call('HKEYS', P .. 'permits:' .. client)) do release(client, permit, 'requeued') end
  call('DEL', P .. 'client:' .. client)
  call('ZREM', P .. 'leases', client)
end

local function report(hold)
  local source, permit = unpack(call('HMGET', P .. 'entry:' .. hold.entry, 'source', 'permit'))
  if source and not permit or call('HEXISTS', P .. 'permits:' .. sender.id, hold.permit) == 0 then
    grant(hold.permit, hold.entry, hold.lane, read_entry(hold.entry))
  end
  if hold.state ~= 'taken' and hold.state ~= 'acknowledged' then return release(sender.id, hold.permit, hold.state) end
  if permit and permit ~= hold.permit then
    append(reply, 'lost', hold.permit)
  elseif hold.state == 'acknowledged' then
    call('HDEL', P .. 'entry:' .. hold.entry, 'message')
  end
end

local function declare(want)
  local source = sources[want.source]
  if source and source.rule.concurrency == want.rule.concurrency and source.rule.interval == want.rule.interval then return end
  if source and source.owner ~= sender.id and call('ZSCORE', P .. 'leases', source.owner) then return end
  source = source_of(want.source)
  source.rule, source.owner = want.rule, sender.id
  if source.waiting == 0 then return end
  for _, lane in ipairs(call('ZRANGE', P .. 'lanes', 0, -1)) do place(lane) end
  local ready = P .. 'ready:' .. want.source
  for _, rate in ipairs(call('ZRANGE', ready, 0, -1)) do call('ZADD', ready, now, rate) end
end

-- The id of the task that has a unique key.
local function lock_holder(unique)
  local task_id, id, expires = unpack(call('HMGET', P .. unique, 'task_id', 'entry', 'expires'))
  if not task_id then return nil end
  local source, permit = unpack(call('HMGET', P .. 'entry:' .. id, 'source', 'permit'))
  local waits = source or call('GET', P .. 'retry:' .. task_id) == '1'
  return (permit or waits and not is_expired(expires)) and task_id
end

local function is_known(id)
  return call('ZSCORE', P .. 'stored', id) or call('EXISTS', P .. 'entry:' .. id) == 1
end

local function store(offer, message)
  local is_twin = is_known(offer.id)
  if is_twin and offer.is_redelivered or is_known(offer.delivery) then return 'stored' end
  local id = is_twin and offer.delivery or offer.id
  local expires = offer.expires_in and now + offer.expires_in
  if offer.unique ~= '' then
    local holder = lock_holder(offer.unique)
    if holder and holder ~= offer.task_id and holder ~= offer.overrides then return { duplicate = holder } end
    call('DEL', P .. offer.unique, P .. 'retry:' .. offer.task_id)
    call('HSET', P .. offer.unique, 'task_id', offer.task_id, 'entry', id)
    if expires then call('HSET', P .. offer.unique, 'expires', expires) end
  end
  local key, position = P .. 'entry:' .. id, next_place(offer.rank)
  call('HSET', key, 'task_id', offer.task_id, 'source', offer.source, 'lane', offer.lane, 'position', position,
    'rate', offer.rate, 'unique', offer.unique, 'until_started', offer.until_started and 1 or 0, 'since', now,
    'message', message)
  if expires then call('HSET', key, 'expires', expires) end
  call('ZADD', P .. 'stored', now, id, now, offer.delivery)
  call('ZADD', P .. 'lane:' .. offer.lane, position, id)
  count(offer, 1, 0)
  return 'stored'
end

-- Takes the entry whose turn it is among the wanted sources. Returns whether to go on.
local function take_next()
  local best
  for _, want in ipairs(request.wants) do
    if want.count > 0 then
      local due, lane, turn, group = first(want.source)
      if lane and (not best or turn < best.turn) then
        best = { want = want, due = due, lane = lane, turn = turn, group = group }
      end
    end
  end
  if not best then return false end
  -- So the loop ends, whatever Redis has evicted.
  call('ZREM', best.group, best.lane)
  local entry = read_entry(call('ZRANGE', P .. 'lane:' .. best.lane, 0, 0)[1] or '')
  if not entry then
    place(best.lane)
    return true
  end
  best.want.count = best.want.count - 1
  take(entry)
  call('ZADD', P .. 'ready:' .. entry.source, 'XX', now, entry.rate)
  if source_of(entry.source).rule.interval > 0 then
    local key, before = P .. 'entry:' .. entry.id, call('GET', P .. entry.rate)
    local last = math.max(best.due, now - C.catch_up, entry.since)
    set_last_start(entry, last)
    call('HSET', key, 'charged', last)
    if before then call('HSET', key, 'before', before) end
  end
  return true
end

call('HSET', P .. 'client:' .. sender.id, 'hostname', sender.hostname, 'number', sender.number)
call('ZADD', P .. 'leases', lease + C.lease, sender.id)
for _, client in ipairs(call('ZRANGEBYSCORE', P .. 'leases', '-inf', lease)) do dismiss(client) end

call('ZREMRANGEBYRANK', P .. 'stored', 0, -C.memory[2] - 1)
call('ZREMRANGEBYSCORE', P .. 'stored', '-inf', now - C.memory[1])

local listed = {}
for _, hold in ipairs(request.holds) do listed[hold.permit] = true end
for _, permit in ipairs(request.is_complete and call('HKEYS', P .. 'permits:' .. sender.id) or {}) do
  if not listed[permit] then release(sender.id, permit, 'returned') end
end
for _, hold in ipairs(request.holds) do report(hold) end
for _, retry in ipairs(request.retries) do
  local is_kept = retry[2] > 0
  call('SET', P .. 'retry:' .. retry[1], is_kept and 1 or 0, 'EX', is_kept and math.ceil(retry[2]) or C.retry_gap)
end
for _, want in ipairs(request.wants) do declare(want) end

if #request.offers > 0 and not is_full then
  for index, offer in ipairs(request.offers) do append(reply, 'verdicts', store(offer, ARGV[index + 1])) end
  local placed = {}
  for _, offer in ipairs(request.offers) do
    if not placed[offer.lane] then place(offer.lane) end
    placed[offer.lane] = true
  end
end

while #messages < request.room and take_next() do end
for _, id in ipairs(request.seizes) do
  local entry = read_entry(id)
  if entry and not entry.permit then take(entry) end
end
if request.leaves then dismiss(sender.id) end

for name, source in pairs(sources) do
  -- After an eviction the counts are too low, which must not hide tasks.
  if source.waiting == 0 then source.waiting = call('EXISTS', P .. 'ready:' .. name) end
  if source.waiting + source.running == 0 then
    if changed[name] then call('HDEL', P .. 'sources', name) end
  else
    if changed[name] then call('HSET', P .. 'sources', name, cjson.encode(source)) end
    local shown, due = backlog(name, source), source.waiting > 0 and first(name)
    shown.due_in = due and math.max(0, due - now) or nil
    append(reply, 'backlogs', shown)
  end
end
call('HSET', CLOCK, 'version', C.version, 'wall', wall, 'time', now, 'lease', lease, 'serial', serial)
return { cjson.encode(reply), unpack(messages) }
