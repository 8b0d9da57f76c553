// Cached functions that could get the result of another function or call.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { NEAR, open } from "./support/caches.js";
import { Node, until } from "./support/servers.js";

const node = await new Node(0).ready();
after(() => node.kill());

const closureOf = (result) => () => result;

function inDevelopment(t) {
  const { env } = process;
  process.env = { ...env, NODE_ENV: "development" };
  t.after(() => (process.env = env));
}

test("a second function with the same name is an error, even if only its closure differs", async () => {
  const cache = open("memory://");
  const original = closureOf("acme");
  for (let count = 0; count < 5000; count++) cache.cached(`other ${count}`, original);
  const [first] = [1, 2].map(() => cache.cached("invoices", original));
  assert.throws(() => cache.cached("invoices", closureOf("globex")), /TypeError.*another function named invoices/);
  assert.equal(await first(), "acme");
});

test("in development, a new function replaces the old one, and neither gets the results of the other", async (t) => {
  inDevelopment(t);
  for (const options of [{}, { refresh: 1e9 }]) {
    const cache = open(node.url, NEAR);
    const other = cache.cached("f2", () => cache.stats().loads);
    const kept = await other();
    const old = cache.cached("f", closureOf("old"), options);
    await until(async () => (await old(1)) && cache.stats().nearHits > 0);
    const current = cache.cached("f", closureOf("new"), options);
    const { loads } = cache.stats();
    for (const [result, cached] of Object.entries({ new: current, old })) {
      for (const id of [1, 2, 1, 2]) assert.equal(await cached(id), result);
    }
    assert.equal(cache.stats().loads, loads + 4);
    assert.equal(await current.invalidate(1), true);
    const mixed = [old, current, old, current];
    for (const id of [1, 2, 1]) assert.equal(String(await Promise.all(mixed.map((it) => it(id)))), "old,new,old,new");
    assert.equal(await other(), kept);
  }
});

test("in development, running calls and refreshes of a replaced function store nothing", async (t) => {
  inDevelopment(t);
  const cache = open(node.url, NEAR);
  const tenants = Array.from({ length: 20 }, (_, it) => it);
  const results = [];
  let current;
  for (const tenant of tenants) {
    current = cache.cached("f", () => node.ask("PING").then(() => tenant), { refresh: { everyMs: 1, idleMs: 1e9 } });
    results.push(current());
    if (tenant % 3 === 0) await results.at(-1);
    if (tenant % 3 === 1) await node.ask("PING");
  }
  assert.deepEqual(await Promise.all(results), tenants);
  const { loads } = cache.stats();
  await until(() => cache.stats().loads > loads + 3);
  assert.equal(await current(), 19);
  await cache.close();
});

test("a user without the permission for tags invalidates four properties, and is told of more", async () => {
  const rules = "on >secret ~few:* +select +hoard.probe +hoard.get +hoard.fill +hoard.release +del";
  await node.ask("ACL", "SETUSER", "few", ...rules.split(" "));
  const cached = open(node.url.replace("//", "//few:secret@"), { name: "few" }).cached("f", () => 1);
  await cached({ a: 1, b: 2, c: 3, d: 4 });
  assert.equal(await cached.invalidate({ c: 3, a: 1, d: 4, b: 2 }), true);
  await assert.rejects(cached.invalidate({ a: 1, b: 2, c: 3, d: 4, e: 5 }), { name: "PermissionDenied" });
});

test("surplus arguments are an error, unless `key` omits them", async () => {
  const cache = open("memory://");
  const [plain, selected] = [{}, { key: (id) => id }].map((it, index) => cache.cached(`${index}`, (id) => id, it));
  for (const pass of [(f) => [17].map(f), (f) => Array.from([17], f)]) {
    for (const it of [plain, plain.invalidate]) await assert.rejects(pass(it)[0], /TypeError.*surplus/);
    assert.equal(await pass(selected)[0], 17);
  }
  assert.equal(await plain(17, undefined), 17);
});

test("`map` does not escape the invalidation of a function with optional parameters", async () => {
  let name;
  function usesArguments() {
    return arguments.length && name;
  }
  const originals = [(id, page = 1) => page >= 0 && name, (...ids) => ids && name, usesArguments, () => name];
  for (const original of [...originals, usesArguments.bind(null)]) {
    const cache = open("memory://");
    const nameOf = cache.cached("nameOf", original);
    for (const invalidate of [() => nameOf.invalidate(17), () => [17].map(nameOf.invalidate)[0]]) {
      name = crypto.randomUUID();
      await invalidate();
      assert.deepEqual(await Promise.all([nameOf(17), ...[17].map(nameOf)]), [name, name]);
    }
    assert.match(cache.warnings.join(), /not cached/);
    await nameOf(undefined, 10, []);
    assert.equal(await nameOf.invalidate(undefined, 10, []), true);
  }
});
