-- Runs each command that locks need, and leaves nothing behind.
-- KEYS: a record and a session that no client uses, and the index of names.
-- ARGV: the client's own channel.
redis.call('DEL', KEYS[1], KEYS[2])
redis.call('TIME')
redis.call('HGET', KEYS[1], 'version')
redis.call('HMGET', KEYS[1], 'version')
redis.call('HSET', KEYS[1], 'version', '0')
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[2], '', 'XX')
redis.call('PEXPIRE', KEYS[2], 1)
redis.call('PTTL', KEYS[2])
redis.call('ZADD', KEYS[3], 'XX', 0, '')
redis.call('ZREM', KEYS[3], '')
redis.call('PUBSUB', 'NUMSUB', ARGV[1])
redis.call('PUBLISH', ARGV[1], '')
