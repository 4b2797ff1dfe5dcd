-- Frees the memory in which Redis tracks the clients that have read a queue's bindings. Redis frees it only when a key
-- changes, and these sets may never change. ARGV: the queue.
bindings_of(ARGV[1])
if is_incomplete then
    return needed
end
-- `needed` begins with its marker. All its keys but DEADLINES are sets.
for at = 2, #needed do
    local key = needed[at]
    if key ~= DEADLINES then
        -- A user who may not remove the member fails here, before it is added.
        redis.call('SREM', key, '')
        redis.call('SADD', key, '')
        redis.call('SREM', key, '')
    end
end
return 0
