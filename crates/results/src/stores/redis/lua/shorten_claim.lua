-- Lets the claim to call the body of a chord expire, unless its holder renews it. The note of a called body stays.
-- KEYS: the claim (.c). ARGV: the seconds that it has left.
return redis.call('GET', KEYS[1]) ~= 'done' and redis.call('EXPIRE', KEYS[1], ARGV[1])
