// node-redis as applications use it, at its defaults: node node_redis.mjs HOST:PORT
// Prints each step once it has held. After `kill` the leader may die.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";

// ES modules do not look where NODE_PATH says.
const { createClient, WatchError } = createRequire(join(process.cwd(), "clients.js"))("redis");
const url = `redis://${process.argv[2]}`;
const key = (name) => `node-redis:${name}`;

function holds(step, found, expected) {
  assert.deepEqual(found, expected, step);
  console.log(step);
}

const client = createClient({ url });
client.on("error", () => {}); // it connects again by itself
await client.connect();
holds("connect", await client.ping(), "PONG");
holds("set", [await client.set(key("a"), "1"), await client.get(key("a"))], ["OK", "1"]);

// What is asked within one turn of the event loop goes out together.
const together = [client.set(key("b"), "2"), client.incr(key("a")), client.get(key("b"))];
holds("pipeline", await Promise.all(together), ["OK", 2, "2"]);

holds("transaction", await client.multi().incr(key("a")).incr(key("a")).exec(), [3, 4]);

const other = client.duplicate();
other.on("error", () => {});
await other.connect();
await client.watch(key("a"));
await other.set(key("a"), "10");
const aborted = await client.multi().set(key("a"), "lost").exec().catch((error) => error);
holds("watch", [aborted instanceof WatchError, await client.get(key("a"))], [true, "10"]);
other.destroy();

await client.set(key("short"), "x", { expiration: { type: "PX", value: 50 } });
let deadline = Date.now() + 10_000;
while ((await client.exists(key("short"))) && Date.now() < deadline);
holds("expiry", [await client.get(key("short")), await client.expire(key("b"), 60)], [null, 1]);

const many = Array.from({ length: 100 }, (_, number) => key(`scan:${number}`)).sort();
await client.mSet(many.map((name) => [name, "x"]));
const found = new Set();
for await (const keys of client.scanIterator({ MATCH: key("scan:*") })) keys.forEach((name) => found.add(name));
holds("scan", [...found].sort(), many);

console.log("kill");
deadline = Date.now() + 30_000;
const written = [];
while (written.length < 1000) {
  const number = String(written.length);
  try {
    await client.set(key(`after:${number}`), number);
    written.push(number);
  } catch (error) {
    assert(Date.now() < deadline, `no write within 30 s: ${error}`);
  }
}
holds("failover", await client.mGet(written.map((number) => key(`after:${number}`))), written);
client.destroy();
