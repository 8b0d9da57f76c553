import { cacheLife, cacheTag } from "next/cache";
import { read } from "./source.js";

/** Each execution has another result, so equal results come from the cache. */
export async function renderId(tag) {
  "use cache";
  cacheTag(tag);
  cacheLife("days");
  return `render-${crypto.randomUUID()}`;
}

export async function readCached(name) {
  "use cache";
  cacheTag(name);
  cacheLife("days");
  return `[[${read(name)}]]`;
}
