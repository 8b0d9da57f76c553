// Refreshes and verifications. tests/scenarios has the rules that all languages share.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { NEAR, never, open, run, scriptWith, startLoad } from "./support/caches.js";
import * as fc from "./support/properties.js";
import { Node, until } from "./support/servers.js";
import { Money, TYPES, anyValue } from "./support/values.js";

const OFTEN = { everyMs: 5, idleMs: Infinity };
const VERIFIED = { verify: 1, verifyDelayMs: 1, verifyConcurrency: Infinity, types: TYPES };
const request = new AsyncLocalStorage();

const node = await new Node(0).ready();
after(() => node.kill());

test("a refresh has the context of its first call, and ends with close", async () => {
  const cache = open("memory://");
  let version = 0;
  const rowsOf = cache.cached("rowsOf", () => `${request.getStore()} ${version}`, { refresh: OFTEN });
  const tenants = ["acme", "globex"];
  for (const it of tenants) assert.equal(await request.run(it, rowsOf, it), `${it} 0`);
  version++;
  for (const it of tenants) await until(async () => (await cache.get(`rowsOf("${it}")`)) === `${it} 1`);
  await cache.close();
  const { loads } = cache.stats();
  await sleep(50);
  assert.equal(cache.stats().loads, loads);
});

test("each refresh has new copies of the arguments that form its key, and the others as they are", async () => {
  for (const hasKey of [false, true]) {
    const cache = open("memory://");
    const source = { version: 0 };
    const seen = new Set();
    const select = (query, { version } = source) => {
      const result = `${query.ids.pop()} ${version}`;
      if (version > 0) seen.add(result);
      return result;
    };
    const cached = cache.cached("select", select, { refresh: OFTEN, key: hasKey ? (it) => it.ids[0] : undefined });
    const query = { ids: [] };
    const results = [1, 2].map((id) => ((query.ids[0] = id), cached(query, hasKey ? source : undefined)));
    assert.deepEqual(await Promise.all(results), ["1 0", "2 0"]);
    source.version++;
    await until(() => seen.size >= 2);
    await cache.close();
    assert.deepEqual(seen, new Set(["1 1", "2 1"]));
  }
});

test("a refresh ends if its key depends on an object that cannot be copied and has changed", async () => {
  const cache = open("memory://");
  const price = new Money(1);
  const cached = cache.cached("cents", (it) => it.cents, { refresh: OFTEN, key: (it) => it.cents, ttlMs: 1e9 });
  await cached(price);
  price.cents = 2;
  await until(() => /has changed since the call/.test(cache.warnings.join()));
  assert.equal(await cached(new Money(1)), 1);
  await cache.close();
});

test("refreshes replace a value that another writer has stored for longer, and no caller waits", async () => {
  for (const url of ["memory://", node.url]) {
    const cache = open(url, NEAR);
    let source = 1;
    const rate = cache.cached("rate", () => source, { refresh: OFTEN, ttlMs: 1e9, tags: ["rates"] });
    await rate();
    await cache.twin({ notFoundTtlMs: Infinity }).set("rate()", undefined, { ttlMs: Infinity });
    await until(async () => (await cache.get("rate()")) === 1);
    const slow = Promise.withResolvers();
    source = { then: (resolve) => ((source = 3), resolve(slow.promise)) };
    await until(async () => {
      await cache.twin().set("rate()", 2, { ttlMs: Infinity });
      await sleep(50);
      return source === 3;
    });
    assert.equal(await rate(), 2);
    slow.resolve(3);
    await until(async () => (await rate()) === 3);
    await cache.close();
  }
});

test("the loader of getOrLoadRefreshed runs only during its call, and reloads a value from set", async () => {
  for (const url of ["memory://", node.url]) {
    const cache = open(url, { ...NEAR, notFoundTtlMs: Infinity });
    const query = {};
    let isCalling = false;
    async function read(id, version) {
      Object.assign(query, { id, version });
      isCalling = true;
      const load = () => sleep(1).then(() => (isCalling ? `${query.id} ${query.version}` : "after its call"));
      return cache.getOrLoadRefreshed(id, OFTEN, load, { ttlMs: 1e9 }).finally(() => (isCalling = false));
    }
    for (const version of [1, 2]) {
      for (const id of [1, 2]) assert.equal(await read(id, version), `${id} ${version}`);
      const { loads } = cache.stats();
      await sleep(50);
      assert.equal(cache.stats().loads, loads);
    }
    for (const value of ["written", undefined]) {
      await cache.twin().set(1, value, { ttlMs: Infinity });
      await cache.get(1);
      await until(async () => (await read(1, 3)) === "1 3");
    }
  }
});

test("a value from set lasts one period after its first read", async () => {
  const cache = open(node.url);
  await cache.set(1, "written", { ttlMs: Infinity });
  const read = () => cache.getOrLoadRefreshed(1, OFTEN, () => "loaded");
  assert.equal(await read(), "written");
  await until(async () => (await read()) === "loaded");
});

test("a refresh does not undo an invalidation with outdated arguments", async () => {
  for (const [id, way] of ["here", "elsewhere", "tag"].entries()) {
    const cache = open(node.url);
    const caches = [cache, cache.twin()];
    const options = { refresh: OFTEN, key: (it) => it.id, tags: ["roles"], ttlMs: 1e9 };
    const seen = [];
    const [here, other] = caches.map((it) => it.cached("role", ({ role }) => (seen.push(role), role), options));
    await here({ id, role: "admin" });
    await until(() => seen.length > 2);
    const [caller, guest] = [way === "here" ? here : other, { id, role: "guest" }];
    await (way === "tag" ? caches[1].invalidateTag("roles") : caller.invalidate(guest));
    assert.equal(await caller(guest), "guest");
    const count = seen.length;
    await until(async () => (assert.equal(await caller(guest), "guest"), seen.length > count + 10));
    await caches[1].close();
    await sleep(50);
    assert.equal(await here(guest), "guest");
    await cache.close();
  }
});

test("a running refresh does not undo close", async () => {
  const cache = open("memory://");
  const mayEnd = Promise.withResolvers();
  let runsCount = 0;
  const inner = cache.cached("inner", () => 1, { refresh: OFTEN });
  const outer = cache.cached("outer", () => (++runsCount > 1 ? mayEnd.promise.then(() => inner()) : 0), {
    refresh: OFTEN,
  });
  await outer();
  await until(() => runsCount > 1);
  const closed = cache.close();
  mayEnd.resolve();
  await closed;
  await sleep(20);
  const { loads } = cache.stats();
  await sleep(50);
  assert.equal(cache.stats().loads, loads);
});

test("refreshes are limited, and continue after a loader has hung", async () => {
  const hang = Promise.withResolvers();
  const limited = open("memory://", { refreshesMax: 2 });
  const hasty = open("memory://", { refreshesMax: 1, leaseMs: 20, timeoutMs: 1 });
  const loaded = new Set();
  const load = (key) => (loaded.has(key) ? hang.promise : loaded.add(key).size);
  const register = (cache, key) => cache.cached("load", load, { refresh: OFTEN })(key);
  await Promise.all([register(hasty, 0), ...[1, 2, 3].map((key) => register(limited, key))]);
  await until(() => hasty.stats().loads >= 4 && limited.stats().loads >= 5);
  assert.equal(limited.stats().loads, 5);
  hang.resolve();
  await Promise.all([limited.close(), hasty.close()]);
});

test("close does not wait for later calls, and does not disturb them", async () => {
  const cache = open(node.url);
  const earlier = await startLoad(cache, 1);
  const closed = cache.close();
  const later = await startLoad(cache, 2);
  earlier.resolve("earlier");
  let isClosed = false;
  void closed.then(() => (isClosed = true));
  while (!isClosed) await cache.set(3, "written");
  later.resolve("later");
  await later.result;
  assert.deepEqual([...(await cache.getMany([1, 2])).values(), ...cache.warnings], ["earlier", "later"]);
});

test("refreshes, verifications and metrics do not keep a script running", async () => {
  const options = { urls: "memory://", name: "a", verify: 1, verifyDelayMs: 1e9, metrics: true };
  const body = `let count = 0; const f = cache.cached("f", () => ++count, { refresh: 1e9 }); await f(); console.log(await f())`;
  assert.equal(await run(process.execPath, scriptWith(options, body)), "1");
});

test("invalid periods and shares are named", async () => {
  const cache = open("memory://");
  for (const refresh of [{}, { every: 5 }, { everyMs: 0 }, { everyMs: Infinity }, { everyMs: "5" }]) {
    await assert.rejects(cache.getOrLoadRefreshed(1, refresh, never), /everyMs/);
  }
  for (const refresh of [0, Infinity, "5s", true])
    assert.throws(() => cache.cached("f", never, { refresh }), /refresh must/);
  assert.throws(() => cache.cached("f", never, { refresh: 5, softTtlMs: 1 }), /only one/);
  await assert.rejects(cache.getOrLoadRefreshed(1, OFTEN, never, { softTtlMs: 1 }), /unknown option softTtlMs/);
  for (const verify of [true, 5, NaN]) assert.throws(() => cache.twin({ verify }), /verify must/);
});

test("the warning of a mismatch names the function", async () => {
  const cache = open("memory://", VERIFIED);
  const cached = cache.cached("priceOf", () => crypto.randomUUID());
  await until(async () => (await cached()) && cache.warnings.length > 0);
  assert.match(cache.warnings.join(), /result of priceOf differs/);
});

test("verify reports the values that differ, with one warning, and no others", async () => {
  const cache = open("memory://", VERIFIED);
  let key = 0;
  async function verify(stored, loaded) {
    await cache.set(++key, stored);
    await request.run({ loaded }, () => cache.getOrLoad(key, () => request.getStore().loaded));
  }
  await fc.assert(fc.asyncProperty(anyValue, (value) => verify(value, value)));
  const special = [NaN, new Date(NaN), new Money(1), "long".repeat(1000)];
  await verify(new Set(special), new Set(special.toReversed()));
  const values = [undefined, null, 1, "1", 1n, [1], new Set([1]), { 1: 1 }, new Map([["1", 1]])];
  for (const it of [1, 2]) values.push(new Date(it), new Money(it), Buffer.of(it), Float32Array.of(it).buffer);
  for (const stored of values) for (const loaded of values) await verify(stored, loaded);
  const mismatches = values.length * (values.length - 1);
  await until(() => cache.stats().mismatches >= mismatches);
  await sleep(20);
  assert.partialDeepStrictEqual(cache.stats(), { verifications: key, mismatches, loads: 0 });
  assert.equal(cache.warnings.length, 1);
});

test("a value that has changed back and was stored again is no mismatch", async () => {
  for (const ttlMs of [1e6, Infinity]) {
    const cache = open("memory://", { ...VERIFIED, ttlMs });
    await cache.setMany(Object.entries({ restored: "old", forgotten: "old" }));
    const source = ["new", "old"];
    await cache.getOrLoad("restored", () => source.shift());
    await cache.set("restored", "old", { ttlMs: 2 * ttlMs });
    await cache.getOrLoad("forgotten", () => "new");
    await until(() => cache.stats().mismatches > 0);
    await sleep(20);
    assert.equal(cache.stats().mismatches, 1);
  }
});

test("failed verifications cause one warning, without the data in their errors", async () => {
  const cache = open("memory://", VERIFIED);
  for (const key of ["ada@example.com", "bo@example.com"]) {
    await cache.set(key, 1);
    assert.equal(await cache.getOrLoad(key, () => Promise.reject(new RangeError(`no row for ${key}`))), 1);
  }
  await cache.close();
  assert.match(cache.warnings.join(), /^[^,@]+RangeError$/);
});
