-- Finds out with few commands whether a sweep has anything to do. Returns the age of the oldest lease in ms, whether the
-- deadline of a binding has passed, and whether the hourly sweep of the queues is due.
local oldest = redis.call('ZRANGE', INDEX, 0, 0, 'WITHSCORES')[2]
local deadline = HAS_DEADLINES and redis.call('ZRANGE', DEADLINES, 0, 0, 'WITHSCORES')[2]
local now = (oldest or deadline) and millis()
return {
    oldest and math.min(math.max(now - tonumber(oldest) * 1000, 0), now) or 0,
    deadline and tonumber(deadline) <= now and 1 or 0,
    1 - redis.call('EXISTS', OWN .. 'aired'),
}
