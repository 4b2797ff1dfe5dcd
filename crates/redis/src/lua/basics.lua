-- Precedes every script: the size of an answer, and the time.

-- The limit of one answer in bytes. Redis closes a socket that subscribes to channels when more than 32 MB of answers wait
-- for it, or more than 8 MB for a minute. A single message that is larger is fetched over a socket of its own.
local MAX_BYTES = 4194304

-- The time of a lease, rounded up to whole seconds: Redis compares each new score with others, and integers compare several
-- times as fast as fractions.
local function lease_time()
    return redis.call('TIME')[1] + 1
end

local function millis()
    local time = redis.call('TIME')
    return time[1] * 1000 + math.floor(time[2] / 1000)
end

