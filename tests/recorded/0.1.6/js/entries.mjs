/** Entries that the package for Node.js 0.1.6 added. `entries.json` has the key, the bytes and the times of each. */
import { Cache } from "scatterhoard";

const HOUR_MS = 3_600_000;
const OPTIONS = { name: "café", timeoutMs: 90_000, leaseMs: 600_000, jitter: 0, notFoundTtlMs: 2 * HOUR_MS };

const FOUR = { d: 1, a: 2, c: 3, b: 4 };
const FIVE = { ...FOUR, e: 5 };
const reversed = (object) => Object.fromEntries(Object.entries(object).reverse());

/** The entries have the form that `0.1.4/js/entries.mjs` describes. */
export function* entries(urls) {
  const cache = new Cache({ urls, ...OPTIONS, ttlMs: 3 * HOUR_MS });
  // Up to 24 orders have no tag. An invalidation deletes the key of each.
  yield callOf(cache, "24 orders", [FOUR], [reversed(FOUR)]);
  const tag = "café:120 orders(#nH4z-jbjmXfJQEICm_YMr1Od8Xx_aff-BFRJz2G2QA8)";
  yield callOf(cache, "120 orders", [FIVE], [reversed(FIVE)], [tag]);
  yield callOf(
    cache,
    "orders of a map and a set",
    [new Map().set("b", new Set([3, 1, 2])).set("a", 1n), { b: 1, c: 2, a: 3 }],
    [new Map().set("a", 1n).set("b", new Set([1, 2, 3])), { a: 3, b: 1, c: 2 }],
    ["café:orders of a map and a set(#_OciZRBcNwswGbKbwI9KLwwPyWRnbA2XpUxOVO6XqFM)"],
  );
  yield refreshedOf(urls, "refreshed", 1);
  yield refreshedOf(urls, "refreshed and missing", undefined);
}

/** `others` are the arguments in another order. The library has given the entry the `tags`. */
function callOf(cache, label, args, others, tags) {
  let current;
  const cached = cache.cached(label, (...parts) => current(...parts));
  function load(loader) {
    current = loader;
    return cached(...args);
  }
  return { label, value: 1, tags, load, invalidate: () => cached.invalidate(...others) };
}

/** Each call has its own cache, and closes it, because a refresh would store the key again. */
function refreshedOf(urls, label, value) {
  async function using(loader, call) {
    const cache = new Cache({ urls, ...OPTIONS });
    return call(cache.cached(label, loader, { refresh: HOUR_MS, tags: ["a"] })).finally(() => cache.close());
  }
  return {
    label,
    value,
    tags: ["a"],
    negativeKey: value === undefined ? `café:${label}(17)` : undefined,
    load: (loader) => using(loader, (cached) => cached(17)),
    invalidate: () => using(String, (cached) => cached.invalidate(17)),
  };
}
