-- Renames and renews those of these leases that still exist. ARGV: pairs of an old and a new tag, which may be the same.
local now = lease_time()
for at = 1, #ARGV, 2 do
    local old, new = ARGV[at], ARGV[at + 1]
    if old == new then
        redis.call('ZADD', INDEX, 'XX', now, new)
    elseif redis.call('ZREM', INDEX, old) == 1 then
        local lease = redis.call('HGET', UNACKED, old)
        if lease then
            redis.call('HDEL', UNACKED, old)
            redis.call('HSET', UNACKED, new, lease)
            redis.call('ZADD', INDEX, now, new)
        end
    end
end
return 0
