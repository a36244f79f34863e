"""valkey-glide as applications use it, at its defaults: python valkey_glide.py HOST:PORT…

Prints each step once it has held. After `kill` the leader may die.
"""

import asyncio
import sys
import time

from glide import Batch, ExpirySet, ExpiryType, GlideClient, GlideClientConfiguration, GlideError, NodeAddress

key = "glide:{}".format


def holds(step, found, expected):
    assert found == expected, f"{step}: expected {expected!r}, found {found!r}"
    print(step, flush=True)


async def main():
    addresses = [address.split(":") for address in sys.argv[1:]]
    nodes = [NodeAddress(host, int(port)) for host, port in addresses]
    client = await GlideClient.create(GlideClientConfiguration(nodes))
    holds("connect", await client.ping(), b"PONG")
    holds("set", (await client.set(key("a"), "1"), await client.get(key("a"))), ("OK", b"1"))

    pipeline = Batch(is_atomic=False).set(key("b"), "2").incr(key("a")).get(key("b"))
    holds("pipeline", await client.exec(pipeline, raise_on_error=True), ["OK", 2, b"2"])

    transaction = Batch(is_atomic=True).incr(key("a")).incr(key("a"))
    holds("transaction", await client.exec(transaction, raise_on_error=True), [3, 4])

    await client.watch([key("a")])
    await client.set(key("a"), "10")
    aborted = await client.exec(Batch(is_atomic=True).set(key("a"), "lost"), raise_on_error=True)
    holds("watch", (aborted, await client.get(key("a"))), (None, b"10"))

    await client.set(key("short"), "x", expiry=ExpirySet(ExpiryType.MILLSEC, 50))
    deadline = time.monotonic() + 10
    while await client.exists([key("short")]) and time.monotonic() < deadline:
        pass
    holds("expiry", (await client.get(key("short")), await client.expire(key("b"), 60)), (None, True))

    many = {key(f"scan:{number}"): str(number) for number in range(100)}
    await client.mset(many)
    cursor, found = b"0", set()
    while True:
        cursor, keys = await client.scan(cursor, match=key("scan:*"))
        found.update(name.decode() for name in keys)
        if cursor == b"0":
            break
    holds("scan", found, set(many))

    print("kill", flush=True)
    deadline, written = time.monotonic() + 30, 0
    while written < 1000:
        try:
            await client.set(key(f"after:{written}"), str(written))
            written += 1
        except GlideError as error:
            assert time.monotonic() < deadline, f"no write within 30 s: {error!r}"
    read = await client.mget([key(f"after:{number}") for number in range(written)])
    holds("failover", read, [str(number).encode() for number in range(written)])
    await client.close()


asyncio.run(main())
