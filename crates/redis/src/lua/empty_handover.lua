-- Empties the handover list of a queue. The last of KEYS: the first list of the queue, its handover list.
-- Returns how many messages it had.
local first, handover = unpack(KEYS, #KEYS - 1)
-- Like EXISTS, but Redis frees the memory in which it tracks the readers of the key.
if redis.call('SET', handover, '', 'NX') then
    redis.call('DEL', handover)
    return 0
end
return hand_back(handover, first)
