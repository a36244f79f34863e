// ioredis as applications use it, at its defaults: node ioredis.mjs HOST:PORT
// Prints each step once it has held. After `kill` the leader may die.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";

// ES modules do not look where NODE_PATH says.
const { Redis } = createRequire(join(process.cwd(), "clients.js"))("ioredis");
const url = `redis://${process.argv[2]}`;
const key = (name) => `ioredis:${name}`;

function holds(step, found, expected) {
  assert.deepEqual(found, expected, step);
  console.log(step);
}

const client = new Redis(url);
client.on("error", () => {}); // it connects again by itself
holds("connect", await client.ping(), "PONG");
holds("set", [await client.set(key("a"), "1"), await client.get(key("a"))], ["OK", "1"]);

const together = await client.pipeline().set(key("b"), "2").incr(key("a")).get(key("b")).exec();
holds("pipeline", together, [[null, "OK"], [null, 2], [null, "2"]]);

const transaction = await client.multi().incr(key("a")).incr(key("a")).exec();
holds("transaction", transaction, [[null, 3], [null, 4]]);

const other = client.duplicate();
await client.watch(key("a"));
await other.set(key("a"), "10");
const aborted = await client.multi().set(key("a"), "lost").exec();
holds("watch", [aborted, await client.get(key("a"))], [null, "10"]);
other.disconnect();

await client.set(key("short"), "x", "PX", 50);
let deadline = Date.now() + 10_000;
while ((await client.exists(key("short"))) && Date.now() < deadline);
holds("expiry", [await client.get(key("short")), await client.expire(key("b"), 60)], [null, 1]);

const many = Array.from({ length: 100 }, (_, number) => key(`scan:${number}`)).sort();
await client.mset(many.flatMap((name) => [name, "x"]));
const found = new Set();
for await (const keys of client.scanStream({ match: key("scan:*") })) keys.forEach((name) => found.add(name));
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
holds("failover", await client.mget(written.map((number) => key(`after:${number}`))), written);
client.disconnect();
