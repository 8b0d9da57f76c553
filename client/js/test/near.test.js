import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { NearCache } from "../dist/esm/near/near-cache.js";
import { Tracking } from "../dist/esm/near/tracking.js";
import { decode, encode } from "../dist/esm/values/format.js";
import { NEAR, nearHit, never, open, scriptWith } from "./support/caches.js";
import { Node, Relay, until } from "./support/servers.js";

const AFTER_BOUND_MS = 210;
const node = await new Node(0).ready();
const relay = new Relay(5, node);
after(() => node.kill());

async function openWarm(url, options) {
  const cache = open(url, { ...NEAR, ...options });
  await cache.set("ü", "old");
  assert.equal(await nearHit(cache, "ü"), "old");
  return { cache, writer: cache.twin({ urls: node.url, nearBytes: 0 }) };
}

/** Returns a near cache without a node, and a function that answers a probe with this term. */
function openUnconnected(bytesMax) {
  let term;
  const tracking = new Tracking(async ({ onReply }) => [onReply?.([], [[0, 16383, 1, term]], process.uptime() * 1000)]);
  const prove = async (newTerm) => {
    term = newTerm;
    tracking.probeUnlessSince(Infinity);
    await sleep(0);
  };
  return { near: new NearCache(tracking, bytesMax, 1e9), prove };
}

test("a push removes a value, and so does the loss of the connection", async () => {
  const { cache, writer } = await openWarm(relay.url, { maxStalenessMs: 1e9 });
  await writer.set("ü", "new");
  await until(async () => (await cache.get("ü")) === "new");
  relay.cut();
  await writer.set("ü", "newest");
  relay.heal();
  await until(async () => (await cache.get("ü")) === "newest");
});

test("a silent link ends the hits within the bound", async () => {
  const { cache, writer } = await openWarm(relay.url);
  relay.silence();
  await writer.set("ü", "new");
  await sleep(AFTER_BOUND_MS);
  const value = cache.get("ü");
  relay.heal();
  assert.equal(await value, "new");
});

test("a blocked event loop ends the hits within the bound", async () => {
  const { cache } = await openWarm(node.url);
  const body = `await cache.set("ü", "new"); setTimeout(() => {}, ${AFTER_BOUND_MS})`;
  execFileSync(process.execPath, scriptWith({ urls: node.url, name: cache.name }, body), { cwd: import.meta.dirname });
  assert.equal(await cache.get("ü"), "new");
});

test("a push in the same chunk as the reply removes the value", async () => {
  const cache = open(node.url, NEAR);
  await cache.set(1, "old");
  const read = cache.get(1);
  await Promise.resolve();
  const script = scriptWith({ urls: node.url, name: cache.name }, 'await cache.set(1, "new")');
  execFileSync(process.execPath, script, { cwd: import.meta.dirname });
  await read;
  await sleep(AFTER_BOUND_MS);
  // Renews the proof, which would make a value that has stayed usable again.
  await cache.get(2);
  assert.equal(await cache.get(1), "new");
});

test("hits are reported to the cluster", async () => {
  const { cache } = await openWarm(node.url);
  await node.ask("CONFIG", "RESETSTAT");
  await until(async () => (await nearHit(cache, "ü")) && /cmdstat_touch/.test(await node.ask("INFO", "commandstats")));
});

test("a push visits only the near caches with the prefix of its key", () => {
  const tracking = new Tracking(never);
  const removed = [];
  const subscribers = ["a:", "a:", "ab:", "b:"].map((prefix) => ({ prefix, remove: () => removed.push(prefix) }));
  for (const it of subscribers) tracking.subscribe(it);
  tracking.onPush(["invalidate", ["a:b:1", "c:1", "a"]]);
  assert.deepEqual(removed, [subscribers[0].prefix, subscribers[1].prefix]);
});

test("no name that V8 would hash by its length becomes the key of a Map or Set", async (t) => {
  const cache = open(node.url, { ...NEAR, verify: 1, spans: true });
  const key = "k".repeat(17_000);
  const spies = [t.mock.method(Map.prototype, "set"), t.mock.method(Set.prototype, "add")];
  await Promise.all([1, 2].map(() => cache.getOrLoad(key, () => 1)));
  await cache.set(key, 2);
  await nearHit(cache, key);
  await cache.getOrLoad(key, () => 2);
  await cache.delete(key);
  await cache.close();
  const keys = spies.flatMap((it) => it.mock.calls.map((call) => call.arguments[0]));
  assert.equal(keys.filter((it) => typeof it === "string" && it.length > 16_383).length, 0);
});

test("a new leader proves nothing about earlier reads", async () => {
  const { near, prove } = openUnconnected(1 << 20);
  await prove(1);
  near.put("key", "value", Infinity);
  await prove(1);
  assert.equal(near.get("key").template, "value");
  await prove(2);
  assert.equal(near.get("key"), undefined);
});

const SHAPES = {
  numbers: (id) => id,
  rows: (id) => ({ id, name: `user ${id}`, at: new Date(id), roles: ["admin"] }),
  "empty objects": () => Array.from({ length: 50 }, () => Object.create(null)),
  "unique keys": (id) => Array.from({ length: 20 }, (_, index) => ({ [`k${id}-${index}`]: 1.5 })),
  "numeric keys": (id) => ({ [id % 1000]: 1 }),
  text: (id) => `€${id}`.padEnd(5000),
  bytes: () => Buffer.alloc(10),
};

async function usedMemory() {
  for (let round = 0; round < 3; round++) await globalThis.gc({ type: "major", execution: "async" });
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

for (const [shape, valueOf] of Object.entries(SHAPES)) {
  test(`ten times as many ${shape} as fit take at most twice nearBytes, and a used key stays`, async (t) => {
    const bytesMax = 4 << 20;
    const { near, prove } = openUnconnected(bytesMax);
    await prove(1);
    const before = await usedMemory();
    for (let id = 0; id <= 10 * near.count; id++) {
      near.put(`key:${id}`, decode(encode(valueOf(id), new Map()), new Map()), Infinity);
      assert.ok(near.get("key:0"));
    }
    const ratio = ((await usedMemory()) - before) / bytesMax;
    t.diagnostic(`${ratio.toFixed(2)} times nearBytes`);
    assert.ok(ratio <= 2 && near.bytes <= bytesMax);
    near.clear();
  });
}

test("a write ends the hits of caches in this process that have another connection", async () => {
  const cache = open(relay.url, { ...NEAR, maxStalenessMs: 1e9 });
  // The writer shares an address with the cache, but connects to its other one.
  const writer = cache.twin({ urls: [relay.url, node.url], nearBytes: 0 });
  relay.cut();
  await writer.get(1);
  relay.heal();
  const stranger = writer.twin({ name: "stranger" });
  for (const write of [
    () => writer.delete(1),
    () => writer.set(1, undefined),
    () => writer.clear(),
    () => stranger.invalidateTag("tag"),
  ]) {
    await writer.set(1, "old", { tags: ["tag"] });
    await until(async () => (await nearHit(cache, 1)) === "old");
    relay.silence();
    await write();
    const value = cache.get(1);
    relay.heal();
    assert.equal(await value, undefined);
  }
});
