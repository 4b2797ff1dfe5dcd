-- Lets an entry that can start pass those that cannot. `sqlite/passing.rs` has the rules and the terms.
--
-- A search sorts the entries that it skips into one *strand* for each group, so it reads each only once. A lane with one group has
-- none of these keys.
--
--   passing:LANE          hash  front: the entry that passes; head: the one that is passed, since when, and its turn;
--                               cursor: the position up to which entries are sorted
--   strand:[LANE, GROUP]  zset  sorted entry -> its position
--   asleep:LANE           zset  group -> a time before which its rate allows no start
--   awake:[LANE, SOURCE]  zset  any other group -> the position of its first entry
--   sorted:LANE           hash  the sources of these groups

-- The steps that are left for searches. The next exchange goes on with one that it has cut short.
local steps = 2000

local function group_of(entry) return entry.source .. '\n' .. entry.rate end
local function split(group) return string.match(group, '^(.-)\n(.*)$') end
local function key_of(kind, lane, name) return P .. kind .. cjson.encode({ lane, name }) end
local function lowest(key) return unpack(call('ZRANGE', key, 0, 0, 'WITHSCORES')) end

local function group_due(group)
  local source, rate = split(group)
  return (not sources[source] or sources[source].is_passed) and NEVER or rate_due(source, rate)
end

-- Lists a group as awake, at the position of its first entry.
local function wake(lane, group)
  local source = split(group)
  local awake, _, position = key_of('awake:', lane, source), lowest(key_of('strand:', lane, group))
  call('ZREM', P .. 'asleep:' .. lane, group)
  if not position then return call('ZREM', awake, group) end
  call('ZADD', awake, position, group)
  call('HSET', P .. 'sorted:' .. lane, source, 1)
end

-- Returns whether it is the first of its group.
local function sort(entry)
  local strand = key_of('strand:', entry.lane, group_of(entry))
  call('ZADD', strand, entry.position, entry.id)
  if lowest(strand) ~= entry.id then return false end
  wake(entry.lane, group_of(entry))
  return true
end

local function unsort(lane, group, id)
  if call('ZREM', key_of('strand:', lane, group), id) == 1 then wake(lane, group) end
end

local function forget_sorted(lane)
  local lists = { P .. 'asleep:' .. lane }
  for _, source in ipairs(call('HKEYS', P .. 'sorted:' .. lane)) do table.insert(lists, key_of('awake:', lane, source)) end
  for _, list in ipairs(lists) do
    for _, group in ipairs(call('ZRANGE', list, 0, -1)) do call('DEL', key_of('strand:', lane, group)) end
    call('DEL', list)
  end
  call('DEL', P .. 'sorted:' .. lane)
  call('HDEL', P .. 'passing:' .. lane, 'cursor')
end

-- Sorts entries up to one of a new group. Returns false at the end of the lane.
local function sort_more(lane)
  local cursor, is_new = call('HGET', P .. 'passing:' .. lane, 'cursor') or '-1', false
  while steps > 0 and not is_new do
    local id, position = unpack(call('ZRANGEBYSCORE', P .. 'lane:' .. lane, '(' .. cursor, '+inf', 'WITHSCORES', 'LIMIT', 0, 1))
    if not id then break end
    local source, rate = unpack(call('HMGET', P .. 'entry:' .. id, 'source', 'rate'))
    cursor, steps = position, steps - 1
    is_new = source and sort({ id = id, lane = lane, source = source, rate = rate, position = position })
  end
  call('HSET', P .. 'passing:' .. lane, 'cursor', cursor)
  return is_new or steps <= 0
end

local function first_awake(lane)
  local best, least = nil, math.huge
  for _, source in ipairs(call('HKEYS', P .. 'sorted:' .. lane)) do
    if sources[source] and not sources[source].is_passed then
      local group, position = lowest(key_of('awake:', lane, source))
      if group and tonumber(position) < least then best, least = group, tonumber(position) end
    end
  end
  return best
end

-- The first of the entries that can start soonest, and when, if that is before a time.
local function search(lane, before)
  local time, asleep = now, P .. 'asleep:' .. lane
  while steps > 0 and time < before do
    steps = steps - 1
    local sleeper, wakes = lowest(asleep)
    local group = first_awake(lane)
    if sleeper and tonumber(wakes) <= time then
      wake(lane, sleeper)
    elseif group then
      local id, due = lowest(key_of('strand:', lane, group)), group_due(group)
      if not id or not call('ZSCORE', P .. 'lane:' .. lane, id) then
        unsort(lane, group, id or '')
        wake(lane, group)
      elseif due <= time then
        return id, due
      else
        call('ZREM', key_of('awake:', lane, (split(group))), group)
        call('ZADD', asleep, due, group)
      end
    elseif not sort_more(lane) then
      time = tonumber(wakes) or before
    end
  end
end

local function has_permit_for(source, running)
  local limit = (sources[source] or source_of(source)).rule.concurrency
  return limit == 0 or running < limit
end

-- Chooses the front of a lane with several groups. Returns the lane's turn: a head that was passed has kept its own.
local function arrange(lane, running, turn)
  local key, waiting = P .. 'passing:' .. lane, P .. 'lane:' .. lane
  local front, passed, since, kept, cursor = unpack(call('HMGET', key, 'front', 'head', 'since', 'turn', 'cursor'))
  local position = front and call('HGET', P .. 'entry:' .. front, 'position')
  if position then call('ZADD', waiting, 'XX', position, front) end
  call('HDEL', key, 'front', 'head', 'since', 'turn')
  local head = read_entry(lowest(waiting) or '')
  if cursor and (not head or tonumber(head.position) > tonumber(cursor)) then forget_sorted(lane) end
  if not head then return turn end

  since, kept = passed == head.id and tonumber(since), passed == head.id and tonumber(kept)
  local due, review = group_due(group_of(head)), NEVER
  front = nil
  if due == NEVER or has_permit_for(head.source, running) then
    -- Other lanes may take each start of its rate before it is due here.
    if since and now >= since + C.passing[1] and due <= now + C.passing[2] then since = now + C.passing[2] end
    local is_blocked, sooner = due > now and not (since and now < since), nil
    if is_blocked then front, sooner = search(lane, due) end
    if is_blocked and not front and steps <= 0 then
      review = now
    elseif front or interval_of(head.source) > 0 then
      review = math.max(sooner or due, now) + C.passing[2] + call('ZCARD', P .. 'reviews') / C.reviews[2]
    end
  end
  if front then
    since, kept = since or now, kept or turn or next_place(0)
    call('ZADD', waiting, head.position - 1, front)
    call('HSET', key, 'front', front)
  end
  if since then call('HSET', key, 'head', head.id, 'since', since, 'turn', kept) end
  review_at(review, lane)
  return not front and kept or turn
end

