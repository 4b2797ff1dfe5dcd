-- Moves the messages of a handover list to the front of a queue's list, in their order. Returns how many there were.
local function hand_back(handover, to)
    local payloads = redis.call('LRANGE', handover, 0, -1)
    for _, payload in ipairs(payloads) do
        redis.call('RPUSH', to, payload)
        redis.call('LTRIM', handover, 1, -1)
    end
    return #payloads
end

