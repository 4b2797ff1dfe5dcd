-- Deletes the keys of a chord whose body was called. A note remains, so that a late part does not start a new count.
-- KEYS: the parts (.j), the additional parts (.t), the size (.s), the counted ids (.d), the claim (.c).
-- ARGV: the seconds for which the note remains.
redis.call('SET', KEYS[5], 'done', 'EX', ARGV[1])
return redis.call('DEL', KEYS[1], KEYS[2], KEYS[3], KEYS[4])
