export { Cache, type LoadOptions, type LoaderContext } from "./cache.js";
export type { CachedFunction, CachedOptions } from "./cached.js";
export * from "./errors.js";
export type { Key } from "./keys.js";
export { KeyvScatterhoard, type KeyvScatterhoardOptions } from "./keyv.js";
export type { SetOptions } from "./lifetime.js";
export type { CacheOptions } from "./settings.js";
export type { Stats } from "./stats.js";
export type { CustomType } from "./values/types.js";
