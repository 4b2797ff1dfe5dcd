-- When a rate key allows a start. If its tasks have different rates, each keeps its own, and all together the fastest.

local function interval_of(source)
  return (sources[source] or source_of(source)).rule.interval
end

local function rate_due(source, rate)
  local own = interval_of(source)
  if own == 0 then return 0 end
  local due, last, starts = 0, call('GET', P .. rate), call('HGETALL', P .. 'starts:' .. rate)
  for index = 1, #starts, 2 do
    due = math.max(due, math.min(starts[index + 1], now) + math.min(starts[index], own) / 1e6)
    if starts[index + 1] == last then last = nil end
  end
  return math.max(due, last and math.min(last, now) + own / 1e6 or 0)
end

local function lifetime(interval)
  return math.ceil(interval / 1e6) + 60
end

local function note_start(starts, interval, time)
  call('HSET', starts, interval, time)
  keep_for(starts, lifetime(math.max(unpack(call('HKEYS', starts)))))
end

-- Records the start of an entry. The entry keeps the start before it, for `refund`.
local function charge(entry, due)
  local key, starts, interval = P .. 'entry:' .. entry.id, P .. 'starts:' .. entry.rate, interval_of(entry.source)
  if interval == 0 then return end
  local last, before = math.max(due, now - C.catch_up, entry.since), call('GET', P .. entry.rate)
  set_for(P .. entry.rate, last, lifetime(interval))
  note_start(starts, interval, last)
  call('HSET', key, 'charged', last)
  if before then call('HSET', key, 'before', before) end
end

-- Takes back the charge of an entry that has not started, unless another has followed.
local function refund(entry)
  local key, starts, interval = P .. entry.rate, P .. 'starts:' .. entry.rate, interval_of(entry.source)
  if call('HGET', starts, interval) == entry.charged then call('HDEL', starts, interval) end
  if call('GET', key) == entry.charged then
    if entry.before then set_for(key, entry.before, lifetime(interval)) else discard(key) end
    -- A start that no rate claims would count for the slowest.
    local is_claimed = not entry.before
    for _, start in ipairs(call('HVALS', starts)) do is_claimed = is_claimed or start == entry.before end
    if not is_claimed then note_start(starts, interval, entry.before) end
  end
  call('ZADD', P .. 'ready:' .. entry.source, 'XX', now, entry.rate)
  call('ZADD', P .. 'asleep:' .. entry.lane, 'XX', now, entry.source .. '\n' .. entry.rate)
end

