/** Entries that the package for Node.js 0.1.5 added. `entries.json` has the key, the bytes and the times of each. */
import { Keyv } from "keyv";
import { Cache, KeyvScatterhoard } from "scatterhoard";

class Money {
  constructor(cents) {
    this.cents = cents;
  }
}

const HOUR_MS = 3_600_000;
const TYPES = { money: { is: (it) => it instanceof Money, encode: (it) => it.cents, decode: (it) => new Money(it) } };
const OPTIONS = { timeoutMs: 90_000, leaseMs: 600_000, jitter: 0, notFoundTtlMs: HOUR_MS, types: TYPES };

const SORTED_CALLS = [
  ["a", 1],
  [{ b: 1, a: [2, { d: null, c: undefined }] }],
  [{ 'ü"': [-0, 0.5, NaN, 17n, true] }, "a"],
  [new Map().set("b", 1).set({ id: 1n }, new Set([2, "2", 10]))],
  [new Date(1_930_000_000_123), new Money({ b: 1, a: 2 })],
  [Buffer.of(0, 255), Int16Array.of(1, -2), Uint8Array.of(1, 2).buffer],
];

/** The entries have the form that `0.1.4/js/entries.mjs` describes. */
export function* entries(urls) {
  const cache = new Cache({ urls, name: "café", ...OPTIONS, ttlMs: 3 * HOUR_MS, nullIsNotFound: true });
  for (const [index, args] of SORTED_CALLS.entries()) yield sortedCallOf(cache, `sorted call ${index}`, args);
  yield {
    label: "null as not found",
    value: null,
    load: (loader) => cache.getOrLoad("null", loader),
    set: () => cache.set("null", null),
    invalidate: () => cache.delete("null"),
  };
  yield refreshedOf(urls, "refreshed", 1);
  yield refreshedOf(urls, "refreshed and missing", undefined);
  const keyv = new Keyv({ store: new KeyvScatterhoard({ urls, name: "Keyv5", timeoutMs: OPTIONS.timeoutMs }) });
  yield {
    label: "Keyv5 with a time as text",
    value: 1,
    tags: ["keyv:Keyv5:keyv"],
    load: async (loader) => (await keyv.get("text")) ?? keyv.set("text", loader(), String(HOUR_MS)),
    invalidate: () => keyv.clear(),
  };
}

function sortedCallOf(cache, label, args) {
  let current;
  const cached = cache.cached(label, (...parts) => current(...parts), { sortKeys: true });
  function load(loader) {
    current = loader;
    return cached(...args);
  }
  return { label, value: 1, load, invalidate: () => cached.invalidate(...args) };
}

/** Each call has its own cache, and closes it, because a refresh would store the key again. */
function refreshedOf(urls, key, value) {
  async function using(call) {
    const cache = new Cache({ urls, name: "café", ...OPTIONS, notFoundTtlMs: 2 * HOUR_MS });
    return call(cache).finally(() => cache.close());
  }
  return {
    label: key,
    value,
    tags: ["a"],
    negativeKey: value === undefined ? `café:${key}` : undefined,
    load: (loader) => using((it) => it.getOrLoadRefreshed(key, { everyMs: HOUR_MS }, loader, { tags: ["a"] })),
    invalidate: () => using((it) => it.invalidateTag("a")),
  };
}
