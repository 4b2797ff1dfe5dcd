-- Declares exchanges, queues and bindings. Everything is checked before anything is written.
-- ARGV: the owner that declares, then a letter and four fields for each entry:
-- 'x': exchange, kind, arguments; 'q': queue, expires, flags, arguments; 'b': queue, exchange, key, pattern.
-- Returns 'ok' and the kinds of the bindings' exchanges, or what is wrong ('precondition', 'refused', 'missing', or 'reaped'
-- when this owner was) and the name that it concerns.
local me = ARGV[1]
local kinds, known, binding_kinds, deletions = {}, {}, {}, {}
-- The queues that no longer expire.
local lasting = {}
-- Ten years in milliseconds, for a user who lacks PERSIST.
local FOREVER = '315360000000'
-- Each is { letter, name, three fields }.
local entries = {}
for at = 2, #ARGV, 5 do
    entries[#entries + 1] = { unpack(ARGV, at, at + 4) }
end

local function kind_of(exchange)
    if kinds[exchange] then
        return kinds[exchange]
    end
    local row = redis.call('HGET', EXCHANGES, exchange)
    if row then
        return row:match('^(%a+)|')
    elseif not need(BINDING .. exchange) or redis.call('EXISTS', BINDING .. exchange) == 1 then
        return 'direct'
    end
end

-- Whether the owner of a declaration still has a say in it. One that dozes (`pulse.rs`) may have died long ago, so it does not
-- keep its mailbox from a successor of the same name.
local function keeps(row)
    return is_alive(row.owner) and not (row.exclusive and row.fanout and select(2, is_registered(row.owner)) > millis())
end

-- Whether a queue expires, serves one process, and does not go with it. Celery's workers may use any other one unseen.
local function outlives_its_process(entry)
    local name = entry[2]
    return entry[3] ~= '' and entry[4] == '' and (name:find('^celeriac%.') or name:find('^celeryev%.') or name:find('%.pidbox$'))
end

for _, entry in ipairs(entries) do
    local letter, name = entry[1], entry[2]
    if letter == 'x' then
        local row = redis.call('HGET', EXCHANGES, name)
        if row then
            local kind, owner, declared = row:match('^(%a+)|([^|]*)|(.*)$')
            -- The declaration of a dead owner does not count.
            if (kind ~= entry[3] or declared ~= entry[4]) and owner ~= me and is_alive(owner) then
                return { 'precondition', 'exchange ' .. name }
            end
        end
        kinds[name] = entry[3]
    elseif letter == 'q' then
        local row = queue_row(name)
        if row and row.owner ~= me and keeps(row) then
            if row.exclusive then
                return { 'refused', name }
            elseif row.declared ~= "" and row.declared ~= entry[5] then
                return { 'precondition', 'queue ' .. name }
            end
        end
        if entry[4] ~= '' then
            if not is_registered(me) then
                return { 'reaped' }
            end
            need(OWNED .. me)
        elseif outlives_its_process(entry) or kept_unused(name, entry[5]) then
            need(EXPIRING)
        end
        -- A dead owner's exclusive queue is deleted with its messages.
        if row and row.exclusive and row.owner ~= me then
            deletions[#deletions + 1] = plan_deletion(name)
        end
        if row and row.expires and entry[3] == '' then
            need_lists(name)
            lasting[#lasting + 1] = name
        end
        known[name] = true
    else
        local exchange = entry[3]
        local kind = kind_of(exchange)
        if not kind then
            return { 'missing', 'exchange ' .. exchange }
        elseif not known[name] and not exists(name) then
            return { 'missing', 'queue ' .. name }
        end
        binding_kinds[#binding_kinds + 1] = kind
        if kind ~= 'fanout' then
            need(BOUND .. name)
            need_table(exchange)
        end
    end
end
if is_incomplete then
    return needed
end

for _, delete in ipairs(deletions) do
    delete()
end
-- Nobody renews the lifetimes of their lists from now on.
for _, name in ipairs(lasting) do
    for _, step in ipairs(STEPS) do
        local key = list(name, step)
        if redis.call('EXISTS', key) == 1 and type(redis.pcall('PERSIST', key)) ~= 'number' then
            redis.call('PEXPIRE', key, FOREVER)
        end
    end
end
for _, entry in ipairs(entries) do
    local letter, name = entry[1], entry[2]
    if letter == 'x' then
        redis.call('HSET', EXCHANGES, name, entry[3] .. '|' .. me .. '|' .. entry[4])
    elseif letter == 'q' then
        local row = queue_row(name)
        -- The first owner keeps the queue while it is alive.
        local owner = row and is_alive(row.owner) and row.owner or me
        local is_sole = entry[4]:find('a') and (not row or row.sole and (row.owner == me or not is_registered(row.owner)))
        local flags = entry[4] .. (row and row.fanout and 'f' or '') .. (is_sole and 's' or '')
        redis.call('HSET', QUEUES, name, entry[3] .. '|' .. flags .. '|' .. owner .. '|' .. entry[5])
        if entry[4] ~= '' then
            redis.call('SADD', OWNED .. me, name)
        elseif outlives_its_process(entry) or kept_unused(name, entry[5]) then
            redis.call('ZADD', EXPIRING, millis() + (kept_unused(name, entry[5]) or entry[3]), name)
        end
    elseif kind_of(entry[3]) ~= 'fanout' then
        bind(name, entry[3], entry[4] .. SEP .. entry[5] .. SEP .. name)
    else
        local row = redis.call('HGET', QUEUES, name)
        if row then
            redis.call('HSET', QUEUES, name, (row:gsub('^(%d*|[ea]*)f?', '%1f')))
        end
    end
end
return { 'ok', unpack(binding_kinds) }
