/** A store for Keyv 5 and 6, and so for cache-manager and NestJS. Each namespace has a tag, which `clear` uses. */
import { EventEmitter } from "node:events";
import { inspect } from "node:util";
import { Cache } from "./cache.js";
import { Unavailable } from "./errors.js";
import type { Key } from "./keys.js";
import { Log } from "./log.js";
import { type CacheOptions, FAILS_FAST } from "./settings.js";

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- No other type fits the declarations of both releases.
type ByRelease = any;

export type KeyvScatterhoardOptions = Omit<
  CacheOptions,
  | "softTtlMs"
  | "backgroundReload"
  | "notFoundTtlMs"
  | "nullIsNotFound"
  | "jitter"
  | "leaseMs"
  | "nestedWaitMs"
  | "degradedLoadsMax"
  | "refreshesMax"
  | `verify${string}`
>;

export class KeyvScatterhoard extends EventEmitter {
  /** Required by Keyv 5. */
  readonly opts = {};
  #isKeyv6 = false;
  #namespace?: string;
  #hasKeyv = false;
  #isShared = false;
  readonly #cache: Cache;
  readonly #name: string;
  readonly #log: Log;

  /** As in other stores, values do not expire by default. */
  constructor(options: KeyvScatterhoardOptions) {
    super();
    // The callers of a store can fall back to their source, like those with a loader.
    const own = { ttlMs: options.ttlMs ?? Infinity, jitter: 0, [FAILS_FAST]: true };
    this.#cache = new Cache({ ...options, ...own });
    this.#log = new Log(options.name, options.onWarning);
    this.#name = options.name;
    // Each Keyv listens for errors before it sets its namespace. A single one may change its namespace.
    this.on("newListener", (event) => {
      if (event !== "error") return;
      this.#isShared ||= this.#hasKeyv;
      // Keyv 6 may set no namespace.
      this.#hasKeyv ||= this.#isKeyv6;
    });
  }

  /** Set by Keyv. It hides the errors of calls, but not this one. */
  get namespace(): string | undefined {
    return this.#namespace;
  }

  set namespace(namespace: string | undefined) {
    if (this.#isShared && (namespace ?? "") !== (this.#namespace ?? "")) {
      throw new TypeError(
        "several Keyv objects share a store, which would mix their namespaces; give each its own store",
      );
    }
    this.#hasKeyv ||= this.listenerCount("error") > 0;
    this.#namespace = namespace;
  }

  /** Only Keyv 6 reads this. It then passes Unix times for durations, and expects a list from `deleteMany`. */
  get capabilities(): ByRelease {
    this.#isKeyv6 = true;
    return { expires: true };
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    return (await this.#cache.get(this.#keyOf(key))) as Value | undefined;
  }

  async getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
    const ownKeys = keys.map((key) => this.#keyOf(key));
    const values = await this.#cache.getMany(ownKeys);
    return ownKeys.map((key) => values.get(key) as Value | undefined);
  }

  async has(key: string): Promise<boolean> {
    return this.#cache.exists(this.#keyOf(key));
  }

  async hasMany(keys: string[]): Promise<boolean[]> {
    return (await this.getMany(keys)).map((value) => value !== undefined);
  }

  async set(key: string, value: unknown, ttlOrDeadline?: number): Promise<boolean> {
    try {
      await this.#cache.set(this.#keyOf(key), value, { ttlMs: this.#ttlOf(ttlOrDeadline), tags: [this.#tag()] });
      return true;
    } catch (error) {
      // Keyv hides errors by default, so the old value would stay. A failed delete is retried.
      if (error instanceof Unavailable) this.delete(key).catch(() => undefined);
      else if (error instanceof RangeError) await this.delete(key);
      throw error;
    }
  }

  async setMany(entries: { key: string; value: unknown; ttl?: number; expires?: number }[]): Promise<ByRelease> {
    return Promise.all(entries.map(({ key, value, ttl, expires }) => this.set(key, value, expires ?? ttl)));
  }

  async delete(key: string): Promise<boolean> {
    return this.#cache.delete(this.#keyOf(key));
  }

  async deleteMany(keys: string[]): Promise<ByRelease> {
    const results = await Promise.all(keys.map((key) => this.delete(key)));
    return this.#isKeyv6 ? results : results.includes(true);
  }

  async clear(): Promise<void> {
    await this.#cache.invalidateTag(this.#tag());
  }

  async disconnect(): Promise<void> {
    await this.#cache.close();
  }

  /** Keyv 5 passes on whatever it gets, such as the text of an environment variable. */
  #ttlOf(time: unknown): number | undefined {
    if (time === undefined || time === null) return undefined;
    const isNumeric = typeof time === "string" ? time.trim() !== "" : ["number", "bigint"].includes(typeof time);
    const timeMs = isNumeric ? Number(time) : NaN;
    if (Number.isNaN(timeMs)) {
      const message = `the time to live ${inspect(time)} is not a number of milliseconds, so the value is not stored`;
      this.#log.warnOnce(message);
      throw new RangeError(message);
    }
    if (typeof time === "number") return Math.max(0, this.#isKeyv6 ? time - Date.now() : time);
    // For Keyv, 0 means no time to live.
    return timeMs ? Math.max(0, timeMs) : undefined;
  }

  #keyOf(key: string): Key {
    return [this.#namespace ?? "", key];
  }

  #tag(): string {
    return `keyv:${this.#name}:${this.#namespace ?? ""}`;
  }
}
