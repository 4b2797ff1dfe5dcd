-- Leases the message that BRPOPLPUSH has just moved (`session/claim.rs`). It is sent as text, so it stays short.
local handover, list, consumers, owners, unacked, index = unpack(KEYS)
local tag, suffix, owner, me = unpack(ARGV)
local payload, is_claimed = redis.call('LRANGE', handover, -1, -1)[1], redis.call('HEXISTS', unacked, tag)
if not payload then
    return { is_claimed, 0 }
end
-- For a full Redis.
redis.call('ZREM', owners, '')
local all, is_consumer, now = redis.call('SMEMBERS', consumers), false, redis.call('TIME')[1] + 1
for _, one in ipairs(all) do
    is_consumer = is_consumer or one == me or one == me .. '!'
end
local is_alive = now - (redis.call('ZSCORE', owners, owner) or 0) / 1000 < 6
if is_consumer and is_alive and is_claimed == 0 then
    redis.call('HSET', unacked, tag, '[' .. payload .. suffix)
    redis.call('ZADD', index, now, tag)
else
    redis.call('RPUSH', list, payload)
end
redis.call('LTRIM', handover, 0, -2)
return { 1, #all }
