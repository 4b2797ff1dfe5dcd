-- Decides which lane may start a task next. `keys.lua` lists the keys.
--
-- To *place* a lane is to file it under the *group* of its front entry: that entry's source and rate key. There it has a *turn*,
-- its position among the lanes that wait for nothing but that rate key. A lane without a free permit is in no group.

local function is_unique(lane) return string.sub(lane, 1, 7) == 'unique:' end

local function enqueue(entry)
  local waiting = P .. 'lane:' .. entry.lane
  if is_reviewed(entry.lane) then
    local cursor = call('HGET', P .. 'passing:' .. entry.lane, 'cursor')
    if cursor and tonumber(entry.position) <= tonumber(cursor) then sort(entry) end
  else
    local head = call('ZRANGE', waiting, 0, 0)[1]
    local group = head and call('HMGET', P .. 'entry:' .. head, 'source', 'rate')
    if not head then call('ZADD', P .. 'still', now, entry.lane) end
    if head and (group[1] ~= entry.source or group[2] ~= entry.rate) then review_at(now, entry.lane) end
  end
  call('ZADD', waiting, entry.position, entry.id)
end

local function dequeue(entry)
  call('ZREM', P .. 'lane:' .. entry.lane, entry.id)
  if is_reviewed(entry.lane) then unsort(entry.lane, group_of(entry), entry.id) end
end

-- Moves an entry to the lane of its unique key, or back to its home. The caller places both.
local function move(entry, lane)
  local key = P .. 'entry:' .. entry.id
  dequeue(entry)
  entry.lane, entry.home = lane, is_unique(lane) and (entry.home or entry.lane) or nil
  call('HSET', key, 'lane', lane)
  if entry.home then call('HSET', key, 'home', entry.home) else call('HDEL', key, 'home') end
  enqueue(entry)
end

-- Takes a lane out of its group, and returns its turn.
local function withdraw(lane)
  local group = call('HGET', P .. 'groups', lane)
  if not group then return nil end
  local turn = tonumber(call('ZSCORE', P .. 'group:' .. group, lane))
  call('HDEL', P .. 'groups', lane)
  call('ZREM', P .. 'group:' .. group, lane)
  if call('EXISTS', P .. 'group:' .. group) == 0 then
    local source, rate = split(group)
    call('ZREM', P .. 'ready:' .. source, rate)
  end
  return turn
end

-- Puts a lane that has changed into the group of its front, if a permit is free. Unless it keeps its turn, it gets the last.
local function place(lane, loses_turn)
  local turn = withdraw(lane)
  if loses_turn then turn = nil end
  if is_unique(lane) and not runner_of(lane) then
    for _, id in ipairs(call('ZRANGE', P .. 'lane:' .. lane, 0, -1)) do
      local entry = read_entry(id)
      call('ZREM', P .. 'lane:' .. lane, id)
      if entry and entry.home and not entry.permit then
        move(entry, entry.home)
        place(entry.lane)
      end
    end
  end
  local waiting, running = call('ZCARD', P .. 'lane:' .. lane), call('HLEN', P .. 'holders:' .. lane)
  if is_reviewed(lane) and not is_unique(lane) then turn = arrange(lane, running, turn) end
  if waiting + running == 0 then call('ZREM', P .. 'lanes', lane) else call('ZADD', P .. 'lanes', waiting, lane) end
  if waiting == 0 then
    if has_reviews then call('ZREM', P .. 'reviews', lane) end
    return call('ZREM', P .. 'still', lane)
  end
  if loses_turn or has_reviews then call('ZADD', P .. 'still', loses_turn and 'CH' or 'NX', now, lane) end
  -- The review frees these if their runner vanishes without an end, as by eviction.
  if is_unique(lane) then return review_at(now + C.max_step, lane) end
  local head, position = lowest(P .. 'lane:' .. lane)
  local source, rate = unpack(call('HMGET', P .. 'entry:' .. head, 'source', 'rate'))
  if not source then -- Redis has evicted it
    note_loss()
    call('ZREM', P .. 'lane:' .. lane, head)
    return place(lane)
  end
  if not has_permit_for(source, running) then return end
  local group, rank = source .. '\n' .. rate, math.floor(position / C.rank)
  call('ZADD', P .. 'group:' .. group, turn and rank * C.rank + turn % C.rank or next_place(rank), lane)
  call('HSET', P .. 'groups', lane, group)
  call('ZADD', P .. 'ready:' .. source, 'NX', now, rate)
end

-- Returns when a source allows the next start. If that is now, also the lane, its turn and its group.
local function first(source)
  local ready = P .. 'ready:' .. source
  while true do
    local rate, due = unpack(call('ZRANGE', ready, 0, 0, 'WITHSCORES'))
    if not rate or tonumber(due) > now then return tonumber(due) end
    due = rate_due(source, rate)
    local group = P .. 'group:' .. source .. '\n' .. rate
    local lane, turn = unpack(call('ZRANGE', group, 0, 0, 'WITHSCORES'))
    if lane and due <= now then return due, lane, tonumber(turn), group end
    if lane then call('ZADD', ready, due, rate) else call('ZREM', ready, rate) end
  end
end

