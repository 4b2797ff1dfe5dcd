-- Precedes all scripts but the one that fetches. Before it stand `basics.lua`, and PREFIX, OWN, SEP, STEPS, UNACKED, INDEX and
-- HAS_DEADLINES (`keys.rs`).
local BINDING, PERMANENT = PREFIX .. '_kombu.binding.', PREFIX .. '_kombu.binding_permanent.'
local DEADLINES = PREFIX .. '_kombu.binding_deadlines'
-- OWNERS: a sorted set of all owners with the time of their last heartbeat in ms, 0 when they are being reaped. The time
-- of an owner that dozes (`pulse.rs`) is that of its next heartbeat. CONSUMERS .. queue: the sessions that consume the queue.
-- OWNED .. owner: the queues that the owner consumes or that go with it, and 'CONSUMER QUEUE' for each of its subscriptions.
-- BOUND .. queue: its bindings.
local OWNERS, OWNED, CONSUMERS, BOUND = OWN .. 'owners', OWN .. 'owner.', OWN .. 'consumers.', OWN .. 'bound.'
-- Declarations: 'expires|flags|owner|arguments' for each queue, 'kind|owner|arguments' for each exchange.
local QUEUES, EXCHANGES = OWN .. 'queues', OWN .. 'exchanges'
-- An owner whose last heartbeat is older than this, in ms, is suspected to be dead.
local DEAD = 6000

-- A script may only use the keys in KEYS, and the caller cannot know those that follow from stored data. So before its first
-- change a script names each of them with `need`. If one is missing it returns `needed`, and is called again with these keys.
local needed, is_incomplete, is_declared, is_needed = { '\0keys' }, false, nil, {}

-- Returns whether the key may be used in this call.
local function need(key)
    if not is_declared then
        is_declared = {}
        for _, declared in ipairs(KEYS) do
            is_declared[declared] = true
        end
    end
    if not is_needed[key] then
        is_needed[key], needed[#needed + 1] = true, key
    end
    is_incomplete = is_incomplete or not is_declared[key]
    return is_declared[key]
end

local function list(queue, step)
    if step == 0 then
        return PREFIX .. queue
    end
    return PREFIX .. queue .. SEP .. step
end

local function is_alive(owner)
    local last_seen = redis.call('ZSCORE', OWNERS, owner)
    return last_seen and millis() - tonumber(last_seen) < DEAD * 1.5
end

-- Whether an owner is registered. One that was reaped is not, even if it still runs: it may not have noticed yet.
-- Also returns its time.
local function is_registered(owner)
    local last_seen = tonumber(redis.call('ZSCORE', OWNERS, owner) or 0)
    return last_seen > 0, last_seen
end

local function need_lists(queue)
    for _, step in ipairs(STEPS) do
        need(list(queue, step))
    end
end

-- Redis deletes an empty list, so a queue exists when celeriac has declared it, when it is bound as Celery binds one, or when
-- it has messages. While keys are missing it counts as existing.
local function exists(queue)
    if redis.call('HEXISTS', QUEUES, queue) == 1 then
        return true
    end
    need(BINDING .. queue)
    need_lists(queue)
    if is_incomplete or redis.call('EXISTS', BINDING .. queue) == 1 then
        return true
    end
    for _, step in ipairs(STEPS) do
        if redis.call('EXISTS', list(queue, step)) == 1 then
            return true
        end
    end
    return false
end
