-- Changes a row of a ledger, and publishes its message. The last arguments: the keys of the holder, of the rows and of their
-- keys, the candidate's token, the row's key, the action, the value. With a message, those of `publish` precede them.
-- The action is 'delete', 'set', or 'begin' to set a row in a ledger that may be empty.
-- Returns -2 when the candidate does not hold the ledger, else the answer of `publish`.
local holder, rows, row_keys, token, row, action, value = unpack(ARGV, #ARGV - 6)
need(holder)
need(rows)
need(row_keys)
if is_incomplete then
    return needed
elseif redis.call('GET', holder) ~= token then
    return -2
elseif action == 'set' and redis.call('EXISTS', rows, row_keys) < 2 then
    -- Redis has evicted rows. The holder finds out which when it takes the ledger again.
    redis.call('DEL', holder)
    return -2
end
local answer = #ARGV > 7 and publish(unpack(ARGV)) or 0
if answer == needed or answer < 0 then
    return answer
elseif action ~= 'delete' then
    redis.call('HSET', rows, row, value)
    redis.call('SADD', row_keys, row)
else
    redis.call('HDEL', rows, row)
    redis.call('SREM', row_keys, row)
end
return answer
