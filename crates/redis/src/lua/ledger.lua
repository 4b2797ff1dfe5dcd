-- The lease of a ledger, by the rules of `Lease` in `celeriac_broker::ledger::polled`. The last of KEYS: the holder, the
-- next candidate, the rows, their keys. ARGV: the action, the candidate's token, and in ms: the lease, the place in
-- line, how long unused rows stay (0: for good).
-- 'peek' returns the rows. 'take' returns them too, or 1 if this candidate is next, or 0 if another is. 'renew' returns whether
-- another waits, or -1 if this one is not the holder. 'leave' gives up the lease or the place.
local holder, next_one, rows, row_keys = unpack(KEYS, #KEYS - 3)
local action, token, lease, place, unused = unpack(ARGV)
local is_election = unused ~= '0'

-- Workers need no HGETALL, so restricted users may lack it.
local function read()
    local content = {}
    for _, key in ipairs(redis.call('SMEMBERS', row_keys)) do
        -- Redis may have evicted the rows and kept their keys.
        local value = redis.call('HGET', rows, key)
        if value then
            content[#content + 1], content[#content + 2] = key, value
        end
    end
    return content
end

local function extend()
    redis.call('SET', holder, token, 'PX', lease)
    if is_election and redis.call('PEXPIRE', rows, unused) == 1 then
        redis.call('PEXPIRE', row_keys, unused)
    end
end

if action == 'peek' then
    return read()
end
-- The winner of an election keeps its ledger, whoever waits.
local is_indifferent = action == 'renew' and is_election
local held_by, waiting = redis.call('GET', holder), not is_indifferent and redis.call('GET', next_one)
if action == 'take' then
    if waiting and waiting ~= token then
        return 0
    elseif held_by then
        redis.call('SET', next_one, token, 'PX', place)
        return 1
    end
    redis.call('DEL', next_one)
    extend()
    return read()
elseif action == 'renew' then
    if held_by ~= token then
        return -1
    end
    extend()
    return waiting and 1 or 0
elseif held_by == token then
    redis.call('DEL', holder)
    -- Any candidate may follow a winner that leaves in order, and the next one may have exited too.
    if is_election then
        redis.call('DEL', next_one)
    end
elseif waiting == token then
    redis.call('DEL', next_one)
end
return 0
