-- Actions on one queue. ARGV: the action, the queue; to subscribe and unsubscribe also the owner, the consumer
-- ('owner.session') and whether it is exclusive. Returns 0, or a number of messages or of consumers; -1 when the queue does not
-- exist, -2 when another consumer or owner excludes this one, -3 when this owner was reaped.
local action, queue, me, consumer, exclusive = unpack(ARGV)

local function delete()
    local delete_queue = plan_deletion(queue, action == 'delete_fanout')
    if is_incomplete then
        return needed
    end
    delete_queue()
    untrack()
    return 0
end

-- A consumer is 'owner.session', followed by '!' when it is exclusive.
local function is_mine(other)
    return other == consumer or other == consumer .. '!'
end

local function consumers()
    need(OWNED .. me)
    return need(CONSUMERS .. queue) and redis.call('SMEMBERS', CONSUMERS .. queue) or {}
end

local function unsubscribe()
    local row, is_consumed, is_consumed_by_me = queue_row(queue), false, false
    for _, other in ipairs(consumers()) do
        if not is_mine(other) then
            is_consumed = true
            is_consumed_by_me = is_consumed_by_me or other:sub(1, #me + 1) == me .. '.'
        end
    end
    local delete_queue = not is_incomplete and row and not is_consumed and is_auto_deleted(queue, row) and plan_deletion(queue)
    if is_incomplete then
        return needed
    end
    redis.call('SREM', CONSUMERS .. queue, consumer, consumer .. '!')
    -- An owner keeps the queues that go with it, whether it consumes them or not.
    if delete_queue or not row or not is_consumed_by_me and not row.exclusive and not row.auto_delete then
        redis.call('SREM', OWNED .. me, queue)
    end
    if delete_queue then
        delete_queue()
        untrack()
    end
    return 0
end

local function subscribe()
    if not is_registered(me) then
        return -3
    elseif not exists(queue) then
        return -1
    end
    local row, others = queue_row(queue), consumers()
    if is_incomplete then
        return needed
    elseif row and row.exclusive and row.owner ~= me and is_alive(row.owner) then
        return -2
    end
    for _, other in ipairs(others) do
        local owner = other:match('^(.*)%.')
        if not owner or owner ~= me and not is_alive(owner) then
            redis.call('SREM', CONSUMERS .. queue, other)
        elseif not is_mine(other) and (exclusive == '1' or other:sub(-1) == '!') then
            return -2
        end
    end
    if not row then
        redis.call('HSET', QUEUES, queue, '||' .. me .. '|')
    end
    redis.call('SADD', CONSUMERS .. queue, exclusive == '1' and consumer .. '!' or consumer)
    redis.call('SADD', OWNED .. me, queue)
    return #others + 1
end

local function count_or_purge()
    need_lists(queue)
    if not exists(queue) then
        return -1
    elseif is_incomplete then
        return needed
    end
    local count = 0
    for _, step in ipairs(STEPS) do
        count = count + redis.call('LLEN', list(queue, step))
        if action == 'purge' then
            redis.call('DEL', list(queue, step))
        end
    end
    return count
end

local actions = { delete = delete, delete_fanout = delete, unsubscribe = unsubscribe, subscribe = subscribe,
    len = count_or_purge, purge = count_or_purge }
return actions[action]()
