-- Ends the leases of settled messages, and fetches messages as new leases.
--
-- KEYS: the owners, the queues, the leases, their index; each claim's list and handover list; the lists of each queue.
-- ARGV: the owner, the prefix of tags, the number of the next lease, how many leases fit, how many leases end, how many claims
--       follow, from how many lists of a queue to take; the tags of the leases that end; for each claim: its tag, the suffix of its lease;
--       then for each queue: its name, the suffix of its leases, how many messages fit, whether they are not leased.
-- Before it stand STEPS, the number of a queue's lists, and EVENLY, whether queues get equal shares (`scripts.rs`).
--
-- Returns one list. It begins with a list that has, for each queue with more messages, its index and the first step that has
-- some. Any number of these follow.
--   a positive number          the index of the queue that the next messages are from
--   a text                     a message
--   a negative number          the size of the last message, which is too large for an answer and is leased in any case
--   { 'released', key }        a list to which a claim has returned a message
--   { 'undeclared', name }     a queue that is not declared
--   { 'invalid', name }        a queue of which a key is not a list
-- Returns nothing when this owner was reaped: nobody would requeue what it takes.
--
-- Redis runs this for almost every task, so it does without `common.lua`. It passes numbers as text, which Redis would format as
-- floats. A `nil` in a new table reserves a place, because growing a table costs more than making it.
local call, format, min = redis.call, string.format, math.min
local OWNERS, QUEUES, UNACKED, INDEX = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local owner, prefix, number, room, ended, claims = ARGV[1], ARGV[2], ARGV[3] + 0, ARGV[4] + 0, ARGV[5] + 0, ARGV[6] + 0
-- The last argument and the last key that have been read.
local at, key_at = 7 + ended, 4
local more = {}
local answer = { more, nil, nil, nil }

-- The first write removes something in any case, so that a full Redis runs the script (`scripts.rs`).
if ended > 0 then
    call('HDEL', UNACKED, unpack(ARGV, 8, at))
    call('ZREM', INDEX, unpack(ARGV, 8, at))
else
    call('ZREM', OWNERS, '')
end

-- A claimed message returns to the front of its list. No other client can take it before this script ends.
for _ = 1, claims do
    local tag, suffix, to, handover = ARGV[at + 1], ARGV[at + 2], KEYS[key_at + 1], KEYS[key_at + 2]
    local handed_back, lease = hand_back(handover, to), call('HGET', UNACKED, tag)
    if handed_back > 0 or lease then
        answer[#answer + 1] = { 'released', to }
    end
    if lease then
        call('RPUSH', to, lease:sub(2, -1 - #suffix))
        call('HDEL', UNACKED, tag)
        call('ZREM', INDEX, tag)
    end
    at, key_at = at + 2, key_at + 2
end

if at == #ARGV then
    return answer
end
local last_seen = tonumber(call('ZSCORE', OWNERS, owner) or 0)
if last_seen <= 0 then
    return false
end

-- A queue has a list for each step of priority, KEYS[queue.keys + step]. queue[step] is the length of that list.
-- An undeclared queue has no room.
local queues, last_step = { nil }, 0
for first = at + 1, #ARGV, 4 do
    local name, suffix, fit, no_ack = ARGV[first], ARGV[first + 1], ARGV[first + 2] + 0, ARGV[first + 3] == '1'
    local row = call('HGET', QUEUES, name)
    local queue = { 0, row = row, suffix = suffix, no_ack = no_ack, keys = key_at, room = row and fit or 0, wanted = 0, share = 0 }
    if not row then
        answer[#answer + 1] = { 'undeclared', name }
    end
    -- Most queues use only their first list, so the search ends when all keys are found.
    local step, unseen = 0, call('EXISTS', unpack(KEYS, key_at + 1, key_at + STEPS))
    while unseen > 0 and step < STEPS do
        step = step + 1
        local length = redis.pcall('LLEN', KEYS[key_at + step])
        if type(length) == 'number' then
            queue[step], unseen = length, length > 0 and unseen - 1 or unseen
        elseif length.err:find('WRONGTYPE') then
            -- A key that is not a list counts as empty.
            answer[#answer + 1], unseen = { 'invalid', name }, unseen - 1
        else
            -- Fails in the same way, and ends the script.
            call('LLEN', KEYS[key_at + step])
        end
    end
    queues[#queues + 1], key_at, last_step = queue, key_at + STEPS, step > last_step and step or last_step
end

-- Sets how many messages of a step to take of each queue: equal shares of the free places, or as many as possible of the first.
local function share_out(step, free)
    local unserved = 0
    for index = 1, #queues do
        local queue = queues[index]
        queue.share, queue.wanted = 0, min(queue[step] or 0, queue.room)
        unserved = queue.wanted > 0 and unserved + 1 or unserved
    end
    while unserved > 0 do
        local each = EVENLY and math.max(1, math.floor(free / unserved)) or free
        unserved = 0
        for index = 1, #queues do
            local queue = queues[index]
            local added = queue.wanted - queue.share
            if not queue.no_ack then
                added = min(added, each, free)
                free = free - added
            end
            queue.share = queue.share + added
            unserved = queue.share < queue.wanted and unserved + 1 or unserved
        end
        if free == 0 then
            return
        end
    end
end

local bytes, time = 0, nil

-- Leases a queue's share of a list, and returns how many messages it took. The lease is written before the message leaves its
-- list, so a refused write loses nothing.
local function take(queue, from)
    local leases, scores, taken = { nil, nil }, { nil, nil }, 0
    -- Redis serves nobody else while it copies messages, and they may be large: so one is read first, and then few at a time.
    local found = call('LRANGE', from, '-1', '-1')
    while found[1] do
        local payload = found[#found]
        local is_large = #payload > MAX_BYTES
        found[#found], bytes = nil, bytes + #payload
        if bytes > MAX_BYTES and not is_large then
            break
        elseif is_large or not queue.no_ack then
            local tag, last = prefix .. format('%d', number), #leases
            leases[last + 1], scores[last + 1] = tag, time
            leases[last + 2], scores[last + 2] = '[' .. payload .. queue.suffix, tag
        end
        answer[#answer + 1], number, taken = is_large and -#payload or payload, number + 1, taken + 1
        if taken == queue.share or bytes >= MAX_BYTES then
            break
        elseif not found[1] then
            local upto = min(queue.share, taken == 1 and 8 or taken + 24)
            found = call('LRANGE', from, format('%d', -upto), format('%d', -1 - taken))
        end
    end
    if leases[1] then
        call('HSET', UNACKED, unpack(leases))
        call('ZADD', INDEX, unpack(scores))
    end
    if taken > 0 then
        call('LTRIM', from, '0', format('%d', -1 - taken))
    end
    return taken
end

for step = 1, min(last_step, ARGV[7] + 0) do
    share_out(step, room)
    for index = 1, #queues do
        local queue = queues[index]
        if queue.share > 0 and bytes < MAX_BYTES then
            if not time then
                local now = lease_time()
                time = format('%d', now)
                if last_seen > now * 1000 then
                    -- The owner dozes no longer, so that its death is noticed as soon as any other.
                    call('ZADD', OWNERS, millis(), owner)
                end
            end
            answer[#answer + 1] = index
            local taken = take(queue, KEYS[queue.keys + step])
            if taken == 0 then
                answer[#answer] = nil
            end
            queue.room, queue[step], queue.is_changed = queue.room - taken, queue[step] - taken, true
            room = queue.no_ack and room or room - taken
        end
    end
end

for index = 1, #queues do
    local queue, first = queues[index], 1
    while first <= last_step and (queue[first] or 0) == 0 do
        first = first + 1
    end
    if first <= last_step then
        more[#more + 1], more[#more + 2] = index, first
        local expires = queue.row and queue.row:match('^(%d+)|')
        queue.is_changed = queue.is_changed or expires
        for step = 1, expires and STEPS or 0 do
            call('PEXPIRE', KEYS[queue.keys + step], expires)
        end
    end
    if queue.is_changed and first > 1 then
        -- Redis notifies a client once when a key that it has read changes, and this script has just changed one. A queue with
        -- more messages in its first list needs no notification, since none could be more urgent.
        call('EXISTS', unpack(KEYS, queue.keys + 1, queue.keys + STEPS))
    end
end
return answer
