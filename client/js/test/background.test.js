// Refreshes and verifications. tests/scenarios has the rules that all languages share.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { never, open, run, scriptWith } from "./support/caches.js";
import * as fc from "./support/properties.js";
import { until } from "./support/servers.js";
import { Money, TYPES, anyValue } from "./support/values.js";

const OFTEN = { everyMs: 5, idleMs: Infinity };
const VERIFIED = { verify: 1, verifyDelayMs: 1, verifyConcurrency: Infinity, types: TYPES };
const request = new AsyncLocalStorage();

test("a refresh has neither the context nor the signal of its first call, and ends with close", async () => {
  const cache = open("memory://");
  const controller = new AbortController();
  const load = () => request.getStore() ?? "outside";
  const first = request.run("inside", () => cache.getOrLoadRefreshed(1, OFTEN, load, { signal: controller.signal }));
  assert.equal(await first, "inside");
  controller.abort();
  await until(async () => (await cache.get(1)) === "outside");
  await cache.close();
  const { loads } = cache.stats();
  await sleep(50);
  assert.equal(cache.stats().loads, loads);
});

test("a later call stores its value with the period of the first", async () => {
  const cache = open("memory://");
  await cache.getOrLoadRefreshed(1, { everyMs: 1e9 }, () => "first");
  // After the first check.
  await sleep(20);
  await cache.delete(1);
  await cache.getOrLoadRefreshed(1, OFTEN, () => "second");
  await sleep(20);
  assert.equal(await cache.getOrLoad(1, () => "too early"), "second");
});

test("refreshes are limited, and continue after a loader has hung", async () => {
  const hang = Promise.withResolvers();
  const limited = open("memory://", { refreshesMax: 2 });
  const hasty = open("memory://", { refreshesMax: 1, leaseMs: 20, timeoutMs: 1 });
  const load = () => request.getStore() ?? hang.promise;
  const register = (cache, key) => request.run("first", () => cache.getOrLoadRefreshed(key, OFTEN, load));
  await Promise.all([register(hasty, 1), ...[1, 2, 3].map((key) => register(limited, key))]);
  await until(() => hasty.stats().loads >= 4 && limited.stats().loads >= 5);
  assert.equal(limited.stats().loads, 5);
  hang.resolve();
  await Promise.all([limited.close(), hasty.close()]);
});

test("refreshes, verifications and metrics do not keep a script running", async () => {
  const options = { urls: "memory://", name: "a", verify: 1, verifyDelayMs: 1e9, metrics: true };
  const body = `await cache.getOrLoadRefreshed(1, { everyMs: 1e9 }, () => 1); console.log(await cache.getOrLoad(1, () => 2))`;
  assert.equal(await run(process.execPath, scriptWith(options, body)), "1");
});

test("invalid periods and shares are named", async () => {
  const cache = open("memory://");
  for (const refresh of [5000, {}, { every: 5 }, { everyMs: 0 }, { everyMs: Infinity }, { everyMs: "5" }]) {
    await assert.rejects(cache.getOrLoadRefreshed(1, refresh, never), /everyMs/);
  }
  await assert.rejects(cache.getOrLoadRefreshed(1, OFTEN, never, { softTtlMs: 1 }), /unknown option softTtlMs/);
  for (const verify of [true, 5, NaN]) assert.throws(() => cache.twin({ verify }), /verify must/);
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
