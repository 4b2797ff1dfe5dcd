-- Functions for the scripts that declare, bind and delete queues.

-- A sorted set of the durable queues that serve one process and of the recovery logs, each with the time in ms from which it may
-- have expired.
local EXPIRING = OWN .. 'expiring'

-- The ms for which a recovery log outlasts its last use, or nil for another queue. Only its arguments tell, because its lists
-- have no lifetime (`declare.rs`).
local function kept_unused(queue, declared)
    return queue:find('^celeriac%.recovery%.') and tonumber(declared:match('"expires": ?(%d+)') or '') or nil
end

-- The declaration of a queue, or nil.
-- The flags are 'e' for exclusive, 'a' for auto-delete, 'f' for a queue of a fan-out exchange, which has no lists, and 's' for an
-- auto-delete queue that no other registered owner has declared.
local function queue_row(queue)
    local row = redis.call('HGET', QUEUES, queue)
    if not row then
        return nil
    end
    local expires, flags, owner, declared = row:match('^(%d*)|(%a*)|([^|]*)|(.*)$')
    return { expires = tonumber(expires), exclusive = flags:find('e'), auto_delete = flags:find('a'), fanout = flags:find('f'),
        sole = flags:find('s'), owner = owner, declared = declared }
end

-- The subscriptions that OWNED records, as the consumers of each queue, and the queues that it names.
local function owned_by(owner)
    local subscriptions, queues = {}, {}
    for _, entry in ipairs(need(OWNED .. owner) and redis.call('SMEMBERS', OWNED .. owner) or {}) do
        if entry:sub(1, #owner + 1) == owner .. '.' then
            local consumer, queue = entry:match('^(%S*) ?(.*)$')
            subscriptions[queue] = subscriptions[queue] or {}
            table.insert(subscriptions[queue], consumer)
        else
            queues[#queues + 1] = entry
        end
    end
    return subscriptions, queues
end

local function need_table(exchange)
    need(BINDING .. exchange)
    if HAS_DEADLINES then
        need(PERMANENT .. exchange)
        need(DEADLINES)
    end
end

-- The bindings of a queue, each as an exchange and the member of its table. This names the keys that change with them.
local function bindings_of(queue)
    local found = {}
    for _, bound in ipairs(need(BOUND .. queue) and redis.call('SMEMBERS', BOUND .. queue) or {}) do
        local at = bound:find(SEP, 1, true)
        found[#found + 1] = { bound:sub(1, at - 1), bound:sub(at + #SEP) }
        need_table(bound:sub(1, at - 1))
    end
    return found
end

-- The bindings of an exchange have a deadline while all its queues expire. As in kombu, it is at least an hour away.
local function bind(queue, exchange, member)
    local row = queue_row(queue)
    redis.call('SADD', BINDING .. exchange, member)
    redis.call('SADD', BOUND .. queue, exchange .. SEP .. member)
    if HAS_DEADLINES and row and row.expires then
        local deadline = millis() + math.max(2 * row.expires, 3600000)
        local score = redis.call('ZSCORE', DEADLINES, exchange)
        if not score or tonumber(score) < deadline then
            redis.call('ZADD', DEADLINES, deadline, exchange)
        end
    elseif HAS_DEADLINES then
        redis.call('SADD', PERMANENT .. exchange, member)
    end
end

-- Returns 1 if the table had this member, and 0 otherwise.
local function unbind(exchange, member)
    local count = redis.call('SREM', BINDING .. exchange, member)
    if HAS_DEADLINES then
        redis.call('SREM', PERMANENT .. exchange, member)
        if redis.call('EXISTS', BINDING .. exchange) == 0 then
            redis.call('ZREM', DEADLINES, exchange)
        end
    end
    return count
end

-- Whether a queue goes with its last consumer. One that has messages and does not expire stays, as in kombu: Python workers
-- and owners of other namespaces may still consume it.
local function is_auto_deleted(queue, row)
    if not row.auto_delete or row.expires or row.fanout then
        return row.auto_delete
    end
    need_lists(queue)
    for _, step in ipairs(is_incomplete and {} or STEPS) do
        if redis.call('EXISTS', list(queue, step)) == 1 then
            return false
        end
    end
    return true
end

-- Names the keys of a queue, and returns a function that deletes the queue. A user may have no access to the lists of a
-- fan-out queue, so they are left out. `is_fanout` is for one whose row may be gone already.
local function plan_deletion(queue, is_fanout)
    local row, bindings = queue_row(queue), bindings_of(queue)
    local has_lists = not (is_fanout or row and row.fanout) or #bindings > 0
    need(CONSUMERS .. queue)
    if has_lists then
        -- The binding that a Python worker makes.
        bindings[#bindings + 1] = { queue, queue .. SEP .. SEP .. queue }
        need_table(queue)
        need_lists(queue)
    end
    return function()
        for _, binding in ipairs(bindings) do
            unbind(unpack(binding))
        end
        for _, step in ipairs(has_lists and STEPS or {}) do
            redis.call('DEL', list(queue, step))
        end
        redis.call('DEL', BOUND .. queue, CONSUMERS .. queue)
        redis.call('HDEL', QUEUES, queue)
    end
end

-- Frees the memory in which Redis tracks the clients that have read a key of KEYS that does not exist. Redis frees it only when
-- the key changes. This comes last in a script: before 7.2, each read counts as a read of all KEYS.
local function untrack()
    for _, key in ipairs(KEYS) do
        if redis.call('SET', key, '', 'NX') then
            redis.call('DEL', key)
        end
    end
end
