-- Leases the message that BRPOPLPUSH has just moved (`session/claim.rs`). It is sent as text, so it stays short.
local handover, list, consumers, owners, unacked, index = unpack(KEYS)
local tag, suffix, owner, me = unpack(ARGV)
local payload, is_claimed = redis.call('LRANGE', handover, -1, -1)[1], redis.call('HEXISTS', unacked, tag)
if not payload then
    return { is_claimed, 0 }
end
-- For a full Redis.
redis.call('ZREM', owners, '')
local now, last_seen = redis.call('TIME')[1] + 1, (redis.call('ZSCORE', owners, owner) or 0) / 1000
local is_consumer = redis.pcall('SISMEMBER', consumers, me) == 1
for _, other in ipairs(is_consumer and {} or redis.call('SMEMBERS', consumers)) do
    is_consumer = is_consumer or other == me or other == me .. '!'
end
if is_consumer and now - last_seen < 6 and is_claimed == 0 then
    redis.call('HSET', unacked, tag, '[' .. payload .. suffix)
    redis.call('ZADD', index, now, tag)
    if last_seen > now then
        redis.call('ZADD', owners, (now - 1) * 1000, owner)
    end
else
    redis.call('RPUSH', list, payload)
end
redis.call('LTRIM', handover, 0, -2)
local count = redis.pcall('SCARD', consumers)
return { 1, type(count) == 'number' and count or #redis.call('SMEMBERS', consumers) }
