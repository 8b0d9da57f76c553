import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { after, describe, test } from "node:test";
import * as fc from "./support/properties.js";
import { Cache } from "scatterhoard";
import { NEAR, never, open } from "./support/caches.js";
import { Node, until } from "./support/servers.js";
import { Money, TYPES, anyValue, show } from "./support/values.js";

const node = await new Node(0).ready();
after(() => node.kill());

for (const url of [node.url, `${node.url}/1`, "memory://"]) {
  describe(url, () => {
    test("a cached function behaves like the plain one under any calls and invalidations", async () => {
      const action = fc.constantFrom("call", "call", "call", "invalidate", "tag", "clear");
      const steps = fc.array(fc.tuple(action, fc.nat(2)), { minLength: 10 });
      const argumentList = fc.array(anyValue, { maxLength: 2 }).filter((it) => !it.length || it.at(-1) !== undefined);
      const argumentLists = fc.array(argumentList, { minLength: 3, maxLength: 3 });
      const property = fc.asyncProperty(argumentLists, steps, async (lists, steps) => {
        const cache = open(url, NEAR);
        const versions = new Map();
        const plain = (...args) => ({ args, version: versions.get(show(args)) });
        const cached = cache.cached("plain", plain, { tags: ["all"] });
        for (const [version, [action, index]] of steps.entries()) {
          const args = lists[index];
          if (action !== "call") versions.set(show(args), version);
          if (action === "invalidate") await cached.invalidate(...args);
          if (action === "tag") await cache.invalidateTag("all");
          if (action === "clear") await cache.clear();
          for (let count = 0; count < 3; count++) assert.equal(show(await cached(...args)), show(plain(...args)));
        }
        assert.ok(cache.stats().loads <= steps.length);
      });
      await fc.assert(property, { numRuns: 10 });
    });

    test("an invalidation of a function removes each order of its arguments, and nothing else", async () => {
      const cache = open(url, { ...NEAR, types: TYPES });
      const shapes = [
        Object.fromEntries,
        (pairs) => new Map(pairs),
        (pairs) => new Set(pairs),
        (pairs) => [1, new Money({ __proto__: null, ...Object.fromEntries(pairs) })],
        (pairs) => ({ where: new Map([[Object.fromEntries(pairs), 1n]]), at: new Date(0) }),
      ];
      let version = 0;
      for (const [name, options] of Object.entries({ all: {}, selected: { key: (it) => it } })) {
        const cached = cache.cached(name, (it) => [show(it), version], options);
        for (const [shapeOf, length] of shapes.flatMap((it) => [2, 3, 4, 5, 200].map((length) => [it, length]))) {
          const pairs = Array.from({ length }, (_, it) => [`p${it}`, it]);
          const orders = [pairs, pairs.toReversed(), [...pairs.slice(1), pairs[0]]].map((it) => shapeOf(it));
          const other = shapeOf(pairs.with(0, ["p0", "other"]));
          const kept = await cached(other);
          for (const invalidated of orders) {
            version++;
            await cached.invalidate(invalidated);
            for (const it of [...orders, ...orders]) assert.deepEqual(await cached(it), [show(it), version]);
          }
          assert.deepEqual(await cached(other), kept);
          version++;
        }
      }
    });

    test("keys of any length stay apart in batches, loads and invalidations", async () => {
      const cache = open(url, NEAR);
      const keys = [1, 16_346, 16_347, 17_000].flatMap((length) => ["a", "b"].map((it) => it.padStart(length, "-")));
      const load = (missing) => new Map(missing.map((it) => [it, keys.indexOf(it)]));
      const batches = await Promise.all([load, never].map((loader) => cache.getOrLoadMany(keys, loader)));
      assert.deepEqual(batches, [load(keys), load(keys)]);
      for (const [index, key] of keys.entries()) {
        assert.deepEqual(await cache.getMany(keys), load(keys.slice(index)));
        assert.equal(await cache.delete(key), true);
      }
    });

    test("falsy results are cached, and counted", async () => {
      const cache = open(url);
      for (const [key, value] of [0, "", false, null, undefined].entries()) {
        assert.equal(await cache.getOrLoad(key, () => value), value);
        assert.equal(await cache.getOrLoad(key, never), value);
      }
      assert.partialDeepStrictEqual(cache.stats(), { misses: 5, loads: 5, clusterHits: 5 });
    });

    test("a batch loads only missing keys, and matches 17 with its text", async () => {
      const cache = open(url);
      await cache.set("ü", "stored");
      const values = await cache.getOrLoadMany(["17", "ü", "17", "none"], (missing) => {
        assert.deepEqual(missing, ["17", "none"]);
        return new Map([[17, "loaded"]]);
      });
      assert.deepEqual(Object.fromEntries(values), { 17: "loaded", ü: "stored" });
      assert.deepEqual(await cache.getOrLoadMany([17, "none"], never), new Map([[17, "loaded"]]));
    });

    test("many keys are written, read and deleted", async () => {
      const cache = open(url);
      const values = new Map(Array.from({ length: 1100 }, (_, key) => [key, key]));
      await cache.setMany(values);
      assert.deepEqual(await cache.getMany([-1, ...values.keys()]), values);
      assert.equal(await cache.deleteMany([-1, ...values.keys()]), values.size);
    });

    test("ttlMs ends values and the result undefined, and may be any duration", async () => {
      const cache = open(url, { ...NEAR, notFoundTtlMs: Infinity });
      for (const [key, value] of ["old", undefined].entries()) {
        await cache.set(key, value, { ttlMs: 30.5 });
        await until(async () => (await cache.getOrLoad(key, () => "new")) === "new");
      }
      for (const ttlMs of [Infinity, Number.MAX_VALUE, 1e14]) {
        await cache.set(1, ttlMs, { ttlMs });
        assert.equal(await cache.get(1), ttlMs);
      }
      await cache.set(1, "gone", { ttlMs: 0 });
      for (const value of ["a", "b"]) assert.equal(await cache.getOrLoad(1, () => value, { ttlMs: 0 }), value);
    });

    test("an unknown class is returned uncached with one warning, and set deletes the old value", async () => {
      const cache = open(url);
      await cache.set(1, "old");
      await assert.rejects(cache.set(1, new Money(1)), /TypeError.*Money/);
      const values = [1, 2, 3].map((it) => new Money(it));
      assert.deepEqual(await Promise.all(values.map((it) => cache.getOrLoad(1, () => it))), values);
      assert.equal(cache.warnings.length, 1);
    });

    test("a value of a type that the reader lacks or rejects is loaded again", async () => {
      const writer = open(url, { types: TYPES });
      for (const types of [{}, { money: { ...TYPES.money, decode: never } }]) {
        await writer.set(1, new Money(1));
        assert.deepEqual(await writer.get(1), new Money(1));
        assert.equal(await writer.twin({ ...NEAR, types }).getOrLoad(1, () => "new"), "new");
        assert.equal(await writer.get(1), "new");
      }
    });

    test("a set that is not awaited does not undo a later call", async () => {
      const cache = open(url);
      for (const remove of [() => cache.delete(1), () => cache.invalidateTag("t"), () => cache.set(1, undefined)]) {
        await Promise.all([cache.set(1, randomBytes(1 << 20), { tags: ["t"] }), remove()]);
        assert.equal((await cache.get(1))?.length, undefined);
      }
    });
  });
}

test("arguments that differ in type or order have their own results", async () => {
  const cached = open("memory://").cached("show", (...args) => show(args));
  const values = [
    1,
    "1",
    1n,
    0,
    -0,
    null,
    undefined,
    "1,1",
    [1],
    new Set([1]),
    { a: 1, b: 2 },
    { b: 2, a: 1 },
    new Date(1),
    "\ud800",
    "\ud801",
  ];
  for (const args of [[], [1, 1], ...values.map((it) => [it, 0])]) assert.equal(await cached(...args), show(args));
});

test("undefined at the end of the arguments is the same as no argument", async () => {
  const cache = open("memory://");
  for (const [name, options] of Object.entries({ all: {}, selected: { key: (...args) => args } })) {
    const count = cache.cached(name, (...args) => args.length, options);
    for (const first of [1, { id: 1 }]) {
      assert.equal(await count(first, undefined, undefined), 1);
      assert.equal(await count.invalidate(first), true);
      assert.equal(await count(first), 1);
      assert.equal(await count.invalidate(first, undefined), true);
    }
  }
});

test("a batch that returns a key in another spelling warns, and does not cache its absence", async () => {
  const cache = open("memory://");
  await cache.getOrLoadMany([1, 2], () => new Map([[1, 1]]));
  await cache.getOrLoadMany([3], () => new Map().set(3, 3).set(4, 4));
  assert.deepEqual(cache.warnings, []);
  const load = () => cache.getOrLoadMany(["Ada", "bob"], () => new Map().set("ada", 1).set("bob", 2));
  for (const found of await Promise.all([load(), load()])) assert.deepEqual([...found], [["bob", 2]]);
  assert.equal(await cache.get("bob"), 2);
  assert.match(cache.warnings.join(), /not requested/);
  assert.equal(await cache.getOrLoad("Ada", () => "found"), "found");
  assert.equal(await cache.getOrLoad(2, never), undefined);
});

test("a new warning is reported after any number of others", async () => {
  const cache = open("memory://");
  for (let id = 0; id < 300; id++) {
    const value = Object.create({ constructor: { name: `Class${id}` } });
    for (const key of [1, 2]) await cache.getOrLoad(key, () => value);
  }
  assert.equal(cache.warnings.length, 300);
});

test("a change of an argument after the call does not reach the function", async () => {
  const query = { page: 1 };
  const result = open("memory://").cached("page", ({ page }) => page)(query);
  query.page = 2;
  assert.equal(await result, 1);
});

test("a method needs a key, and its object for an invalidation", async () => {
  const cache = open("memory://");
  function tenant() {
    return [this.id];
  }
  const shop = { id: 1, unkeyed: cache.cached("a", tenant), keyed: cache.cached("b", tenant, { key: tenant }) };
  await assert.rejects(shop.unkeyed(), TypeError);
  assert.deepEqual([await shop.keyed(), await shop.keyed.call({ id: 2 })], [[1], [2]]);
  await assert.rejects(shop.keyed.invalidate(), TypeError);
  assert.equal(await shop.keyed.invalidate.call(shop), true);
});

test("a key that is too long is loaded each time", async () => {
  const cache = open(node.url);
  for (const value of [1, 2]) assert.equal(await cache.getOrLoad("k".repeat(1 << 19), () => value), value);
  assert.match(cache.warnings.join(), /not cached/);
});

test("invalid arguments and settings are named", async () => {
  const cache = open("memory://");
  for (const key of [undefined, null, {}, 1.5, 2 ** 53, "\ud800", [undefined]])
    await assert.rejects(cache.get(key), /a key/);
  await assert.rejects(cache.deleteMany("ab"), /list of keys/);
  await assert.rejects(cache.set(1, 1, 5000), /must be an object/);
  await assert.rejects(cache.set(1, 1, { ttl: 5 }), /unknown option ttl/);
  await assert.rejects(cache.set(1, 1, { ttlMs: NaN }), RangeError);
  await assert.rejects(cache.set(1, 1, { tags: "users" }), /array/);
  await assert.rejects(
    cache.getOrLoadMany([1], () => [{ id: 1 }]),
    /must return a Map/,
  );
  await assert.rejects(cache.cached("f", never)(new Money(1)), /option `key`/);
  await assert.rejects(cache.cached("f", never, { key: () => {} })(), /returned undefined/);
  assert.throws(() => cache.cached(never), /needs a name/);
  assert.throws(() => open("memory://", { name: "a:b" }), /name/);
  assert.throws(() => open(undefined), /`urls`/);
  assert.throws(() => open([node.url, `${node.url}/1`]), /same database/);
  assert.throws(() => open(`${node.url}?ssl_ca_certs=a`), /rediss/);
});

test("a logger that rejects causes no unhandled rejection", async () => {
  const cache = new Cache({ urls: "memory://", name: "logger", onWarning: () => Promise.reject(new Error("down")) });
  const warned = once(process, "warning");
  await cache.getOrLoad(1, () => new Money(1));
  await warned;
});

test("writes that are not awaited queue up to a limit", async () => {
  const cache = open("memory://", { pendingWriteBytesMax: 25_000 });
  for (const keyOf of [() => 0, (index) => index]) {
    const results = await Promise.allSettled([0, 1, 2, 3, 4].map((it) => cache.set(keyOf(it), randomBytes(10_000))));
    assert.equal(results.map((it) => it.reason?.name ?? "stored").join(), "stored,stored,stored,NotDone,NotDone");
  }
});

test("with sortKeys, only the order of properties, maps and sets does not count", async () => {
  const cache = open("memory://");
  const cached = cache.cached("f", () => cache.stats().loads, { sortKeys: true });
  const shapesOf = (pairs) => [Object.fromEntries(pairs), new Map(pairs), new Set(pairs), pairs];
  const results = [];
  for (const where of [Object.entries({ a: 1, b: 2 }), Object.entries({ b: 2, a: 1 })].flatMap(shapesOf)) {
    results.push(await cached({ where }));
  }
  assert.deepEqual(results, [1, 2, 3, 4, 1, 2, 3, 5]);
  assert.equal(await cached.invalidate({ where: { b: 2, a: 1 } }), true);
});

test("with nullIsNotFound, null has the lifetime of a missing value, and stays null", async () => {
  for (const nullIsNotFound of [false, true]) {
    const cache = open(node.url, { nullIsNotFound, ttlMs: Infinity, notFoundTtlMs: 3_600_000 });
    for (const [key, value] of [null, [null], 0].entries()) {
      for (const loader of [() => value, never]) assert.deepEqual(await cache.getOrLoad(key, loader), value);
      const isFound = value !== null || !nullIsNotFound;
      assert.equal((await node.ask("TTL", `${cache.name}:${key}`)) === -1, isFound);
      assert.equal(await cache.exists(key), isFound);
    }
  }
});
