-- The notes of a ledger, sorted by their times. The last of KEYS has them. `python/celeriac/kept_revokes.py` adds notes too.
-- ARGV: 'read'; or 'remove' with pairs of a time and a text; or 'add' or 'join' with a time, a text and the most notes.
local notes, action = KEYS[#KEYS], ARGV[1]

local function time_of(text)
    return tonumber(redis.call('ZSCORE', notes, text) or 0)
end

if action == 'read' then
    -- This member keeps the key, which shows senders that somebody reads it.
    redis.call('ZADD', notes, '+inf', '')
    return redis.call('ZRANGEBYSCORE', notes, '-inf', '(+inf', 'WITHSCORES')
elseif action == 'remove' then
    for at = 2, #ARGV, 2 do
        if time_of(ARGV[at + 1]) == tonumber(ARGV[at]) then
            redis.call('ZREM', notes, ARGV[at + 1])
        end
    end
elseif (action == 'add' or redis.call('EXISTS', notes) == 1) and time_of(ARGV[3]) < tonumber(ARGV[2]) then
    redis.call('ZADD', notes, ARGV[2], ARGV[3])
    for _, oldest in ipairs(redis.call('ZRANGE', notes, 0, -1 - ARGV[4])) do
        redis.call('ZREM', notes, oldest)
    end
end
return 0
