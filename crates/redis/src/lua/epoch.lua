-- Returns the epoch (`owner/vanished.rs`), which begins now if there is none. The last of KEYS: its key. ARGV: a new one.
local key = KEYS[#KEYS]
local epoch = redis.call('GET', key) or ARGV[1]
-- This also removes the lifetime of a stored epoch that has one.
redis.call('SET', key, epoch)
return epoch
