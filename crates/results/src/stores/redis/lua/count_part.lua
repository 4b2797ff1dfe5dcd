-- Counts a part of a chord.
--
-- Returns the saved group (or '') and the number of parts if the caller must call the chord's body, 1 if another caller
-- has claimed that, and nil if parts are missing or the body was called.
--
-- Celery before 5.7 counts a part that runs again with another result twice, and then the chord never ends. Since 5.7 it
-- keeps the ids of the counted parts (`.d`), and who calls the body, or that it was called (`.c`). This script reads and
-- writes the same keys. A user without the rights to do that can still count chords: hence the `pcall`s.
--
-- A chord that is sent again has the same keys, and gets its size only with its last part. Celery before 5.7 does not
-- delete our notes about the previous run.
--
-- A large part is no argument. A transaction runs the step 'before', adds the part, renames `backup` to `parts`, and runs
-- the step 'after'. The backup exists only if the part must not be added, and then undoes that.
--
-- KEYS: the parts (.j), the number of additional parts (.t), the size (.s), the saved group, the counted ids (.d), the
-- claim (.c), the backup (.b).
local parts, additional, size, saved, counted_ids, claim, backup = unpack(KEYS)
-- `index` is the position of the part, `member` its entry in the counted ids, `token` identifies the caller, whose claim
-- lasts for `lease` seconds, and `again` is whether the part was delivered again. From ARGV[10] on, and only if the part
-- may be counted already: how its data begins, in each format in which it may be written.
local step, part, index, ordered, seconds, member = ARGV[1], ARGV[2], ARGV[3], ARGV[4] == '1', ARGV[5], ARGV[6]
local token, lease, again = ARGV[7], ARGV[8], ARGV[9] == '1'

-- Counts parts without reading them, if the user may. Asking first keeps a denial out of the server's log.
local function try(...)
    return (not redis.acl_check_cmd or redis.acl_check_cmd(...)) and tonumber(redis.pcall(...))
end

-- A list that has to be read is counted only up to the position `last`.
local function count_parts(last)
    if ordered then
        return redis.call('ZCARD', parts)
    end
    return try('LLEN', parts) or #redis.call('LRANGE', parts, 0, last)
end

-- Deletes the part if it was counted before. A compressed part is not recognized, and remains as it was counted.
local function delete_earlier()
    local candidates, is_deleted
    if ordered then
        candidates = redis.call('ZRANGEBYSCORE', parts, index, index)
    else
        candidates = redis.call('LRANGE', parts, 0, -1)
    end
    for _, candidate in ipairs(candidates) do
        for format = 10, #ARGV do
            local beginning = ARGV[format]
            if candidate:sub(1, #beginning) == beginning then
                is_deleted = true
                if ordered then
                    redis.call('ZREM', parts, candidate)
                else
                    redis.call('LREM', parts, 0, candidate)
                end
            end
        end
    end
    return is_deleted
end

-- Returns whether the part has to be added.
local function make_room()
    if count_parts(0) == 0 then
        redis.call('DEL', counted_ids)
    end
    -- An id without its part belongs to a previous run.
    local is_new = redis.pcall('SISMEMBER', counted_ids, member) ~= 1
        or ordered and (try('ZCOUNT', parts, index, index) or #redis.call('ZRANGEBYSCORE', parts, index, index)) == 0
    return ARGV[10] and delete_earlier() or is_new
end

-- A part is late if it is delivered again after the body was called. Any other part of a done chord begins its next run.
local is_done = redis.call('GET', claim) == 'done'
local is_late = is_done and again and not redis.call('GET', size)
if is_done and not is_late then
    redis.call('DEL', claim)
end
local is_new = step ~= 'after' and not is_late and make_room()
if step == 'before' then
    if is_new then
        return false
    end
    -- Redis has no empty list, so an empty string stands for it until the step 'after'.
    return count_parts(0) == 0 and redis.call('SET', backup, '') or redis.call('RENAME', parts, backup)
elseif is_late then
    if step == 'after' and redis.pcall('GET', parts) == '' then
        redis.call('DEL', parts)
    end
    return false
end
if is_new and ordered then
    redis.call('ZADD', parts, index, part)
end
local count = is_new and not ordered and redis.call('RPUSH', parts, part) or count_parts(-1)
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
return {redis.call('GET', saved) or '', count}
