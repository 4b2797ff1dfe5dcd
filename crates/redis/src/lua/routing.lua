-- Functions for the scripts that add messages to queues.

local function words(text)
    local found = {}
    for word in (text .. '.'):gmatch('([^.]*)%.') do
        found[#found + 1] = word
    end
    return found
end

-- Matches topics like AMQP. After a mismatch, the last '#' takes one more word.
local function matches(pattern, key)
    if pattern == '' then
        return key == ''
    end
    local p, k = words(pattern), key == '' and {} or words(key)
    local at, word, hash, from = 1, 1, nil, nil
    while true do
        if p[at] == '#' then
            hash, from, at = at, word, at + 1
        elseif p[at] and k[word] and (p[at] == '*' or p[at] == k[word]) then
            at, word = at + 1, word + 1
        elseif not p[at] and not k[word] then
            return true
        elseif hash and from <= #k then
            from = from + 1
            at, word = hash + 1, from
        else
            return false
        end
    end
end

-- In the expressions of kombu before 5.7, '*' matches several words too.
local function widened(bound, expression)
    if not expression:find('.*?[^', 1, true) then
        return bound
    end
    local parts = words(bound)
    for at, part in ipairs(parts) do
        parts[at] = part == '*' and '*.#' or part
    end
    return table.concat(parts, '.')
end

-- The queues that an exchange routes a key to, each once. A binding with a pattern belongs to a topic exchange; the pattern
-- itself is the expression by which Python matches.
local function route(exchange, key)
    -- Each client of remote control binds a queue that is named after its key (`kombu/pidbox.py`, `get_reply_queue`). The table
    -- has thousands of these in a large fleet.
    local queues, seen, reply_queue = {}, {}, exchange:match('^reply%..*%.pidbox$') and key .. '.' .. exchange
    if reply_queue and need(BINDING .. exchange)
        and redis.pcall('SISMEMBER', BINDING .. exchange, key .. SEP .. SEP .. reply_queue) == 1 then
        return { reply_queue }
    end
    for _, member in ipairs(need(BINDING .. exchange) and redis.call('SMEMBERS', BINDING .. exchange) or {}) do
        local one = member:find(SEP, 1, true)
        local two = one and member:find(SEP, one + #SEP, true)
        if two then
            local bound, pattern = member:sub(1, one - 1), member:sub(one + #SEP, two - 1)
            local queue = member:sub(two + #SEP)
            local fits = pattern == '' and bound == key or pattern ~= '' and matches(widened(bound, pattern), key)
            if fits and queue ~= '' and not seen[queue] then
                seen[queue] = true
                queues[#queues + 1] = queue
            end
        end
    end
    return queues
end

-- Names the lists that a message changes. Returns the expiry of the queue for `push`, if it has one, and its row.
local function plan_push(queue, step)
    need(list(queue, step))
    local row = redis.call('HGET', QUEUES, queue)
    local expires = row and row:match('^(%d+)|')
    if expires then
        need_lists(queue)
    end
    return expires, row
end

-- Adds a message, and postpones the expiry of the queue.
local function push(queue, step, payload, expires, is_served_next)
    if is_served_next then
        redis.call('RPUSH', list(queue, step), payload)
    else
        redis.call('LPUSH', list(queue, step), payload)
    end
    if expires then
        for _, other in ipairs(STEPS) do
            redis.call('PEXPIRE', list(queue, other), expires)
        end
    end
end
