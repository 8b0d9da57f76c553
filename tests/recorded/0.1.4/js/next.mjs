/**
 * Calls of both handlers of release 0.1.4, with each kind of value in `response-cache/types.d.ts` of Next.js 16.5.3.
 * `next.json` has the entries, the lease and the journal that `write` stored.
 */
import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";
import Handler from "scatterhoard/next/handler";
import useCache from "scatterhoard/next/use-cache";

const BYTES = Buffer.of(0, 255);
const LIFE = { revalidate: 3600, expire: 7200 };
const STATIC = { revalidate: false, expire: undefined };
const CENTURY_SECONDS = 3_153_600_000;
/** The tags whose entries `write` leaves in these states. */
const STATES = { fresh: "fresh", "ü:expired": "expired", stale: "stale", "stale for long": "stale" };

// `BUILD_ID` is beside this folder.
const request = () => new Handler({ serverDistDir: `${import.meta.dirname}/server`, _requestHeaders: {} });
const headersOf = (tag) => ({ "x-next-cache-tags": `_N_T_/layout,all,${tag}` });

function appPage(tag, html = "<p>ü</p>") {
  const segmentData = new Map([["/_tree", BYTES]]);
  const headers = headersOf(tag);
  return { kind: "APP_PAGE", html, rscData: BYTES, headers, postponed: undefined, status: 200, segmentData };
}

/** `read` checks the content, and returns nothing for a miss. */
function page(key, kind, value, cacheControl = LIFE) {
  const context = { kind, isFallback: false };
  return {
    key,
    hasTags: Boolean(value?.headers),
    async write() {
      const handler = request();
      await handler.get(key, context);
      await handler.set(key, value, { cacheControl });
    },
    async read() {
      const hit = await request().get(key, context);
      if (!hit) return undefined;
      const isStale = hit.cacheControl.revalidate === 1;
      assert.deepEqual(hit.value, value);
      if (!isStale) assert.deepEqual(hit.cacheControl, cacheControl);
      return { isStale, modifiedMs: hit.lastModified };
    },
  };
}

function data(key, tags, softTags) {
  const response = { headers: { etag: "1" }, body: "e30=", status: 200, url: "https://example.com/a" };
  const value = { kind: "FETCH", data: response, revalidate: CENTURY_SECONDS };
  return {
    key,
    hasTags: true,
    async write() {
      const handler = request();
      await handler.get(key, { kind: "FETCH", tags, softTags });
      await handler.set(key, value, { fetchCache: true, tags });
    },
    async read() {
      const hit = await request().get(key, { kind: "FETCH", softTags });
      if (!hit) return undefined;
      assert.deepEqual(hit.value, value);
      return { isStale: hit.lastModified < 0, modifiedMs: hit.lastModified };
    },
  };
}

function result(key, tags, softTags) {
  return {
    key,
    hasTags: true,
    async write() {
      await useCache.get(key, softTags);
      const timestamp = performance.timeOrigin + performance.now();
      const entry = { value: new Blob([BYTES]).stream(), tags, timestamp, stale: 300, ...LIFE };
      await useCache.set(key, Promise.resolve(entry));
    },
    async read() {
      const hit = await useCache.get(key, softTags);
      if (!hit) return undefined;
      assert.deepEqual([await buffer(hit.value), hit.tags, hit.stale, hit.expire], [BYTES, tags, 300, LIFE.expire]);
      assert.ok([-1, LIFE.revalidate].includes(hit.revalidate));
      return { isStale: hit.revalidate === -1, modifiedMs: hit.timestamp };
    },
  };
}

function deployed(entry) {
  const withId = (call) => () => {
    process.env.NEXT_DEPLOYMENT_ID = "blue";
    return call().finally(() => delete process.env.NEXT_DEPLOYMENT_ID);
  };
  return { ...entry, write: withId(entry.write), read: withId(entry.read) };
}

const EARLY = [
  page("/long", "APP_PAGE", { ...appPage("fresh", "a".repeat(3000)), postponed: "4:null" }, STATIC),
  page("/route", "APP_ROUTE", { kind: "APP_ROUTE", body: BYTES, status: 201, headers: headersOf("fresh") }),
  page("/page", "PAGES", { kind: "PAGES", html: "a", pageData: { id: 1 }, headers: undefined, status: undefined }),
  page("/moved", "PAGES", { kind: "REDIRECT", props: { pageProps: { __N_REDIRECT: "/page" } } }),
  page("/missing", "PAGES", null),
  page("image", "IMAGE", { kind: "IMAGE", etag: "a", upstreamEtag: "b", buffer: BYTES, extension: "webp" }),
  deployed(page("/deployed", "APP_PAGE", appPage("fresh"))),
  ...Object.entries(STATES).flatMap(([tag, state]) => [
    { ...page(`/${tag}`, "APP_PAGE", appPage(tag)), state },
    { ...data(`data ${tag}`, ["all", tag], []), state },
    { ...result(`result ${tag}`, ["all", tag], []), state },
  ]),
  { ...data("data with a soft tag", [], ["ü:expired"]), state: "expired" },
  { ...result("result with a soft tag", [], ["ü:expired"]), state: "expired" },
];
const LATE = page("/rendered-again", "APP_PAGE", appPage("ü:expired"));

/** An entry without a `state` is fresh. */
export const entries = [...EARLY, LATE];

export async function write() {
  for (const entry of EARLY) await entry.write();
  await request().revalidateTag("ü:expired");
  await request().revalidateTag(["stale"], {});
  await useCache.updateTags(["stale for long"], { expire: CENTURY_SECONDS });
  await LATE.write();
  await request().get("/leased", { kind: "APP_PAGE", isFallback: false });
}

/** Expires each entry with `hasTags`. */
export function invalidate() {
  return request().revalidateTag("all");
}
