-- Returns the remaining milliseconds of each session, and the number of subscribers to its client's channel.
-- KEYS: any key, and the sessions.

-- This write changes nothing. It fails on a replica, whose sessions may be out of date.
redis.call('PERSIST', KEYS[1])
local statuses = {}
for i = 2, #KEYS do
    local channel = redis.call('GET', KEYS[i])
    statuses[i - 1] = channel and { redis.call('PTTL', KEYS[i]), redis.call('PUBSUB', 'NUMSUB', channel)[2] }
end
return statuses
