-- Deletes the queues of EXPIRING that nobody uses any more. Returns whether more may be due.
local BATCH, now = 20, millis()
local due, deadlines, deletions = redis.call('ZRANGEBYSCORE', EXPIRING, '-inf', now, 'LIMIT', 0, BATCH), {}, {}

-- Lists expire by themselves, except those of a recovery log.
local function is_used(queue, row)
    if is_registered(row.owner) or not need(CONSUMERS .. queue) or redis.call('EXISTS', CONSUMERS .. queue) == 1 then
        return true
    end
    for _, step in ipairs(row.expires and not row.fanout and STEPS or {}) do
        if need(list(queue, step)) and redis.call('EXISTS', list(queue, step)) == 1 then
            return true
        end
    end
    return false
end

for _, queue in ipairs(due) do
    local row = queue_row(queue)
    local lifetime = row and (row.expires or kept_unused(queue, row.declared))
    if lifetime and is_used(queue, row) then
        -- Even a short lifetime must not be due again in this sweep.
        deadlines[queue] = now + math.max(lifetime, 60000)
    elseif lifetime then
        deletions[#deletions + 1] = plan_deletion(queue)
    end
end
if is_incomplete then
    return needed
end

for _, delete in ipairs(deletions) do
    delete()
end
for _, queue in ipairs(due) do
    if deadlines[queue] then
        redis.call('ZADD', EXPIRING, deadlines[queue], queue)
    else
        redis.call('ZREM', EXPIRING, queue)
    end
end
untrack()
return #due == BATCH and 1 or 0
