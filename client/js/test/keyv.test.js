import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { createCache } from "cache-manager";
import { createCache as createCache7 } from "cache-manager7";
import { Keyv as Keyv6 } from "keyv";
import { Keyv as Keyv5 } from "keyv5";
import { KeyvScatterhoard, Unavailable } from "scatterhoard";
import { Link } from "../dist/esm/connection/link.js";
import { never } from "./support/caches.js";
import { Node, PATIENCE_MS, PORT, Relay, until } from "./support/servers.js";

const node = await new Node(0).ready();
const relay = new Relay(5, node);
after(() => node.kill());

const storeOf = (name, options) => new KeyvScatterhoard({ urls: node.url, name, timeoutMs: PATIENCE_MS, ...options });

for (const [name, Keyv] of Object.entries({ Keyv5, Keyv6 })) {
  const open = (namespace) => new Keyv({ store: storeOf(name), namespace });

  describe(name, () => {
    test("clear removes only its namespace", async () => {
      const all = [undefined, "a", "a:b"].map(open);
      for (const keyv of all) await keyv.set("key", 1);
      await all[1].clear();
      assert.deepEqual(await Promise.all(all.map((it) => it.get("key"))), [1, undefined, 1]);
    });

    test("a second Keyv cannot give a store another namespace", async () => {
      const store = storeOf(name).on("error", never);
      const first = new Keyv({ store, namespace: "first" });
      first.namespace = "a";
      await new Keyv({ store, namespace: "a" }).set("shared", 1);
      assert.throws(() => new Keyv({ store, namespace: "b" }), /its own store/);
      assert.equal(await first.get("shared"), 1);
      const unnamed = new Keyv({ store: storeOf(name) });
      assert.throws(() => new Keyv({ store: unnamed.store, namespace: "b" }), /its own store/);
    });

    test("the cluster gets the time to live in hours that Keyv was given", async () => {
      const keyv = open("ttl");
      await keyv.set("a", 1, 3_600_000);
      await keyv.setMany([
        { key: "b", value: 1, ttl: 7_200_000 },
        { key: "c", value: 1 },
      ]);
      const names = (await node.ask("KEYS", `${name}:ttl:*`)).map(String).sort();
      const [a, b, c] = await Promise.all(names.map((it) => node.ask("TTL", it)));
      assert.deepEqual([Math.round(a / 3600), Math.round(b / 3600), c], [1, 2, -1]);
    });

    test("calls with many keys have the results of this release", async () => {
      const keyv = open("many");
      assert.deepEqual(await keyv.setMany([{ key: "a", value: 0 }]), [true]);
      assert.deepEqual(await keyv.getMany(["b", "a", "a"]), [undefined, 0, 0]);
      assert.deepEqual(await keyv.hasMany(["b", "a"]), [false, true]);
      assert.deepEqual(await keyv.deleteMany(["b", "a"]), Keyv === Keyv5 ? true : [false, true]);
    });

    for (const [release, create] of Object.entries({ 7: createCache7, 8: createCache })) {
      test(`two instances of cache-manager ${release} share values`, async () => {
        const [first, second] = [1, 2].map(() => create({ stores: [open(`manager${release}`)] }));
        await first.wrap("key", () => ({ id: 1 }));
        assert.deepEqual(await second.wrap("key", never), { id: 1 });
        await second.del("key");
        assert.equal(await first.get("key"), undefined);
      });
    }

    test("cache-manager 8 deletes a key for a time to live of 0, and keeps it for null", async () => {
      const cache = createCache({ stores: [open("forever")], ttl: 3_600_000 });
      await cache.set("key", 1, null);
      const [key] = await node.ask("KEYS", `${name}:forever:*`);
      assert.equal(await node.ask("TTL", key), -1);
      await cache.set("key", 2, 0);
      assert.equal(await node.ask("EXISTS", key), 0);
    });

    test("an error of the store is hidden by cache-manager and Keyv 5, but not by Keyv 6", async () => {
      const keyv = new Keyv({ store: storeOf(name, { urls: `redis://127.0.0.1:${PORT}`, onWarning() {} }) });
      if (Keyv === Keyv5) assert.equal(await keyv.get("key"), undefined);
      else await assert.rejects(keyv.get("key"), /is a cluster port/);
      assert.equal(await createCache({ stores: [keyv] }).wrap("key", () => 1), 1);
    });
  });
}

test("a value that could not be replaced is removed after the outage", async () => {
  const direct = storeOf("outage");
  await direct.set("key", "old");
  relay.cut();
  await assert.rejects(
    storeOf("outage", { urls: relay.url, timeoutMs: 150, onWarning() {} }).set("key", "new"),
    Unavailable,
  );
  relay.heal();
  await until(async () => !(await direct.has("key")));
});

test("a time to live may be numeric text, and any other fails the write", async () => {
  const warnings = [];
  const keyv = new Keyv5({ store: storeOf("text", { onWarning: (it) => warnings.push(it) }) });
  async function secondsOf(ttl) {
    await keyv.set("key", 1, ttl);
    return node.ask("TTL", (await node.ask("KEYS", "text:*"))[0]);
  }
  for (const ttl of ["3600000", " 3.6e6\n", 3_600_000n]) assert.equal(Math.round((await secondsOf(ttl)) / 3600), 1);
  assert.deepEqual([await secondsOf("0"), await secondsOf(null), warnings], [-1, -1, []]);
  for (const ttl of ["1h", "", { ttl: 5 }, NaN]) {
    await keyv.set("key", "old");
    assert.deepEqual([await keyv.set("key", "new", ttl), await keyv.get("key")], [false, undefined]);
    assert.match(warnings.pop(), /not a number of milliseconds/);
  }
});

test("a wrong port or password causes one warning", async () => {
  for (const urls of [`redis://127.0.0.1:${PORT}`, node.url.replace("//", "//nobody:secret@")]) {
    const warnings = [];
    const store = storeOf("wrong", { urls, onWarning: (it) => warnings.push(it) });
    assert.equal(await createCache({ stores: [new Keyv5({ store })] }).wrap("key", () => 1), 1);
    assert.equal(warnings.length, 1);
    assert.match(warnings[0], /nothing is cached(?!.*secret)/);
  }
});

/** Returns a store, and a function that returns the timeouts after which a call has failed. Each attempt takes one. */
async function storeWithSlowAttempts(t) {
  // Its own connection: the stores of other tests may still retry a deletion.
  const name = crypto.randomUUID();
  const store = storeOf(name, { urls: `${relay.url}?client_name=${name}`, onWarning() {} });
  await store.get("key");
  const { uptime } = process;
  const { exchange } = Link.prototype;
  let count = 0;
  t.mock.method(process, "uptime", () => uptime() + (count * PATIENCE_MS) / 1000);
  t.mock.method(Link.prototype, "exchange", function (request) {
    return exchange.call(this, request).finally(() => String(request.commands).includes(name) && count++);
  });
  t.after(() => (relay.heal(), store.disconnect()));
  async function timeoutsOf(call) {
    const before = count;
    await assert.rejects(call(), Unavailable);
    return count - before;
  }
  return { store, timeoutsOf };
}

test("a call waits five timeouts for a failover, and later calls one until the cluster is back", async (t) => {
  const { store, timeoutsOf } = await storeWithSlowAttempts(t);
  const read = () => store.get("key");
  for (const call of [read, () => store.delete("other")]) {
    relay.isolate();
    assert.equal(await timeoutsOf(call), 5);
    if (call === read) assert.equal(await timeoutsOf(read), 1);
    relay.heal();
    await read();
  }
});

test("a call waits one timeout if no node accepts a connection", async (t) => {
  const { store, timeoutsOf } = await storeWithSlowAttempts(t);
  await store.disconnect();
  relay.cut();
  assert.equal(await timeoutsOf(() => store.get("key")), 1);
});
