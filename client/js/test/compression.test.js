import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, test } from "node:test";
import zlib from "node:zlib";
import { Keyv } from "keyv";
import { KeyvScatterhoard } from "scatterhoard";
import { never, open, run, runPython } from "./support/caches.js";
import { Node, PATIENCE_MS } from "./support/servers.js";

const node = await new Node(0).ready();
after(() => node.kill());

const LONG = "la ".repeat(2000);
const BLOCK = 128 << 10;

/** Returns for each string of a cache whether it contains the long text. */
async function arePlain(name) {
  const keys = await node.ask("KEYS", `${name}:*`);
  return Promise.all(keys.map(async (key) => (await node.ask("GET", key)).includes(LONG)));
}

test("the option decides how values are written, and any cache reads them", async () => {
  for (const compression of [undefined, "zstd", "none"]) {
    // The set needs an annotation, and the soft deadline a stamp.
    for (const value of [LONG, new Set([LONG])]) {
      for (const softTtlMs of [Infinity, 500_000]) {
        const writer = open(node.url, { compression, softTtlMs });
        const reader = writer.twin({ compression: compression === "none" ? "zstd" : "none" });
        await writer.set(1, value);
        await writer.getOrLoad(2, () => value);
        await writer.cached("function", () => value)();
        assert.deepEqual(await arePlain(writer.name), Array(3).fill(compression === "none"));
        for (const key of [1, 2]) assert.deepEqual(await reader.getOrLoad(key, never), value);
      }
    }
  }
});

test("zstd and Python read uncompressed frames of any length", async () => {
  const cache = open(node.url, { compression: "none", softTtlMs: 500_000 });
  const lengths = [2048, BLOCK - 1, BLOCK, BLOCK + 1, 2 * BLOCK, 3 << 20];
  for (const length of lengths) {
    const headerBytes = length < 1 << 16 ? 3 : 5;
    const value = Buffer.from(randomBytes(length).toString("hex").slice(headerBytes, length));
    await cache.set(length, value);
    const stored = await node.ask("GET", `${cache.name}:${length}`);
    assert.ok(stored.length > length);
    assert.ok(zlib.zstdDecompressSync(stored.subarray(5)).subarray(headerBytes).equals(value));
    assert.ok((await cache.get(length)).equals(value));
  }
  await runPython(`
import scatterhoard
cache = scatterhoard.Cache("${node.url}", "${cache.name}", timeout=90, compression="none", soft_ttl=500)
for length in [${lengths}]:
    cache.set(("py", length), cache.get(length))`);
  for (const length of lengths) assert.ok((await cache.get(["py", length])).equals(await cache.get(length)));
});

test("the store for Keyv has the option", async () => {
  const store = new KeyvScatterhoard({ urls: node.url, name: "keyv", timeoutMs: PATIENCE_MS, compression: "none" });
  const keyv = new Keyv({ store });
  await keyv.set("key", LONG);
  assert.deepEqual([await arePlain("keyv"), await keyv.get("key")], [[true], LONG]);
});

test("the handlers of Next.js take the option from a variable", async () => {
  const program = `
import useCache from "scatterhoard/next/use-cache";
await useCache.get("key", []);
const value = new Blob(["${LONG}"]).stream();
await useCache.set("key", Promise.resolve({ value, tags: [], timestamp: Date.now(), stale: 1, revalidate: 600, expire: 600 }));`;
  const storeWith = (name, compression) => {
    const env = {
      SCATTERHOARD_URL: node.url,
      SCATTERHOARD_NAME: name,
      SCATTERHOARD_TIMEOUT_MS: PATIENCE_MS,
      SCATTERHOARD_COMPRESSION: compression,
    };
    return run(process.execPath, ["--input-type=module", "-e", program], { env });
  };
  for (const compression of ["", "zstd", "none"]) {
    const name = `next-${compression}`;
    await storeWith(name, compression);
    const entries = [];
    for (const key of await node.ask("KEYS", `${name}:*`)) {
      if (String(await node.ask("TYPE", key)) === "hash") entries.push(Buffer.concat(await node.ask("HVALS", key)));
    }
    assert.deepEqual(
      entries.map((it) => it.includes(LONG)),
      [compression === "none"],
    );
  }
  await assert.rejects(storeWith("next", "off"), /SCATTERHOARD_COMPRESSION must be 'zstd' or 'none', not 'off'/);
});

test("an unknown compression is rejected", () => {
  for (const compression of [false, null, "no", "lz4", ["none"]]) {
    assert.throws(() => open("memory://", { compression }), /compression must be 'zstd' or 'none', not /);
  }
});
