-- Finds leases that nobody has renewed for the visibility timeout.
-- ARGV: the timeout in seconds, how many leases at most, whether those of living owners count.
-- Returns the latest time of an overdue lease, then the tags.
local limit = string.format('%.6f', millis() / 1000 - tonumber(ARGV[1]))
local tags = { limit }
for _, tag in ipairs(redis.call('ZRANGEBYSCORE', INDEX, '-inf', limit, 'LIMIT', 0, ARGV[2])) do
    local owner = tag:match('^(celeriac[^.]+)%.')
    if ARGV[3] == '1' or not owner or not is_alive(owner) then
        tags[#tags + 1] = tag
    end
end
return tags
