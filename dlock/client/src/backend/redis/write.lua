-- Writes records if they all have their expected versions. Returns the new version, or nil.
-- KEYS: the greatest version of any deleted record, the index of names, the records, and the sessions to notify.
-- ARGV: the common channel and its topics; the name, expected version and contents of each record; the topic of each
-- session; and the number of records.
local count, previous = tonumber(ARGV[#ARGV]), 0
for i = 1, count do
    local expected = ARGV[3 * i + 1]
    if (redis.call('HGET', KEYS[i + 2], 'version') or '0') ~= expected then
        return nil
    end
    if expected == '0' or ARGV[3 * i + 2] == '' then
        previous = math.max(previous, redis.call('GET', KEYS[1]) or 0)
    end
    previous = math.max(previous, expected)
end
-- The server's clock is a lower bound, so that versions normally keep increasing after Redis has lost data.
local time = redis.call('TIME')
local version = string.format('%.0f', math.max(previous + 1, time[1] * 1000000 + time[2]))
for i = 1, count do
    local name, contents = ARGV[3 * i], ARGV[3 * i + 2]
    if contents == '' then
        redis.call('SET', KEYS[1], version)
        redis.call('DEL', KEYS[i + 2])
        redis.call('ZREM', KEYS[2], name)
    elseif redis.call('HSET', KEYS[i + 2], 'version', version, 'bytes', contents) > 0 then
        redis.call('ZADD', KEYS[2], 0, name)
    end
end
if ARGV[2] ~= '' then
    redis.call('PUBLISH', ARGV[1], ARGV[2])
end
for i = count + 3, #KEYS do
    local channel = redis.call('GET', KEYS[i])
    if channel then
        redis.call('PUBLISH', channel, ARGV[2 * count + i])
    end
end
return version
