-- Returns what `pass_countdowns.lua` has leased to the front of its list, unchanged and in its order. If the queue was deleted,
-- the messages are too. ARGV: the queue, the step, the suffix of its leases, the prefix of tags, the first and the last number.
local queue, step, suffix, prefix = ARGV[1], ARGV[2] + 0, ARGV[3], ARGV[4]
local has_queue, expires = exists(queue), plan_push(queue, step)
if is_incomplete then
    return needed
end

local tags, payloads = {}, {}
for number = ARGV[6] + 0, ARGV[5] + 0, -1 do
    tags[#tags + 1] = prefix .. string.format('%.0f', number)
    local lease = redis.call('HGET', UNACKED, tags[#tags])
    payloads[#payloads + 1] = lease and lease:sub(2, -1 - #suffix) or nil
end
if has_queue and payloads[1] then
    -- `push` postpones the expiry of the queue, which is needed once.
    local last = table.remove(payloads)
    if payloads[1] then
        redis.call('RPUSH', list(queue, step), unpack(payloads))
    end
    push(queue, step, last, expires, true)
end
redis.call('HDEL', UNACKED, unpack(tags))
redis.call('ZREM', INDEX, unpack(tags))
return 0
