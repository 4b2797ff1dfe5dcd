-- The queues with lists that these owners use and others may use too, each once. ARGV: the owners.
local queues, seen = {}, {}
for _, owner in ipairs(ARGV) do
    for _, queue in ipairs(select(2, owned_by(owner))) do
        local row = not seen[queue] and queue_row(queue)
        if row and not row.exclusive and not row.fanout then
            queues[#queues + 1] = queue
        end
        seen[queue] = true
    end
end
return is_incomplete and needed or queues
