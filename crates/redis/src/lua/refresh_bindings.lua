-- Postpones the deadlines of the bindings of an owner's expiring queues. ARGV: the owner.
local bindings = {}
for _, queue in ipairs(select(2, owned_by(ARGV[1]))) do
    local row = queue_row(queue)
    for _, binding in ipairs(row and row.expires and bindings_of(queue) or {}) do
        bindings[#bindings + 1] = { queue, unpack(binding) }
    end
end
if is_incomplete then
    return needed
end
for _, binding in ipairs(bindings) do
    bind(unpack(binding))
end
return 0
