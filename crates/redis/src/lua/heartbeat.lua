-- Sends a heartbeat. ARGV: the owner, whether it is its first. Returns whether any owner is late, and the owners whose last
-- heartbeat is too old, each with its time and its age; nothing when others have reaped this owner.
-- This is most of what an idle worker costs, so it usually runs only three commands.
local me, now, silent = ARGV[1], millis(), {}
-- An owner is late when it may be silent at the next heartbeat (`heartbeat.rs`).
local late = redis.call('ZRANGEBYSCORE', OWNERS, '-inf', now - DEAD + 1500, 'WITHSCORES')
for at = 1, #late, 2 do
    local owner, last_seen = late[at], tonumber(late[at + 1])
    if owner == me and last_seen == 0 then
        return false
    elseif owner == me then
        -- What has delayed this owner, such as a jump of the clock, may have delayed all.
        silent = {}
        break
    elseif last_seen <= now - DEAD then
        silent[#silent + 1] = { owner, late[at + 1], now - last_seen }
    end
end
if redis.pcall('ZADD', OWNERS, 'XX', 'CH', now, me) ~= 1 then
    -- A full Redis accepts a write after one that removes something.
    redis.call('ZREM', OWNERS, '')
    if ARGV[2] == '0' and not is_registered(me) then
        return false
    end
    redis.call('ZADD', OWNERS, now, me)
end
return { #late > 0 and 1 or 0, silent }
