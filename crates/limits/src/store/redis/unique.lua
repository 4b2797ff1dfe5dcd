-- Decides whether another task does the work of a call. `sqlite/unique.rs` has the table of the rules.

-- No call is the duplicate of another broker's.
local function own_unique(unique)
  for index, name in ipairs(all_brokers()) do
    if own_brokers[name] then return index == 1 and unique or unique .. '@' .. name end
  end
  return unique
end

local function has_lock(entry)
  return entry.unique ~= '' and call('HGET', P .. entry.unique, 'entry') == entry.id
end

local function note_runner(entry)
  set_for(P .. 'runner:' .. entry.unique, entry.id, C.lock_lifetime)
end

-- Whether a client has been heard since the offer reached its worker. A longer time may span an outage of the store.
local function has_outlived(client, offer)
  local ends = call('ZSCORE', P .. 'leases', client)
  return client == sender.id or ends and lease + C.lease - ends < math.min(offer.age, 0.9 * C.max_step)
end

local function is_in_period(entry, offer)
  return entry.period and entry.started and now - offer.age < entry.started + entry.period
end

-- A retry counts only while a worker has it: in its queue, it may have been purged.
local function judge_retry(offer, holder)
  local client, term = string.match(call('GET', P .. 'held:' .. holder) or '', '^(.-) (.*)$')
  if not client then return offer.age < C.retry_gap and 'doubtful' end
  if call('HGET', P .. 'client:' .. client, 'term') ~= term then return offer.age < C.lease and 'doubtful' end
  return has_outlived(client, offer) and 'duplicate' or 'doubtful'
end

local function judge_by(offer, holder, entry)
  -- Its period counts if it has succeeded, which its worker is about to say.
  if holder == offer.overrides then return entry and is_in_period(entry, offer) and offer.age < C.lease and 'doubtful' end
  if not entry then return judge_retry(offer, holder) end
  if not entry.permit then
    if (sources[entry.source] or {}).is_unserved then return nil end
    local may_expire = entry.expires and entry.expires - now < math.min(offer.expires_in or NEVER, C.retry_gap - offer.age)
    if not may_expire then return 'duplicate' end
  end
  -- An operator is removing it.
  if entry.worker == '' then return 'doubtful' end
  call('HSET', P .. 'entry:' .. entry.id, 'followed', 1)
  if holder ~= offer.follows then return 'running' end
  return entry.permit and has_outlived(string.match(entry.permit, '^[^:]*'), offer) and 'duplicate' or 'doubtful'
end

-- The verdict on an offer that is not to be stored now.
local function judge(offer)
  local holder, entry = lock_holder(offer.unique)
  if entry and entry.permit and entry.worker ~= '' and not runner_of(offer.unique) then note_runner(entry) end
  local runner = not holder and runner_of(offer.unique)
  if runner and is_in_period(runner, offer) then holder, entry = runner.task_id, runner end
  if holder and (holder == offer.task_id or holder == offer.parent) then return nil end
  local last, ends = unpack(call('HMGET', P .. 'memo:' .. offer.unique, 'task_id', 'ends'))
  local is_other = last and last ~= offer.task_id and last ~= offer.parent
  if is_other and (last == offer.follows or offer.period > 0 and now - offer.age < tonumber(ends)) then
    return { duplicate = last }
  end
  local kind = holder and judge_by(offer, holder, entry)
  return kind and { [kind] = holder }
end

local function lock(offer, id, expires)
  discard(P .. offer.unique, P .. 'retry:' .. offer.task_id, P .. 'held:' .. offer.task_id)
  call('HSET', P .. offer.unique, 'task_id', offer.task_id, 'entry', id)
  if expires then call('HSET', P .. offer.unique, 'expires', expires) end
  call('ZADD', P .. 'uniques', now + C.lock_lifetime, offer.unique)
end

local function note_retry(task_id, seconds)
  local time = seconds > 0 and math.ceil(seconds) or C.retry_gap
  set_for(P .. 'retry:' .. task_id, seconds > 0 and 1 or 0, time)
  set_for(P .. 'held:' .. task_id, sender.id .. ' ' .. request.term, time)
end

-- An entry has ended.
local function unlock(entry, state)
  local memo, runner = P .. 'memo:' .. entry.unique, P .. 'runner:' .. entry.unique
  if call('GET', runner) == entry.id then
    discard(runner)
    if state == 'succeeded' and (entry.period or entry.followed) then
      call('HSET', memo, 'task_id', entry.task_id, 'ends', entry.period and entry.started + entry.period or 0)
      keep_for(memo, math.ceil((entry.period or 0) + C.memo))
    end
  end
  if state ~= 'retried' then
    -- A retry with other arguments has left its first key behind.
    call('DEL', P .. 'retry:' .. entry.task_id)
    if has_lock(entry) then call('DEL', P .. entry.unique) end
  elseif has_lock(entry) then
    -- The worker that has received the retry may have been faster.
    local retry = P .. 'retry:' .. entry.task_id
    if call('EXISTS', retry) == 0 then set_for(retry, 1, C.retry_gap) end
    keep_for(P .. entry.unique, C.lock_lifetime)
  end
  if call('EXISTS', P .. entry.unique, runner) == 0 then
    call('ZADD', P .. 'uniques', call('HGET', memo, 'ends') or 0, entry.unique)
  end
end

local function free(unique)
  discard(P .. unique, P .. 'memo:' .. unique, P .. 'runner:' .. unique)
  call('ZREM', P .. 'uniques', unique)
  place(unique)
end

