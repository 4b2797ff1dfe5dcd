-- Ends the leases of settled messages, and fetches messages as new leases.
--
-- ARGV: the prefix of tags, the number of the next lease, how many leases fit, whether queues are served evenly, how many leases
--       end, their numbers; how many claims follow, and for each: its tag, its list, its handover list, the suffix of its lease;
--       then for each queue: its name, its name as JSON, how many messages fit, whether they are not leased.
-- The last of KEYS: the lists of each queue, those of one queue together.
--
-- Returns how many messages were taken; whether more are waiting; groups of a queue's index, the number of its first message, and
-- its messages; the queues that are not declared; those of which a key is not a list. Returns nothing when this owner was reaped:
-- nobody would requeue what it takes.
--
-- A message that is too large for an answer is leased in any case, and only its size is returned. It is the last one of the call.
--
-- Redis notifies a client once when a key that its script has read changes, so the last thing this script does is to read again
-- the lists that it may have changed.
local prefix, number, room, evenly, ended = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3]), ARGV[4] == '1', tonumber(ARGV[5])
-- How many messages one LRANGE reads at most.
local SLICE = 32

local tags = {}
for index = 1, ended do
    tags[#tags + 1] = prefix .. ARGV[5 + index]
    if #tags == 1000 or index == ended then
        redis.call('HDEL', UNACKED, unpack(tags))
        redis.call('ZREM', INDEX, unpack(tags))
        tags = {}
    end
end

-- A claimed message returns to the front of its list. No other client can take it before this script ends.
local at = 6 + ended
for _ = 1, tonumber(ARGV[at]) do
    local tag, to, handover, suffix = unpack(ARGV, at + 1, at + 4)
    hand_back(handover, to)
    local lease = redis.call('HGET', UNACKED, tag)
    if lease then
        redis.call('RPUSH', to, lease:sub(2, -1 - #suffix))
        redis.call('HDEL', UNACKED, tag)
        redis.call('ZREM', INDEX, tag)
    end
    at = at + 4
end

local owner, is_known, last_seen = prefix:match('^[^.]*'), true, 0
if ARGV[at + 1] then
    is_known, last_seen = is_registered(owner)
end
if not is_known then
    return false
end
local queues = {}
while ARGV[at + 1] do
    local queue = { name = ARGV[at + 1], json = ARGV[at + 2], room = tonumber(ARGV[at + 3]), no_ack = ARGV[at + 4] == '1' }
    local row = redis.call('HGET', QUEUES, queue.name)
    queue.undeclared = not row
    queue.expires = row and row:match('^(%d+)|')
    queues[#queues + 1] = queue
    at = at + 4
end
local first, time, bytes, groups = number, nil, 0, {}

local before_lists = #KEYS - #queues * #STEPS

local function key(index, step)
    return KEYS[before_lists + (index - 1) * #STEPS + step]
end

local function existing_keys(index)
    local last = before_lists + index * #STEPS
    return redis.call('EXISTS', unpack(KEYS, last - #STEPS + 1, last))
end

-- A key that is not a list counts as empty, and its queue is reported.
local function length(index, step)
    local found = redis.pcall('LLEN', key(index, step))
    if type(found) == 'number' then
        return found, found > 0
    elseif not found.err:find('WRONGTYPE') then
        -- Fails in the same way, and ends the script.
        return redis.call('LLEN', key(index, step))
    end
    queues[index].invalid = true
    return 0, true
end

-- Most queues use only their first list, so the search ends when all keys are found.
local is_used = {}
for index, queue in ipairs(queues) do
    local unseen = existing_keys(index)
    queue.lengths, queue.left = {}, 0
    for step = 1, #STEPS do
        if unseen == 0 then
            break
        end
        local found, is_there = length(index, step)
        queue.lengths[step], queue.left = found, queue.left + found
        is_used[step] = is_used[step] or found > 0
        unseen = is_there and unseen - 1 or unseen
    end
end

-- Reads the next messages of a list. Redis serves nobody else while it copies them, and they may be large: so one is read
-- first, and more only as long as they are small.
local function read(from, count)
    local found, size, limit = {}, 0, 1
    repeat
        local known = #found
        local more = redis.call('LRANGE', from, -math.min(count, limit), -1 - known)
        for position = #more, 1, -1 do
            found[#found + 1] = more[position]
            size = size + #more[position]
        end
        limit = limit * 8
    until #found == known or #found == count or size > MAX_BYTES
    return found
end

-- Leases messages of a list. The lease is written before the message leaves its list, so a refused write loses nothing.
local function take(index, step, count)
    local queue, from = queues[index], key(index, step)
    while count > 0 and bytes < MAX_BYTES do
        local found = read(from, math.min(count, SLICE))
        if #found == 0 then
            return
        end
        time = time or lease_time()
        if last_seen > time * 1000 then
            -- The owner dozes no longer, so that its death is noticed as soon as any other.
            last_seen = millis()
            redis.call('ZADD', OWNERS, last_seen, owner)
        end
        local group, leases, scores, taken = { index, number }, {}, {}, 0
        for _, payload in ipairs(found) do
            local tag = prefix .. number
            local is_large = #payload > MAX_BYTES
            if not is_large and bytes + #payload > MAX_BYTES then
                bytes, count = MAX_BYTES, 0
                break
            end
            taken = taken + 1
            group[#group + 1] = is_large and #payload or payload
            if is_large or not queue.no_ack then
                leases[#leases + 1] = tag
                leases[#leases + 1] = '[' .. payload .. ', "", ' .. queue.json .. ']'
                scores[#scores + 1] = time
                scores[#scores + 1] = tag
            end
            bytes = bytes + #payload
            number = number + 1
            if is_large then
                break
            end
        end
        if taken == 0 then
            return
        end
        if #leases > 0 then
            redis.call('HSET', UNACKED, unpack(leases))
            redis.call('ZADD', INDEX, unpack(scores))
        end
        if not queue.no_ack then
            room = room - taken
        end
        redis.call('LTRIM', from, 0, -(taken + 1))
        queue.room, queue.left, queue.is_changed = queue.room - taken, queue.left - taken, true
        count = count - taken
        groups[#groups + 1] = group
    end
end

-- How many messages to take of each queue: equal shares of the free places, or as many as possible of the first queue.
local function shares(step)
    local waiting, share, left = {}, {}, room
    for index, queue in ipairs(queues) do
        waiting[index] = queue.undeclared and 0 or math.min(queue.lengths[step] or 0, queue.room)
        share[index] = 0
    end
    repeat
        local unserved, given = 0, 0
        for index = 1, #queues do
            unserved = unserved + (share[index] < waiting[index] and 1 or 0)
        end
        local each = evenly and math.max(1, math.floor(left / math.max(unserved, 1))) or left
        for index, queue in ipairs(queues) do
            local more = math.min(queue.no_ack and queue.room or math.min(each, left), waiting[index] - share[index])
            share[index] = share[index] + more
            given = given + more
            left = queue.no_ack and left or left - more
        end
    until given == 0
    return share
end

for step = 1, #STEPS do
    if is_used[step] then
        for index, count in ipairs(shares(step)) do
            take(index, step, count)
        end
    end
end

local more, undeclared, invalid = 0, {}, {}
for index, queue in ipairs(queues) do
    if queue.is_changed then
        -- The read asks Redis for the next notification.
        existing_keys(index)
    end
    if queue.left > 0 then
        more = 1
        for step = 1, #STEPS do
            if queue.expires then
                redis.call('PEXPIRE', key(index, step), queue.expires)
            end
        end
    end
    if queue.undeclared then
        undeclared[#undeclared + 1] = queue.name
    end
    if queue.invalid then
        invalid[#invalid + 1] = queue.name
    end
end
return { number - first, more, groups, undeclared, invalid }
