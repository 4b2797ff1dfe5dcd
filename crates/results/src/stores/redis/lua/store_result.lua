-- Stores and publishes states of tasks, except those that must not replace the current ones. Celery reads, decides and
-- writes; this does the same in one round trip, and as a single step.
--
-- KEYS: the results. ARGV: the expiry in seconds (or ''), the serializer, the hash of a compressed state that the caller
-- has examined and allows to replace, and the most bytes to read (or ''). For each key follow the data, and whether the
-- state may be outdated.
--
-- Returns for each key 1 if the state was stored, 0 if not. If the current state is compressed, returns it with its hash:
-- the caller decompresses it, decides, and calls again with the hash. Returns -1 if the current state is too large to read.
local seconds, serializer, replaceable, limit = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
-- The status is the first field in JSON and msgpack, in our own and in Celery's, and has its own line in Celery's YAML.
-- Only data in other formats is decoded.
local function status(stored)
    local first = stored:match('^{"status": ?"(%u+)"')
    if first then
        return first
    elseif serializer == 'yaml' then
        return stored:match('\nstatus: (%u+)\n')
    elseif serializer == 'msgpack' and stored:sub(2, 8) == '\166status' then
        -- All final states have seven letters.
        return stored:sub(9, 9) == '\167' and stored:sub(10, 16)
    end
    local ok, meta = pcall(serializer == 'msgpack' and cmsgpack.unpack or cjson.decode, stored)
    return ok and type(meta) == 'table' and meta.status
end
-- The rights to `STRLEN` and `EXISTS` are optional. Asking first keeps a denial out of the server's log.
local function may(command)
    return not redis.acl_check_cmd or redis.acl_check_cmd(command, KEYS[1])
end
local may_measure = limit and may('STRLEN')
-- Most tasks have no earlier state, which one call shows for the whole batch. A key can be in it twice.
local were_absent, written = #KEYS > 1 and may('EXISTS') and redis.pcall('EXISTS', unpack(KEYS)) == 0, {}
local function store(key, data, may_be_outdated)
    local length = were_absent and not written[key] and 0 or may_measure and tonumber(redis.pcall('STRLEN', key))
    written[key] = true
    if length and length > limit then
        return -1
    end
    local stored, current = length ~= 0 and redis.call('GET', key), false
    if stored and stored:sub(1, 1) == '\0' then
        local hash = redis.sha1hex(stored)
        if hash ~= replaceable then
            return { stored, hash }
        end
    else
        current = stored and status(stored)
    end
    if current == 'SUCCESS' or may_be_outdated and (current == 'FAILURE' or current == 'REVOKED') then
        return 0
    end
    if seconds == '' then
        redis.call('SET', key, data)
    else
        redis.call('SETEX', key, seconds, data)
    end
    redis.call('PUBLISH', key, data)
    return 1
end
local answers = {}
for index, key in ipairs(KEYS) do
    answers[index] = store(key, ARGV[3 + 2 * index], ARGV[4 + 2 * index] == '1')
end
return answers
