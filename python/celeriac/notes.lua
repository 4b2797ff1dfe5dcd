-- The notes of a ledger on Redis, such as revokes that no worker has stored yet: a sorted set of texts, scored by their times.
-- `kept_revokes.py` runs this file, and so does the Rust transport, in which `lua/notes.lua` is a symbolic link to it.
-- The last of KEYS is the set. ARGV is one of these:
--   'read'                     returns each text with its time
--   'remove', time, text, ...  removes the notes that still have these times
--   'add', time, text, most    adds a note, or gives it a later time; keeps the `most` newest notes, and returns 1
--   'join', time, text, most   the same if the set exists; otherwise it returns 0
local notes, action = KEYS[#KEYS], ARGV[1]

-- 0 without such a note, and for a sender whose user lacks ZSCORE.
local function time_of(text)
    return tonumber(redis.pcall('ZSCORE', notes, text)) or 0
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
    return 0
elseif action == 'join' and redis.call('EXISTS', notes) == 0 then
    return 0
end

-- A full Redis runs a script whose first write is a removal. This one removes nothing.
redis.call('ZREM', notes, 'no note')
if time_of(ARGV[3]) < tonumber(ARGV[2]) then
    redis.call('ZADD', notes, ARGV[2], ARGV[3])
    for _, oldest in ipairs(redis.call('ZRANGE', notes, 0, -1 - ARGV[4])) do
        redis.call('ZREM', notes, oldest)
    end
end
return 1
