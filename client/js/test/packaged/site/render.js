import { cacheLife, cacheTag } from "next/cache";

/** Each execution has another result, so equal results come from the cache. */
export async function renderId(tag) {
  "use cache";
  cacheTag(tag);
  cacheLife("days");
  return `render-${crypto.randomUUID()}`;
}
