-- Counts a part of a chord.
--
-- Returns the saved group (or '') and all parts if the caller must call the chord's body, 1 if another caller has
-- claimed that, and nil if parts are missing or the body was called.
--
-- Celery before 5.7 counts a part that runs again with another result twice, and then the chord never ends. Since 5.7 it
-- keeps the ids of the counted parts (`.d`), and who calls the body, or that it was called (`.c`). This script reads and
-- writes the same keys. A user without the rights to do that can still count chords: hence the `pcall`s.
--
-- A chord that is sent again has the same keys, and gets its size only with its last part. Celery before 5.7 does not
-- delete our notes about the previous run.
--
-- KEYS: the parts (.j), the number of additional parts (.t), the size (.s), the saved group, the counted ids (.d), the
-- claim (.c).
local parts, additional, size, saved, counted_ids, claim = unpack(KEYS)
-- `index` is the position of the part, `member` its entry in the counted ids, `token` identifies the caller, whose claim
-- lasts for `lease` seconds, and `again` is whether the part was delivered again. From ARGV[9] on, and only if the part
-- may be counted already: how its data begins, in each format in which it may be written.
local part, index, ordered, seconds, member = ARGV[1], ARGV[2], ARGV[3] == '1', ARGV[4], ARGV[5]
local token, lease, again = ARGV[6], ARGV[7], ARGV[8] == '1'
if redis.call('GET', claim) == 'done' then
    if again and not redis.call('GET', size) then
        return false
    end
    redis.call('DEL', claim)
end
if #redis.call(ordered and 'ZRANGE' or 'LRANGE', parts, 0, 0) == 0 then
    redis.call('DEL', counted_ids)
end
-- An id without its part belongs to a previous run.
local is_new = redis.pcall('SISMEMBER', counted_ids, member) ~= 1
    or ordered and #redis.call('ZRANGEBYSCORE', parts, index, index) == 0
if ARGV[9] then
    -- Delete the part if it was counted before. A compressed part is not recognized, and remains as it was counted.
    local candidates
    if ordered then
        candidates = redis.call('ZRANGEBYSCORE', parts, index, index)
    else
        candidates = redis.call('LRANGE', parts, 0, -1)
    end
    for _, candidate in ipairs(candidates) do
        for format = 9, #ARGV do
            local beginning = ARGV[format]
            if candidate:sub(1, #beginning) == beginning then
                is_new = true
                if ordered then
                    redis.call('ZREM', parts, candidate)
                else
                    redis.call('LREM', parts, 0, candidate)
                end
            end
        end
    end
end
local count
if ordered then
    if is_new then
        redis.call('ZADD', parts, index, part)
    end
    count = redis.call('ZCARD', parts)
else
    count = is_new and redis.call('RPUSH', parts, part) or #redis.call('LRANGE', parts, 0, -1)
end
redis.pcall('SADD', counted_ids, member)
if seconds ~= '' then
    redis.call('EXPIRE', parts, seconds)
    redis.call('EXPIRE', additional, seconds)
    redis.call('EXPIRE', size, seconds)
end
-- Celery before 5.7 does not delete this key at the end of the chord.
redis.call('EXPIRE', counted_ids, seconds ~= '' and seconds or 604800)
local total = tonumber(redis.call('GET', size) or '')
if not total or count ~= total + (tonumber(redis.call('GET', additional) or '') or 0) then
    return false
end
-- If the worker of this part dies before it calls the body, the part is delivered again. That call then claims the body.
local holder = redis.call('GET', claim)
if holder and holder ~= token then
    return 1
end
redis.call('SET', claim, token, 'EX', lease)
return {redis.call('GET', saved) or '', redis.call(ordered and 'ZRANGE' or 'LRANGE', parts, 0, -1)}
