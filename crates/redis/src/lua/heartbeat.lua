-- Sends a heartbeat, and looks for late owners. Its cost has a bound, however many there are, unless it is asked for all.
-- ARGV: the owner; whether it is its first; which late owners to return ('none', 'some', 'many' or 'all'); the place of this
-- owner; where the last look has ended; for how many ms the owner would like to doze (`pulse.rs`).
-- Returns whether this owner was on time; whether it dozes; where this look has ended; whether more owners may be late; and late
-- owners, each with the time of its last heartbeat and its age. Returns nothing when others have reaped this owner.
-- This is most of what an idle worker costs, so it usually runs only three commands.
local me, is_first, look, place, offset, doze = ARGV[1], ARGV[2] == '1', ARGV[3], ARGV[4], tonumber(ARGV[5]), tonumber(ARGV[6])
local now, found, has_more = millis(), {}, false
-- An owner is late when it may be dead at the next heartbeat (`owner/verdict.rs`).
local late = now - DEAD + 1500
-- How many of the oldest owners are returned, and how many of each kind that a search finds.
local OLDEST, PICKS = 8, 4
-- How many names a search reads. A name costs Redis a small part of what it costs with its time.
local SOME, MANY = 64, 512

local function add(owner, last_seen)
    found[#found + 1] = { owner, string.format('%.17g', last_seen), now - last_seen }
end

local function add_oldest(count)
    local oldest = redis.call('ZRANGEBYSCORE', OWNERS, '-inf', late, 'WITHSCORES', 'LIMIT', 0, count)
    found = {}
    for at = 1, #oldest, 2 do
        add(oldest[at], tonumber(oldest[at + 1]))
    end
end

-- Adds owners that may be dead before the oldest one is: those of this place, and those whose name allows another silence.
-- Returns how many names it has read.
local function search(from, skipped, count)
    local names = redis.call('ZRANGEBYSCORE', OWNERS, from, late, 'LIMIT', skipped, count)
    local ending, neighbours, others = found[1][1]:match('%-[^-]*$') or '-', PICKS, PICKS
    for step = 1, #names do
        -- Each look begins elsewhere, so that no owner hides the next ones.
        local owner = names[(now + step) % #names + 1]
        if neighbours > 0 and place ~= '' and owner:find(place, 1, true) then
            neighbours = neighbours - 1
            add(owner, tonumber(redis.call('ZSCORE', OWNERS, owner)))
        elseif others > 0 and (step == 1 or owner:sub(-#ending) ~= ending) then
            others = others - 1
            add(owner, tonumber(redis.call('ZSCORE', OWNERS, owner)))
        end
    end
    return #names
end

-- All reads come before the write, or Redis would report the next heartbeat of any owner to this one.
if look ~= 'none' then
    add_oldest(OLDEST)
end
local own = (look == 'none' or #found > 0) and tonumber(redis.call('ZSCORE', OWNERS, me) or now) or now
if own == 0 then
    return false
elseif own <= late then
    -- What has delayed this owner, such as a jump of the clock, may have delayed all.
    found = {}
elseif #found == OLDEST and look == 'all' then
    add_oldest(-1)
elseif #found == OLDEST then
    local count = look == 'many' and MANY or SOME
    has_more = true
    -- Those that have just fallen silent, and the next part of all.
    search(now - 2 * DEAD, 0, MANY)
    offset = search('-inf', offset, count) == count and offset + count or 0
end

local dozes = doze > 0 and own > late and #found == 0 and redis.call('EXISTS', INDEX) == 0
local time = dozes and now + doze or now
if redis.pcall('ZADD', OWNERS, 'XX', 'CH', time, me) ~= 1 then
    -- A full Redis accepts a write after one that removes something.
    redis.call('ZREM', OWNERS, '')
    if not is_first and not is_registered(me) then
        return false
    end
    redis.call('ZADD', OWNERS, time, me)
end
return { own > late and 1 or 0, dozes and 1 or 0, offset, has_more and 1 or 0, found }
