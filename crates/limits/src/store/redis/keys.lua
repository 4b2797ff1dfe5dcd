-- The start of both scripts. All keys begin with `celeriac.limits.`; times are seconds on the store's own clock.
--
--   clock           hash    version; wall, time and lease at the last exchange; serial
--   leases          zset    client -> the end of its lease
--   client:ID       hash    hostname, number
--   permits:ID      hash    permit -> [entry, lane]
--   sources         hash    source -> {rule, owner, waiting, running}
--   entry:ID        hash    the fields in FIELDS, and the message until it is acknowledged
--   stored          zset    id of an offer or of its delivery -> when it was stored, or has ended
--   lanes           zset    lane -> the number of its waiting entries
--   lane:LANE       zset    waiting entry -> its position
--   holders:LANE    hash    permit -> entry
--   ready:SOURCE    zset    rate key -> a time before which it allows no start
--   group:GROUP     zset    lane that waits for nothing but this rate key -> its turn. GROUP is SOURCE, a line feed, RATE
--   groups          hash    lane -> its group
--   rate:KEY        string  the last start
--   unique:KEY      hash    task_id, entry, expires
--   retry:TASK_ID   string  1 while the task keeps its lock without an entry

local call = redis.call
local CLOCK = KEYS[1]
local P = string.sub(CLOCK, 1, -#'clock' - 1)
local C, input = unpack(cjson.decode(ARGV[1]))

-- A script that Redis ends for a missing right would leave its first changes behind.
local function check_rights()
  local commands = 'DEL;EXISTS;EXPIRE 1;GET;SET v;HDEL f;HEXISTS f;HGET f;HGETALL;HKEYS;HLEN;HMGET f;HSET f v;HVALS;ZADD 1 m;'
    .. 'ZCARD;ZRANGE 0 0;ZRANGEBYSCORE 0 0;ZREM m;ZREMRANGEBYRANK 0 0;ZREMRANGEBYSCORE 0 0;ZREVRANGE 0 0;ZSCORE m;'
  for name, rest in string.gmatch(rawget(redis, 'acl_check_cmd') and commands or '', '(%u+)(.-);') do
    local arguments = {}
    for word in string.gmatch(rest, '%S+') do table.insert(arguments, word) end
    if not redis.acl_check_cmd(name, P .. 'lanes', unpack(arguments)) then
      return redis.error_reply('NOPERM the user may not run ' .. name .. ' on ' .. P .. '*')
    end
  end
end

local FIELDS = {
  'task_id', 'source', 'lane', 'position', 'rate', 'unique', 'until_started', 'expires', 'since',
  'permit', 'worker', 'started', 'redelivered', 'charged', 'before',
}

-- The clock never goes back, whatever the server's does.
local clock = call('HMGET', CLOCK, 'version', 'wall', 'time', 'lease', 'serial')
if clock[1] and tonumber(clock[1]) > C.version then
  return redis.error_reply('ERR a newer version of celeriac has written these keys')
end
-- If Redis has evicted it, it goes on from the latest times in other keys. From 0, tasks would wait for the store's age.
if not clock[1] then
  local function latest(key) return tonumber(call('ZRANGE', P .. key, -1, -1, 'WITHSCORES')[2]) or 0 end
  clock[3], clock[4] = latest('stored'), math.max(0, latest('leases') - C.lease)
  for _, source in ipairs(call('HKEYS', P .. 'sources')) do clock[3] = math.max(clock[3], latest('ready:' .. source)) end
end
local time = call('TIME')
local wall = time[1] + time[2] / 1e6
local step = math.max(0, wall - (tonumber(clock[2]) or wall))
local now = (tonumber(clock[3]) or 0) + step

local function read_entry(id)
  local values, entry = call('HMGET', P .. 'entry:' .. id, unpack(FIELDS)), { id = id }
  for index, field in ipairs(FIELDS) do entry[field] = values[index] or nil end
  return entry.source and entry
end

local sources = {}
local encoded = call('HGETALL', P .. 'sources')
for index = 1, #encoded, 2 do sources[encoded[index]] = cjson.decode(encoded[index + 1]) end

local function backlog(name, source)
  return { source = name, rule = source.rule, waiting = source.waiting, running = source.running }
end

-- An empty list would become a JSON object, so a list exists only with an item.
local function append(owner, name, item)
  owner[name] = owner[name] or {}
  table.insert(owner[name], item)
end

