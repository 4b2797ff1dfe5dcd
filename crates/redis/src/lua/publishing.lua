-- Publishes a message. `kind` is that of the exchange or '', `mandatory` is '1' or '0', `old` is the channel's old name or
-- ''. `lifetime` is '', or for how many ms a list lasts if its queue has no expiry of its own.
-- Returns how many queues or subscribers got it; -1 when there is no such exchange.
local function publish(exchange, key, payload, step, kind, channel, mandatory, old, lifetime)
    step = tonumber(step)
    if exchange == '' then
        local expires, has_row = plan_push(key, step)
        -- A message that is not mandatory may go to a queue that is not declared here, such as a Python client's for results.
        if mandatory == '1' and not has_row and not exists(key) then
            return 0
        elseif is_incomplete then
            return needed
        end
        push(key, step, payload, expires, false)
        return 1
    end
    if kind == '' then
        local row = redis.call('HGET', EXCHANGES, exchange)
        kind = row and row:match('^(%a+)|')
        if not kind and need(BINDING .. exchange) and redis.call('EXISTS', BINDING .. exchange) == 0 then
            return -1
        end
    end
    if kind == 'fanout' then
        local receivers = redis.call('PUBLISH', channel, payload)
        return old == '' and receivers or receivers + redis.call('PUBLISH', old, payload)
    end
    local queues, expiries = route(exchange, key), {}
    for index, queue in ipairs(queues) do
        expiries[index] = plan_push(queue, step)
    end
    if is_incomplete then
        return needed
    end
    for index, queue in ipairs(queues) do
        push(queue, step, payload, expiries[index], false)
        if lifetime ~= '' and not expiries[index] then
            redis.call('PEXPIRE', list(queue, step), lifetime)
        end
    end
    return #queues
end
