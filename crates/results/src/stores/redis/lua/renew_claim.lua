-- Extends the claim to call the body of a chord, or takes it again after it has expired.
-- Returns OK if the caller has the claim, 1 if another caller has it, and nil if the body was called.
-- KEYS: the claim (.c). ARGV: the caller's token, the seconds for which the claim lasts.
local holder = redis.call('GET', KEYS[1])
if holder == 'done' then
    return false
elseif holder and holder ~= ARGV[1] then
    return 1
end
return redis.call('SET', KEYS[1], ARGV[1], 'EX', ARGV[2])
