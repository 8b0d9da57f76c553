import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { encodeKey, slotOf } from "../dist/esm/keys.js";
import { decode, encode, hasStamp } from "../dist/esm/values/format.js";
import { never, open, run, runPython } from "./support/caches.js";
import { Node, PORT, ROOT, until } from "./support/servers.js";

const node = await new Node(0).ready();
after(() => node.kill());

const NO_TYPES = new Map();
const LONG = "la ".repeat(1000);
const lines = readFileSync(`${ROOT}/client/tests/shared_values.txt`, "utf8").matchAll(/^(\S+) (\w+)$/gm);
const shared = Object.fromEntries(lines.map(([, name, digits]) => [name, Buffer.from(digits, "hex")]));

test("values and keys have the bytes of the other libraries", () => {
  const offer = { title: "Zoë", stock: 2n ** 64n - 1n, price: -1.5, tags: ["a", "b"], state: "Draft", note: null };
  for (const [name, value] of Object.entries({ offer, bytes: Buffer.of(0, 255) })) {
    assert.deepEqual([encode(value, NO_TYPES), decode(shared[name], NO_TYPES)], [shared[name], value]);
  }
  for (const name of ["long-zstd", "long-lz4"]) assert.equal(decode(shared[name], NO_TYPES), LONG);
  assert.equal(encodeKey([-1, true, "a:b\\", ["ü", 7]]), shared.key.toString("latin1"));
});

test("truncated values and other codecs are unreadable", () => {
  for (const stored of [shared.offer, shared["long-zstd"], shared["long-lz4"]]) {
    for (const end of stored.keys()) assert.throws(() => decode(stored.subarray(0, end), NO_TYPES));
  }
  for (const name of ["offer-json", "pickle"]) assert.throws(() => decode(shared[name], NO_TYPES), /codec/);
});

test("slots equal those of the server", async () => {
  for (const name of ["user:17", "a{b}c", "a{}b{c}", "a}{b", "{{a}}", "\xff"]) {
    const fields = await node.ask("HOARD.INSPECT", name);
    assert.equal(slotOf(name), fields[fields.map(String).indexOf("slot") + 1]);
  }
});

test("Rust and JavaScript read each other's values", async () => {
  const rust = () =>
    run(process.env.HOARD_EXAMPLE_BIN ?? `${ROOT}/target/debug/examples/cached`, [`127.0.0.1:${PORT}`]);
  const users = open(node.url, { name: "user" });
  // On a slow machine, the program can time out, and load without the cluster.
  await until(async () => (await rust()) && (await users.get(17)) === "Ada");
  // The bigint is stored as text with an annotation.
  for (const value of ["Grace", LONG, 2n ** 70n, undefined]) {
    for (const softTtlMs of [Infinity, 500_000]) {
      await until(async () => {
        await users.set(17, value, { softTtlMs });
        return (await rust()) === (value ? `Some("${value}")` : "None");
      });
    }
  }
});

test("Python and JavaScript read each other's values", async () => {
  const cache = open(node.url);
  const common = {
    id: 1_800_000_000_000,
    text: LONG,
    bytes: Buffer.of(1),
    times: [-1500, 1000, 1500].map((it) => new Date(it)),
  };
  await cache.set("js", { ...common, set: new Set([1n]), map: new Map([[1, undefined]]) });
  const program = `
import datetime, http, scatterhoard
cache = scatterhoard.Cache("${node.url}", "${cache.name}", timeout=90)
value = cache.get("js")
assert type(value["id"]) is int and value["times"][2] == datetime.datetime.fromtimestamp(1.5, datetime.UTC)
cache.set(("py", 1), value | {"enum": http.HTTPMethod.GET}, soft_ttl=500, tags=["b", "a"])`;
  await runPython(program);
  assert.deepEqual(await cache.getOrLoad(["py", 1], never), {
    ...common,
    set: [1],
    map: new Map([[1, null]]),
    enum: "GET",
  });
  assert.ok(hasStamp(await node.ask("GET", `${cache.name}:py:1`), ["a", "b"]));
});
