import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { createCache } from "cache-manager";
import { Keyv as Keyv5 } from "keyv";
import { Keyv as Keyv6 } from "keyv6";
import { KeyvScatterhoard, Unavailable } from "scatterhoard";
import { never } from "./support/caches.js";
import { Node, PATIENCE_MS, Relay, until } from "./support/servers.js";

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
  });
}

test("two instances of cache-manager share values", async () => {
  const [first, second] = [1, 2].map(() => createCache({ stores: [new Keyv5({ store: storeOf("manager") })] }));
  await first.wrap("key", () => ({ id: 1 }));
  assert.deepEqual(await second.wrap("key", never), { id: 1 });
  await second.del("key");
  assert.equal(await first.get("key"), undefined);
});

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
