-- Removes an owner, its consumers, and the queues that go with it. An auto-delete queue stays while another living owner has
-- declared it too. ARGV: the owner.
local owner, others = ARGV[1], nil

-- Like SISMEMBER, but no read: before 7.2, Redis would go through the keys of all owners to track each of these reads.
local function owns(other, queue)
    return redis.call('SREM', OWNED .. other, queue) == 1
        and redis.call('SADD', OWNED .. other, queue)
end

-- Whether another living owner has declared the queue.
local function has_heir(queue, row)
    if not row.sole then
        others = others or redis.call('ZRANGE', OWNERS, 0, -1)
    end
    for _, other in ipairs(row.sole and { row.owner } or others) do
        if other ~= owner and need(OWNED .. other) and owns(other, queue) and is_alive(other) then
            return true
        end
    end
    return false
end

-- Returns whether others consume the queue. `own` has the owner's recorded consumers; without it, all are read.
local function remove_consumers(queue, own)
    for _, consumer in ipairs(own or redis.call('SMEMBERS', CONSUMERS .. queue)) do
        if consumer:sub(1, #owner + 1) == owner .. '.' then
            redis.call('SREM', CONSUMERS .. queue, consumer)
        end
    end
    return redis.call('EXISTS', CONSUMERS .. queue) == 1
end

-- The consumers go even if keys are missing. The owner has ended, and stays listed until all is done.
local deletions, subscriptions, queues = {}, owned_by(owner)
for _, queue in ipairs(queues) do
    local is_consumed = not need(CONSUMERS .. queue) or remove_consumers(queue, subscriptions[queue])
    local row = queue_row(queue)
    if row and (row.exclusive and row.owner == owner
        or not is_consumed and is_auto_deleted(queue, row) and not has_heir(queue, row)) then
        deletions[#deletions + 1] = plan_deletion(queue)
    end
end
if is_incomplete then
    return needed
end

for _, delete in ipairs(deletions) do
    delete()
end
redis.call('DEL', OWNED .. owner)
redis.call('ZREM', OWNERS, owner)
untrack()
return 0
