-- Answers an `Exchange` with a `Reply`. `sqlite/exchange.rs` has the same steps.

-- Gives the sender a permit, and with it the entry if that waits.
local function grant(permit, id, lane, entry)
  call('HSET', P .. 'permits:' .. sender.id, permit, cjson.encode({ id, lane }))
  call('HSET', P .. 'holders:' .. lane, permit, id)
  if entry and not entry.permit then
    if entry.lane ~= lane then
      review_at(now, entry.lane)
      move(entry, lane)
    end
    dequeue(entry)
    if entry.unique ~= '' and sender.hostname ~= '' and not runner_of(entry.unique) then note_runner(entry) end
    call('HSET', P .. 'entry:' .. id, 'permit', permit, 'worker', sender.hostname, 'started', now)
    count(entry, -1, 1)
    if (entry.until_started == '1' or is_expired(entry.expires)) and has_lock(entry) then call('DEL', P .. entry.unique) end
  end
  place(lane, true)
end

local function take(entry)
  local permit = string.format('%s:%d:%d', sender.id, sender.number, #messages)
  grant(permit, entry.id, entry.lane, entry)
  local hold = { permit = permit, entry = entry.id, lane = entry.lane }
  local waited = now - entry.since + (entry.age or 0)
  append(reply, 'taken', { hold = hold, source = entry.source, is_redelivered = entry.redelivered ~= nil, waited = waited })
  table.insert(messages, call('HGET', P .. 'entry:' .. entry.id, 'message') or '')
end

local function finish(entry, state)
  call('DEL', P .. 'entry:' .. entry.id)
  count(entry, 0, -1)
  if state == 'removed' then call('ZREM', P .. 'stored', entry.id) else call('ZADD', P .. 'stored', now, entry.id) end
  if call('GET', P .. 'task:' .. entry.task_id) == entry.id then call('DEL', P .. 'task:' .. entry.task_id) end
  if entry.unique ~= '' then unlock(entry, state) end
end

local function release(client, permit, state)
  local id, lane = unpack(cjson.decode(call('HGET', P .. 'permits:' .. client, permit)))
  call('HDEL', P .. 'permits:' .. client, permit)
  call('HDEL', P .. 'holders:' .. lane, permit)
  local entry, key = read_entry(id), P .. 'entry:' .. id
  if entry and entry.permit == permit then
    if (state == 'skipped' or state == 'returned' or state == 'handed_over') and entry.charged then refund(entry) end
    if (state == 'returned' or state == 'requeued' or state == 'handed_over') and call('HEXISTS', key, 'message') == 1 then
      call('HDEL', key, 'permit', 'worker', 'started', 'charged', 'before')
      if state ~= 'returned' then call('HSET', key, 'redelivered', 1) end
      if state == 'handed_over' then
        call('HDEL', key, 'expires')
        if has_lock(entry) then call('HDEL', P .. entry.unique, 'expires') end
      end
      enqueue(entry)
      count(entry, 1, -1)
    else
      finish(entry, state)
    end
    if entry.unique ~= '' and call('EXISTS', P .. 'lane:' .. entry.unique) == 1 then place(entry.unique) end
  end
  place(lane)
end

-- Removes a client, and requeues what it has held.
local function dismiss(client)
  for _, permit in ipairs(call('HKEYS', P .. 'permits:' .. client)) do release(client, permit, 'requeued') end
  call('DEL', P .. 'client:' .. client)
  call('ZREM', P .. 'leases', client)
end

-- Applies the state that the sender reports for a permit. One that the store lacks is restored first.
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

-- Sets the rule of a source, unless another living client has set it.
local function declare(want)
  local source = sources[want.source]
  if source and source.rule.concurrency == want.rule.concurrency and source.rule.interval == want.rule.interval then return end
  if source and source.owner ~= sender.id and call('ZSCORE', P .. 'leases', source.owner) then return end
  source = source_of(want.source)
  source.rule, source.owner = want.rule, sender.id
  if source.waiting == 0 then return end
  for _, lane in ipairs(call('ZRANGE', P .. 'reviews', 0, -1)) do forget_sorted(lane) end
  for _, lane in ipairs(call('ZRANGE', P .. 'lanes', 0, -1)) do place(lane) end
  local ready = P .. 'ready:' .. want.source
  for _, rate in ipairs(call('ZRANGE', ready, 0, -1)) do call('ZADD', ready, now, rate) end
end

local function is_known(id)
  return call('ZSCORE', P .. 'stored', id) or call('EXISTS', P .. 'entry:' .. id) == 1
end

-- Returns the verdict on an offer. A twin, a new delivery with a known id, is stored under the id of its delivery.
local function store(offer, message)
  local is_twin = is_known(offer.id)
  if is_twin and offer.is_redelivered or is_known(offer.delivery) then return 'stored' end
  local id = is_twin and offer.delivery or offer.id
  local expires = offer.expires_in and now + offer.expires_in
  if offer.unique ~= '' then
    offer.unique = own_unique(offer.unique)
    local verdict = judge(offer)
    if verdict then return verdict end
    lock(offer, id, expires)
  end
  offer.source = own_source(offer.source)
  claim(source_of(offer.source))
  local key, position = P .. 'entry:' .. id, next_place(offer.rank)
  call('HSET', key, 'task_id', offer.task_id, 'source', offer.source, 'lane', offer.lane, 'position', position,
    'rate', offer.rate, 'unique', offer.unique, 'until_started', offer.until_started and 1 or 0, 'since', now,
    'age', offer.age, 'message', message)
  if offer.period > 0 then call('HSET', key, 'period', offer.period) end
  if expires then call('HSET', key, 'expires', expires) end
  call('ZADD', P .. 'stored', now, id, now, offer.delivery)
  call('SET', P .. 'task:' .. offer.task_id, id)
  enqueue({ id = id, lane = offer.lane, source = offer.source, rate = offer.rate, position = position })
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
  -- Stored data of 0.3 may have it in another lane.
  if entry and entry.lane ~= best.lane then move(entry, best.lane) end
  if not entry or is_unique(best.lane) or entry.source ~= best.want.source then
    place(best.lane)
    return true
  end
  if entry.unique ~= '' and runner_of(entry.unique) then
    move(entry, entry.unique)
    place(entry.unique)
    place(best.lane)
    return true
  end
  best.want.count = best.want.count - 1
  -- First, because the lane's next front depends on it.
  charge(entry, best.due)
  take(entry)
  call('ZADD', P .. 'ready:' .. entry.source, 'XX', now, entry.rate)
  return true
end

-- The store has lost data if it is behind the lease that it last gave the sender. The reply has rounded that.
if sender.lease and tonumber(call('ZSCORE', P .. 'leases', sender.id) or lease) < sender.lease - 1e-4 then note_loss() end
call('HSET', P .. 'client:' .. sender.id, 'hostname', sender.hostname, 'number', sender.number, 'term', request.term)
for _, want in ipairs(request.wants) do
  want.source = own_source(want.source)
  if want.count > 0 then serve(want.source) end
end
note_service()
call('ZADD', P .. 'leases', lease + C.lease, sender.id)
for _, client in ipairs(call('ZRANGEBYSCORE', P .. 'leases', '-inf', lease)) do dismiss(client) end

if request.is_complete then
  call('ZREMRANGEBYRANK', P .. 'stored', 0, -C.memory[2] - 1)
  call('ZREMRANGEBYSCORE', P .. 'stored', '-inf', now - C.memory[1])
  call('ZREMRANGEBYSCORE', P .. 'uniques', '-inf', now)
  for _, name in ipairs(all_brokers()) do append(reply, 'brokers', name) end
end

local listed = {}
for _, hold in ipairs(request.holds) do listed[hold.permit] = true end
for _, permit in ipairs(request.is_complete and call('HKEYS', P .. 'permits:' .. sender.id) or {}) do
  if not listed[permit] then release(sender.id, permit, 'returned') end
end
for _, hold in ipairs(request.holds) do report(hold) end
for _, retry in ipairs(request.retries) do note_retry(unpack(retry)) end
for _, want in ipairs(request.wants) do declare(want) end
if has_reviews then
  for _, lane in ipairs(call('ZRANGEBYSCORE', P .. 'reviews', '-inf', now, 'LIMIT', 0, C.reviews[1])) do place(lane) end
end

if #request.offers > 0 and not is_full then
  for index, offer in ipairs(request.offers) do append(reply, 'verdicts', store(offer, ARGV[index + 1])) end
  local placed = {}
  for _, offer in ipairs(request.offers) do
    if not placed[offer.lane] then place(offer.lane) end
    placed[offer.lane] = true
  end
end

for _ = 1, request.room + 1000 do
  if #messages >= request.room or not take_next() then break end
end
for _, id in ipairs(request.seizes) do
  local entry = read_entry(id)
  if entry and not entry.permit then take(entry) end
end
for _, unique in ipairs(request.frees) do free(unique) end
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
call('HSET', CLOCK, 'version', C.version, 'wall', wall, 'time', now, 'lease', lease, 'serial', serial, 'own', wall)
if lost_at then call('HSET', CLOCK, 'lost', lost_at) end
reply.lease, reply.lost_at, reply.clients = lease + C.lease, lost_at, call('ZCARD', P .. 'leases')
return { cjson.encode(reply), unpack(messages) }
