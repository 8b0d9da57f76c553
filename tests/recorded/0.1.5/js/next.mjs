/**
 * Calls of both handlers of release 0.1.5, for a build with a stamp: its pages and results have its digest.
 * `next.json` has the entries and the journal that `write` stored. The files of the build are beside this one.
 */
import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";
import Handler from "scatterhoard/next/handler";
import useCache from "scatterhoard/next/use-cache";

const BYTES = Buffer.of(0, 255);
const LIFE = { revalidate: 3600, expire: 7200 };
const HEADERS = { "x-next-cache-tags": "_N_T_/layout,all" };

const request = (headers = {}) =>
  new Handler({ serverDistDir: `${import.meta.dirname}/server`, _requestHeaders: headers });
const pagesValue = (pageData) => ({ kind: "PAGES", html: "a", pageData, headers: undefined, status: undefined });

/** `read` checks the content, and returns nothing for a miss. */
function page(key, kind, value, requestHeaders) {
  const context = { kind, isFallback: false };
  return {
    key,
    hasTags: Boolean(value.headers),
    async write() {
      const handler = request(requestHeaders);
      await handler.get(key, context);
      await handler.set(key, value, { cacheControl: LIFE });
    },
    async read() {
      const hit = await request().get(key, context);
      if (!hit) return undefined;
      assert.deepEqual([hit.value, hit.cacheControl], [value, LIFE]);
      return { isStale: false, modifiedMs: hit.lastModified };
    },
  };
}

function result(key) {
  // Next.js publishes the other handler like this.
  const inRequest = (call) => () => {
    globalThis.__incrementalCache = { cacheHandler: request() };
    return call().finally(() => delete globalThis.__incrementalCache);
  };
  return {
    key,
    hasTags: true,
    write: inRequest(async () => {
      await useCache.get(key, []);
      const timestamp = performance.timeOrigin + performance.now();
      const entry = { value: new Blob([BYTES]).stream(), tags: ["all"], timestamp, stale: 300, ...LIFE };
      await useCache.set(key, Promise.resolve(entry));
    }),
    read: inRequest(async () => {
      const hit = await useCache.get(key, []);
      if (!hit) return undefined;
      assert.deepEqual(await buffer(hit.value), BYTES);
      return { isStale: hit.revalidate === -1, modifiedMs: hit.timestamp };
    }),
  };
}

export const entries = [
  page("/route", "APP_ROUTE", { kind: "APP_ROUTE", body: BYTES, status: 200, headers: HEADERS }),
  page("/cut-emoji", "PAGES", pagesValue({ title: "\ud83d" })),
  page("/moved", "PAGES", { kind: "REDIRECT", props: { pageProps: { __N_REDIRECT: "/\ud83d" } } }),
  page("image", "IMAGE", { kind: "IMAGE", etag: "a", upstreamEtag: "b", buffer: BYTES, extension: "webp" }),
  // The build has not found it. `res.revalidate` replaces it for all builds, and the journal records that.
  page("/published", "PAGES", pagesValue({ id: 1 }), { "x-prerender-revalidate": "secret" }),
  result('["recorded","with the id of the build"]'),
  result('["without it"]'),
];

export async function write() {
  for (const entry of entries) await entry.write();
}

/** Expires each entry with `hasTags`. */
export function invalidate() {
  return request().revalidateTag("all");
}
