/** Entries of the package for Node.js 0.1.4. `entries.json` has the key, the bytes and the times that it stored for each. */
import { createHash } from "node:crypto";
import { Keyv as Keyv5 } from "keyv";
import { Keyv as Keyv6 } from "keyv6";
import { Cache, KeyvScatterhoard } from "scatterhoard";

class Money {
  constructor(cents) {
    this.cents = cents;
  }
}

const HOUR_MS = 3_600_000;
const TYPES = { money: { is: (it) => it instanceof Money, encode: (it) => it.cents, decode: (it) => new Money(it) } };
const OPTIONS = { timeoutMs: 90_000, leaseMs: 600_000, jitter: 0, notFoundTtlMs: HOUR_MS, types: TYPES };
export const TAGS = ["b", "ü", "a", "b"];

const text = (length) => "a".repeat(length);
const range = (length) => Array.from({ length }, (_, index) => index);

const KEYS = ["", "a:b\\c", "ü😀", "{a}b", 17, -1, 2n ** 70n, true, Uint8Array.of(0, 255), ["a:b", "\\", [1, "c:"]]];
const VALUES = {
  missing: undefined,
  null: null,
  booleans: [false, true],
  integers: [0, 127, 128, 255, 256, 65535, 65536, 2 ** 32 - 1, 2 ** 32, 2 ** 53 - 1],
  negative: [-1, -32, -33, -128, -129, -32768, -32769, -(2 ** 31), -(2 ** 31) - 1, 1 - 2 ** 53],
  floats: [0.5, 0.1, -0, NaN, Infinity, -Infinity, 2 ** 53],
  bigints: [0n, -1n, 2n ** 53n, -(2n ** 63n), 2n ** 64n - 1n, 2n ** 64n, -(10n ** 30n)],
  strings: ["", "ü😀\0", "\ufeffa", ...[31, 32, 255, 256].map(text)],
  buffers: [Buffer.of(), Buffer.of(0, 255), Buffer.from(text(256))],
  dates: [0, 1_930_000_000_000, 1_930_000_000_123, -1, 8.64e15, NaN].map((it) => new Date(it)),
  arrays: [[], range(15), range(16), [undefined, [null]]],
  objects: [{}, { b: 1, a: undefined, 7: {} }, { ...range(16) }, { ["__proto__"]: 1 }, { __proto__: null, a: 1 }],
  maps: [new Map(), new Map().set("a", 1).set({ id: 1n }, new Set([2, "2", undefined]))],
  bytes: [Int8Array.of(-1), Uint8Array.of(255), Uint8ClampedArray.of(1), Uint8Array.of(1, 2).buffer],
  views: [Int16Array, Uint16Array, Int32Array, Uint32Array, Float32Array, Float64Array].map((it) => it.of(1, -2)),
  "big views": [BigInt64Array.of(-2n), BigUint64Array.of(2n)],
  custom: { price: new Money(1999n), others: [new Money(new Money(1))] },
  "below 2 KiB": text(2044),
  incompressible: createHash("shake128", { outputLength: 2048 }).digest(),
};
const FRAMED = {
  short: "a",
  "2 KiB": text(2045),
  annotated: new Set([text(3000)]),
  // A block of zstd has at most 128 KiB. Each part has a length of 32 bits.
  "two blocks": [text(65536), Buffer.from(text(65536)), Array(65536).fill(97), 1n],
};
const CALLS = [
  [],
  ['ü"', 17, -0, 0.5, NaN, 17n, true, undefined, null],
  [1, undefined],
  [text(198)],
  [text(199)],
  [{ b: 1, a: [2] }],
  [new Date(0), new Set([1n]), new Money(1), Buffer.of(1)],
];

export function open(urls, options) {
  return new Cache({ urls, name: "café", ...OPTIONS, ...options });
}

/**
 * Each entry has a `label`, a `value`, and its `tags` in the cluster. `load` returns the cached value or else that of
 * its loader, and `invalidate` removes it. Some also have `set`, and a missing value has its `negativeKey`.
 */
export function* entries(urls) {
  const cache = open(urls);
  for (const [index, key] of KEYS.entries()) yield { ...entryOf(cache, key, index), label: `key ${index}` };
  for (const [label, value] of Object.entries(VALUES)) yield entryOf(cache, label, value);
  yield entryOf(cache, "tags", 1, { ttlMs: Infinity, tags: TAGS });
  yield entryOf(cache, "missing with tags", undefined, { ttlMs: 2 * HOUR_MS, tags: TAGS });
  yield entryOf(cache, "stamp with tags", 1, { ttlMs: 2 * HOUR_MS, softTtlMs: HOUR_MS, tags: TAGS });
  for (const compression of ["zstd", "none"]) {
    const cache = open(urls, { compression, ttlMs: 2 * HOUR_MS });
    for (const [label, value] of Object.entries(FRAMED)) {
      yield entryOf(cache, `${compression} ${label}`, value);
      yield entryOf(cache, `${compression} ${label} stamp`, value, { softTtlMs: HOUR_MS });
    }
  }
  for (const [index, args] of CALLS.entries()) yield callOf(cache, `call ${index}`, args);
  yield {
    ...callOf(cache, "call with key", [process, "a"], { key: (_, id) => id, tags: (_, id) => [id] }),
    tags: ["a"],
  };
  yield callOf(cache, "call with object key", [1, 2], { key: (...ids) => ids, ttlMs: HOUR_MS });
  for (const [name, Keyv] of Object.entries({ Keyv5, Keyv6 })) {
    yield keyvEntryOf(Keyv, { urls, name });
    yield keyvEntryOf(Keyv, { urls, name, ttlMs: HOUR_MS }, "a:ü");
  }
}

function entryOf(cache, key, value, options) {
  return {
    label: key,
    value,
    tags: options?.tags,
    negativeKey: value === undefined ? `café:${key}` : undefined,
    load: (loader) => cache.getOrLoad(key, loader, options),
    set: () => cache.set(key, value, options),
    invalidate: () => (options?.tags ? cache.invalidateTag("ü") : cache.delete(key)),
  };
}

function callOf(cache, label, args, options) {
  let current;
  const cached = cache.cached(label, () => current(), options);
  function load(loader) {
    current = loader;
    return cached(...args);
  }
  return { label, value: 1, load, invalidate: () => cached.invalidate(...args) };
}

function keyvEntryOf(Keyv, options, namespace) {
  const keyv = new Keyv({ store: new KeyvScatterhoard({ ...options, timeoutMs: OPTIONS.timeoutMs }), namespace });
  return {
    label: `${options.name} ${namespace ?? "without a namespace"}`,
    value: { name: "Ada", image: Buffer.of(255) },
    tags: [`keyv:${options.name}:${namespace ?? ""}`],
    load: async (loader) => (await keyv.get("user:17")) ?? keyv.set("user:17", loader()),
    invalidate: () => keyv.clear(),
  };
}
