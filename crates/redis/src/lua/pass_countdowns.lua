-- Leases the distant countdowns at the front of a queue, without returning them (`session/passed.rs`).
-- ARGV: the owner, the queue, the suffix of its leases, the prefix of tags, the number of the first lease, the most leases, and
--       the time in seconds after which a countdown is distant.
-- Returns how many it has leased, and their step. An owner that was reaped gets none.
local owner, queue, suffix, prefix = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local first, most, distant = ARGV[5] + 0, ARGV[6] + 0, ARGV[7] + 0
-- Larger messages take the usual way, which limits the bytes of a script.
local MAX_SIZE = 16384

need_lists(queue)
if is_incomplete then
    return needed
end

-- The seconds since 1970 of a time in UTC.
local function seconds(year, month, day, hour, minute)
    if month < 3 then
        year, month = year - 1, month + 12
    end
    local leap_days = math.floor(year / 4) - math.floor(year / 100) + math.floor(year / 400)
    local days = year * 365 + leap_days + math.floor((153 * (month - 3) + 2) / 5) + day - 719469
    return ((days * 24 + hour) * 60 + minute) * 60
end

-- Whether a message has a distant ETA; false in any doubt. A retry never counts, because the recovery of its task looks for it
-- only in the queue and with the workers.
local function is_distant(payload)
    local _, at = payload:find('"eta":', 1, true)
    if not at or #payload > MAX_SIZE or payload:find('"eta":', at, true) then
        return false
    end
    local _, retries = payload:find('"retries":', 1, true)
    local year, month, day, hour, minute, sign, hours, minutes =
        payload:match('^ ?"(%d%d%d%d)%-(%d%d)%-(%d%d)T(%d%d):(%d%d):[%d.]+([+-])(%d%d):(%d%d)"', at + 1)
    if not year or retries and not payload:find('^ ?0', retries + 1) then
        return false
    end
    local offset = (hours * 60 + minutes) * (sign == '+' and 60 or -60)
    return seconds(year + 0, month + 0, day + 0, hour + 0, minute + 0) - offset > distant
end

local step
for _, other in ipairs(STEPS) do
    local length = not step and redis.pcall('LLEN', list(queue, other))
    step = step or type(length) == 'number' and length > 0 and other
end
if not step or not is_registered(owner) then
    return { 0, 0 }
end

local from, time, leases, scores, count = list(queue, step), string.format('%d', lease_time()), {}, {}, 0
-- The next messages may be large, so one is read first, and then few at a time.
local found = redis.call('LRANGE', from, -1, -1)
while found[1] and is_distant(found[#found]) do
    local tag = prefix .. string.format('%.0f', first + count)
    leases[2 * count + 1], leases[2 * count + 2] = tag, '[' .. found[#found] .. suffix
    scores[2 * count + 1], scores[2 * count + 2] = time, tag
    count, found[#found] = count + 1, nil
    if not found[1] and count < most then
        found = redis.call('LRANGE', from, -math.min(most, count + 24), -1 - count)
    end
end
if count > 0 then
    redis.call('HSET', UNACKED, unpack(leases))
    redis.call('ZADD', INDEX, unpack(scores))
    redis.call('LTRIM', from, 0, -1 - count)
end
return { count, step }
