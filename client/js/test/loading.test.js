import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { getEventListeners } from "node:events";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { never, open, run, scriptWith, startLoad } from "./support/caches.js";
import { Node, until } from "./support/servers.js";

const node = await new Node(0).ready();
after(() => node.kill());

const TAGGED = { tags: ["tag"] };
const INVALIDATIONS = [(it) => it.delete(1), (it) => it.invalidateTag("tag"), (it) => it.clear()];

/** Stores a value under the key 1, and waits for its soft deadline. */
async function setStale(cache) {
  await cache.set(1, "old", { softTtlMs: 1 });
  await sleep(20);
}

for (const url of [node.url, "memory://"]) {
  describe(url, () => {
    test("concurrent callers share one load, and each gets its own copy", async () => {
      const cache = open(url);
      const load = await startLoad(cache, 1);
      const others = [cache, cache, cache.twin()].map((it) => it.getOrLoad(1, never));
      load.resolve([1]);
      assert.deepEqual([...new Set(await Promise.all([load.result, ...others]))], [[1], [1], [1], [1]]);
    });

    test("an error of a loader reaches its followers unchanged, and is not cached", async () => {
      const cache = open(url);
      const error = new Error("the source failed");
      const results = Promise.allSettled([cache.getOrLoad(1, () => Promise.reject(error)), cache.getOrLoad(1, never)]);
      for (const { reason } of await results) assert.equal(reason, error);
      assert.equal(await cache.getOrLoad(1, () => "new"), "new");
    });

    test("after an abort, a follower loads in its own context", async () => {
      const cache = open(url);
      const request = new AsyncLocalStorage();
      const controller = new AbortController();
      const load = await request.run("first", () => startLoad(cache, 1, { signal: controller.signal }));
      controller.signal.onabort = () => load.reject(new Error("the query was stopped"));
      const follower = request.run("second", () => cache.getOrLoad(1, () => request.getStore()));
      controller.abort("gone");
      await assert.rejects(load.result, (reason) => reason === "gone");
      assert.equal(await follower, "second");
    });

    test("a loader that passes on its signal fills the cache after its caller has left, and close waits", async () => {
      for (const isReload of [false, true]) {
        const cache = open(url);
        if (isReload) await setStale(cache);
        const controller = new AbortController();
        const load = await startLoad(cache, 1, { signal: controller.signal });
        controller.abort();
        await assert.rejects(load.result, { name: "AbortError" });
        load.resolve(sleep(20, "slow", { signal: load.signal }));
        await cache.close();
        assert.equal(await cache.get(1), "slow");
      }
    });

    test("a failed batch rejects only the callers that have asked for all its keys", async () => {
      const cache = open(url);
      const batch = cache.getOrLoadMany([1, "bad"], () => Promise.reject(new Error("bad id")));
      const same = cache.getOrLoadMany(["bad", 1], never);
      const single = cache.getOrLoad(1, () => "good");
      await Promise.all([batch, same].map((it) => assert.rejects(it, /bad id/)));
      assert.equal(await single, "good");
    });

    test("loaders that need each other or their own key do not deadlock", async () => {
      const cache = open(url);
      const nested = (outer, inner) => cache.getOrLoad(outer, () => cache.getOrLoad(inner, () => "x"));
      assert.deepEqual(await Promise.all([nested(1, 2), nested(2, 1), nested(3, 3)]), ["x", "x", "x"]);
      const endless = () => cache.getOrLoad(4, endless);
      await assert.rejects(endless(), /its own key/);
    });

    test("the next caller takes over from a loader that hangs", async () => {
      const cache = open(url, { leaseMs: 100 });
      const load = await startLoad(cache, 1);
      assert.equal(await cache.getOrLoad(1, () => "new"), "new");
      load.resolve("old");
      await load.result;
    });

    test("a load that outlasts its lease is stored, unless it was invalidated", async () => {
      async function loadLate(leaseMs, meanwhile) {
        const cache = open(url, { leaseMs });
        const load = await startLoad(cache, 1, TAGGED);
        await sleep(leaseMs + 20);
        assert.equal(await cache.get(1), undefined);
        await meanwhile?.(cache);
        load.resolve("late");
        await load.result;
        return cache.get(1);
      }
      // On a slow machine, the marker needs a longer lease to arrive in time.
      let leaseMs = 50;
      await until(async () => (await loadLate((leaseMs *= 2))) === "late");
      for (const invalidate of INVALIDATIONS) assert.equal(await loadLate(leaseMs, invalidate), undefined);
    });

    test("a failed reload returns the old value, and a later one replaces it", async () => {
      const cache = open(url);
      await setStale(cache);
      assert.equal(await cache.getOrLoad(1, () => Promise.reject(new Error("down"))), "old");
      assert.match(cache.warnings[0], /reload failed.*down/);
      await until(async () => (await cache.getOrLoad(1, () => "new")) === "new");
    });

    test("a reload in the background has the context of its caller, and may outlast its lease", async () => {
      const cache = open(url, { backgroundReload: true, leaseMs: 50 });
      const request = new AsyncLocalStorage();
      await setStale(cache);
      const read = () => request.run("new", () => cache.getOrLoad(1, () => sleep(100, request.getStore())));
      assert.equal(await read(), "old");
      await until(async () => (await read()) === "new");
    });
  });
}

test("a load before an invalidation reaches neither the cache nor a later caller", async () => {
  for (const invalidate of INVALIDATIONS) {
    const cache = open("memory://");
    const load = await startLoad(cache, 1, TAGGED);
    await invalidate(cache.twin());
    const later = cache.getOrLoad(1, () => "new");
    load.resolve("old");
    assert.deepEqual([await load.result, await later, await cache.get(1)], ["old", "new", "new"]);
  }
});

test("four processes load a key once, and exit without close", async () => {
  const body = "console.log(await cache.getOrLoad(1, () => new Promise((end) => setTimeout(end, 300, process.pid))))";
  const script = scriptWith({ urls: node.url, name: "processes", nearBytes: 1 << 20 }, body);
  const outputs = await Promise.all([1, 2, 3, 4].map(() => run(process.execPath, script)));
  assert.match(outputs[0], /\d/);
  assert.equal(new Set(outputs).size, 1);
});

test("the marker of a slow load is renewed", async () => {
  const cache = open(node.url);
  let leaseMs = 100;
  await until(async () => {
    leaseMs *= 2;
    const expiry = () => node.ask("PEXPIRETIME", `${cache.name}:${leaseMs}`);
    const load = await startLoad(cache.twin({ leaseMs }), leaseMs);
    await sleep(leaseMs + 50);
    const first = await expiry();
    if (first > 0) await until(async () => (await expiry()) !== first);
    const isRenewed = (await expiry()) > first;
    load.resolve("late");
    await load.result;
    return isRenewed && (await cache.get(leaseMs)) === "late";
  });
});

test("calls that share a signal use one listener, and leave nothing on it", async () => {
  const cache = open("memory://");
  const controller = new AbortController();
  const { signal } = controller;
  const sizeOfSignal = () => inspect(Object.getOwnPropertyDescriptors(signal), { depth: 2 }).length;
  await cache.getOrLoad(0, () => 0, { signal });
  await sleep(0);
  const sizeBefore = sizeOfSignal();
  for (let count = 0; count < 20; count++) await cache.getOrLoad(0, never, { signal });
  await sleep(0);
  assert.equal(sizeOfSignal(), sizeBefore);

  const loads = await Promise.all([1, 2, 3].map((key) => startLoad(cache, key, { signal })));
  loads[0].resolve();
  await loads.shift().result;
  assert.equal(getEventListeners(signal, "abort").length, 1);
  controller.abort();
  await Promise.all(loads.map((load) => assert.rejects(load.result, { name: "AbortError" })));
  for (const load of loads) load.resolve();
});

test("the error of a load before an invalidation does not reach a later caller", async () => {
  for (const invalidate of [...INVALIDATIONS, ...INVALIDATIONS.map((invalidate) => (it) => invalidate(it.twin()))]) {
    const cache = open("memory://");
    const load = await startLoad(cache, 1, TAGGED);
    await invalidate(cache);
    const later = cache.getOrLoad(1, () => "created");
    load.reject(new Error("no such row"));
    const [value] = await Promise.all([later, assert.rejects(load.result)]);
    assert.equal(value, "created");
  }
});

test("an abort under another name reaches no other caller", async () => {
  class APIUserAbortError extends Error {}
  const aborted = AbortSignal.abort().reason;
  for (const error of [
    Object.assign(new Error(), { name: "CanceledError" }),
    new APIUserAbortError(),
    new Error("1 CANCELLED: on client"),
    new Error("no user", { cause: new Error("no reply", { cause: new DOMException("", "TimeoutError") }) }),
    new AggregateError([new Error(), aborted]),
    "the client has left",
  ]) {
    const cache = open("memory://");
    const first = cache.getOrLoad(1, () => Promise.reject(error));
    const [value] = await Promise.all([cache.getOrLoad(1, () => "own"), assert.rejects(first, (it) => it === error)]);
    assert.equal(value, "own");
  }
});

test("callers that arrive during a failing load share the next one", async () => {
  const cache = open("memory://");
  const error = new Error("the source failed");
  error.cause = error;
  const load = await startLoad(cache, 1);
  const later = [1, 2, 3].map(() => cache.getOrLoad(1, () => Promise.reject(error)));
  load.reject(error);
  await Promise.all([load.result, ...later].map((it) => assert.rejects(it, error)));
  assert.equal(cache.stats().loads, 2);
});

test("a loader that hangs is aborted, but only without a caller", async () => {
  const cache = open("memory://", { leaseMs: 10, timeoutMs: 1 });
  const [staying, leaving] = [new AbortController(), new AbortController()];
  const awaited = await startLoad(cache, 1, { signal: staying.signal });
  const left = await startLoad(cache, 2, { signal: leaving.signal });
  for (const [load, controller] of [
    [left, leaving],
    [awaited, staying],
  ]) {
    assert.equal(load.signal.aborted, false);
    controller.abort("gone");
    await assert.rejects(load.result);
    await until(() => load.signal.reason === "gone");
    load.resolve();
  }
  assert.match(cache.warnings.join(), /aborted.*leaseMs/);
});

test("reloads in the background resume after all of them have hung", async () => {
  const cache = open("memory://", { backgroundReload: true, leaseMs: 50, timeoutMs: 1 });
  const keys = [...new Array(17).keys()];
  await cache.setMany(
    keys.map((key) => [key, "old"]),
    { softTtlMs: 1 },
  );
  await sleep(20);
  const hang = Promise.withResolvers();
  await Promise.all(keys.slice(1).map((key) => cache.getOrLoad(key, () => hang.promise)));
  await until(async () => (await cache.getOrLoad(0, () => "new")) === "new");
  hang.resolve();
});

test("a cycle of loads is found across caches, and after an invalidation has detached its flights", async () => {
  const first = open("memory://");
  const caches = [first, first.twin(), open("memory://")];
  const gate = Promise.withResolvers();
  const loads = caches.map((cache, key) => {
    const next = (key + 1) % caches.length;
    return cache.getOrLoad(key, async () => {
      if (key === 2) await gate.promise;
      return caches[next === 2 ? 2 : 0].getOrLoad(next, () => "x");
    });
  });
  await sleep(20);
  await caches[2].invalidateTag("other");
  gate.resolve();
  assert.deepEqual(await Promise.all(loads), ["x", "x", "x"]);
});

test("a loader with the last permit does not wait for a load that needs one", async () => {
  const cache = open("memory://", { degradedLoadsMax: 1 });
  // These keys bypass the cluster, as in an outage.
  const [outer, inner] = ["a", "b"].map((it) => it.repeat(1 << 19));
  const nested = cache.getOrLoad(outer, () => sleep(1).then(() => cache.getOrLoad(inner, () => "nested")));
  assert.deepEqual(await Promise.all([nested, cache.getOrLoad(inner, () => "queued")]), ["nested", "queued"]);
});

test("callers that leave one after the other cause no stampede", async () => {
  const cache = open("memory://");
  const leaving = [1, 2, 3].map(() => {
    const controller = new AbortController();
    const { signal } = controller;
    return assert.rejects(cache.getOrLoad(1, () => (controller.abort(), signal.throwIfAborted()), { signal }));
  });
  await Promise.all([...leaving, ...[1, 2, 3].map(() => cache.getOrLoad(1, () => sleep(5)))]);
  assert.equal(cache.stats().loads, 4);
});

test("loaders that hold a pool share a second load, if other code has started one that needs the pool", async () => {
  const starters = [
    (cache, rates) => rates(),
    (cache, rates) => cache.cached("page", () => rates())(),
    (cache, rates, query) => cache.twin().getOrLoad("rates()", query),
  ];
  const runs = starters.map(async (start) => {
    const cache = open("memory://");
    const [transaction, pool] = [new AsyncLocalStorage(), Promise.withResolvers()];
    let count = 0;
    const query = () => (count++, transaction.getStore() ? sleep(1100, 2) : pool.promise);
    const rates = cache.cached("rates", query);
    const price = cache.cached("price", () => transaction.run(true, rates));
    const blocked = start(cache, rates, query);
    await until(() => count === 1);
    assert.deepEqual(await Promise.all([1, 2, 3].map((id) => price(id))), [2, 2, 2]);
    pool.resolve(3);
    assert.deepEqual([await blocked, await rates(), count], [3, 3, 2]);
  });
  await Promise.all(runs);
});

test("nestedWaitMs ends the wait of a nested call for any load, but not that of other calls", async () => {
  const cache = open(node.url, { nestedWaitMs: 1 });
  await node.ask("HOARD.GET", `${cache.name}:1`, "LEASE", 600_000);
  const plain = cache.getOrLoad(1, never);
  for (const it of [cache, cache.twin()]) {
    assert.equal(await open("memory://").getOrLoad(2, () => it.getOrLoad(1, () => "own")), "own");
  }
  await cache.twin().set(1, "shared");
  assert.equal(await plain, "shared");
});
