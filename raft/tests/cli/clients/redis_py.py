"""redis-py as applications use it, at its defaults: python redis_py.py HOST:PORT

Prints each step once it has held. After `kill` the leader may die.
"""

import sys
import time

import redis

host, port = sys.argv[1].split(":")
client = redis.Redis(host=host, port=int(port), decode_responses=True)
key = "redis-py:{}".format


def holds(step, found, expected):
    assert found == expected, f"{step}: expected {expected!r}, found {found!r}"
    print(step, flush=True)


holds("connect", client.ping(), True)
holds("set", (client.set(key("a"), "1"), client.get(key("a"))), (True, "1"))

with client.pipeline(transaction=False) as pipeline:
    pipeline.set(key("b"), "2").incr(key("a")).get(key("b"))
    holds("pipeline", pipeline.execute(), [True, 2, "2"])

with client.pipeline() as transaction:
    transaction.incr(key("a")).incr(key("a"))
    holds("transaction", transaction.execute(), [3, 4])

with client.pipeline() as transaction:
    transaction.watch(key("a"))
    client.set(key("a"), "10")
    transaction.multi()
    transaction.set(key("a"), "lost")
    try:
        transaction.execute()
        aborted = False
    except redis.WatchError:
        aborted = True
holds("watch", (aborted, client.get(key("a"))), (True, "10"))

lock = client.lock(key("lock"), timeout=30)
other = client.lock(key("lock"), timeout=30)
taken = (lock.acquire(), other.acquire(blocking=False), lock.extend(10))
lock.release()
holds("lock", (taken, other.acquire(blocking=False)), ((True, False, True), True))
other.release()

client.set(key("short"), "x", px=50)
deadline = time.monotonic() + 10
while client.exists(key("short")) and time.monotonic() < deadline:
    pass
holds("expiry", (client.get(key("short")), client.expire(key("b"), 60)), (None, True))

many = {key(f"scan:{number}"): str(number) for number in range(100)}
client.mset(many)
holds("scan", set(client.scan_iter(match=key("scan:*"))), set(many))

print("kill", flush=True)
deadline, written = time.monotonic() + 30, 0
while written < 1000:
    try:
        client.set(key(f"after:{written}"), written)
        written += 1
    except redis.RedisError as error:
        assert time.monotonic() < deadline, f"no write within 30 s: {error!r}"
read = client.mget([key(f"after:{number}") for number in range(written)])
holds("failover", read, [str(number) for number in range(written)])
