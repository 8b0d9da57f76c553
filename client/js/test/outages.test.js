import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { InDoubt, NotDone, Overloaded, Unavailable } from "scatterhoard";
import { NEAR, open, run, scriptWith, startLoad } from "./support/caches.js";
import { Node, PATIENCE_MS, Relay, until } from "./support/servers.js";

const node = await new Node(0).ready();
const relay = new Relay(5, node);
after(() => node.kill());
afterEach(() => relay.heal());

/** Returns a cache that soon gives up on the relay, and one with the same keys that reaches the node. */
async function openPair(options) {
  const direct = open(node.url);
  const cache = direct.twin({ urls: relay.url, timeoutMs: 150, ...options });
  await direct.set(1, "old", { tags: ["tag"] });
  return { cache, direct };
}

for (const fault of ["cut", "silence"]) {
  test(`loaders serve during a ${fault}, and caching resumes`, async () => {
    const { cache } = await openPair();
    await until(() => cache.get(1));
    relay[fault]();
    for (let value = 0; value < 7; value++) assert.equal(await cache.getOrLoad(1, () => value), value);
    await assert.rejects(cache.get(1), NotDone);
    assert.equal(cache.stats().degradedLoads, 7);
    relay.heal();
    await until(async () => (await cache.getOrLoad(1, () => "loaded")) === "old");
    assert.match(cache.warnings.join(), /unavailable.*available again/);
  });
}

for (const [title, invalidate, options] of [
  ["delete", (it) => it.delete(1)],
  ["invalidateTag", (it) => it.invalidateTag("tag")],
  ["clear", (it) => it.clear()],
  ["delete above the limit", (it) => it.deleteMany([3, 2, 1]), { pendingInvalidationsMax: 1 }],
]) {
  test(`a failed ${title} hides the value in this process, and is completed`, async () => {
    const { cache, direct } = await openPair(options);
    const neighbour = direct.twin({ ...NEAR, urls: [relay.url, node.url] });
    relay.cut();
    assert.equal(await neighbour.get(1), "old");
    await assert.rejects(invalidate(cache), Unavailable);
    assert.deepEqual([await neighbour.get(1), await direct.get(1)], [undefined, "old"]);
    relay.heal();
    await until(() => cache.stats().pendingInvalidations === 0);
    assert.equal(await direct.get(1), undefined);
  });
}

const spare = new Relay(6, node);
for (const fault of ["cut", "silence", "isolate"]) {
  test(`a cache moves to its other address after the fault "${fault}"`, async () => {
    const { cache } = await openPair({ urls: [relay.url, spare.url] });
    spare.cut();
    await until(() => cache.get(1));
    spare.heal();
    relay[fault]();
    assert.equal(await until(() => cache.get(1)), "old");
  });
}

test("close reports pending invalidations, which are still completed", async () => {
  const { cache, direct } = await openPair();
  relay.cut();
  await assert.rejects(cache.delete(1), Unavailable);
  await assert.rejects(cache.close(), InDoubt);
  relay.heal();
  await until(async () => (await direct.get(1)) === undefined);
});

test("a write in doubt is not sent again", async () => {
  const { cache } = await openPair({ timeoutMs: PATIENCE_MS });
  await cache.get(1);
  const write = cache.set(1, "new");
  relay.cut();
  relay.heal();
  await assert.rejects(write, InDoubt);
  assert.equal(await cache.get(1), "old");
});

test("a lease that arrives after the timeout is released", async () => {
  const { cache } = await openPair({ timeoutMs: 500 });
  const releases = async () => /hoard.release:calls=(\d+)/.exec(await node.ask("INFO", "commandstats"))?.[1];
  const before = await releases();
  let key = 1;
  await until(async () => {
    await cache.get(1);
    relay.silence();
    await cache.getOrLoad(++key, () => relay.heal());
    await cache.get(1);
    return (await releases()) !== before;
  });
});

test("loaders are limited during an outage, but nested ones share a permit", async () => {
  const { cache } = await openPair({ degradedLoadsMax: 1, leaseMs: 50 });
  relay.cut();
  assert.equal(await cache.getOrLoad(1, () => cache.getOrLoad(2, () => "inner")), "inner");
  // On a slow machine, the first loader may count as hung before the second caller gives up.
  await until(async () => {
    const load = await startLoad(cache, 1);
    const error = await cache.getOrLoad(2, () => 2).catch((it) => it);
    load.resolve();
    await load.result;
    return error instanceof Overloaded;
  });
  assert.equal(await cache.getOrLoad(2, () => 2), 2);
});

test("a loader that hangs during an outage loses its permit, and is aborted with its call", async () => {
  const { cache } = await openPair({ degradedLoadsMax: 1, leaseMs: 50, timeoutMs: 20 });
  relay.cut();
  const controller = new AbortController();
  const load = await startLoad(cache, 1, { signal: controller.signal });
  await until(() => cache.getOrLoad(2, () => 2));
  controller.abort();
  assert.ok(load.signal.aborted);
  await assert.rejects(load.result);
  load.resolve();
});

test("a blocked event loop is not an outage", async () => {
  const { cache } = await openPair({ urls: node.url });
  // A slow node can fail an attempt. A timeout that counts the blocked time would fail each one.
  await until(async () => {
    await cache.get(1);
    const result = cache.getOrLoad(1, () => "degraded");
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
    return (await result) === "old";
  });
});

test("a script completes a delete that it does not await, but retries do not keep it running", async () => {
  const { direct } = await openPair();
  await run(process.execPath, scriptWith({ urls: node.url, name: direct.name }, "cache.delete(1)"));
  assert.equal(await direct.get(1), undefined);
  relay.cut();
  const body = "await cache.delete(1).catch((error) => console.log(error.name))";
  assert.equal(await run(process.execPath, scriptWith({ urls: relay.url, name: "a", timeoutMs: 50 }, body)), "NotDone");
});
