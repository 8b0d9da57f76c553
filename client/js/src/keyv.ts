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
  /** Set by Keyv. */
  namespace: string | undefined;
  /** Required by Keyv 5. */
  readonly opts = {};
  #isKeyv6 = false;
  /** That of the first Keyv, once there is a second. */
  #firstNamespace?: string;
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
      if (event !== "error" || this.listenerCount("error") === 0) return;
      this.#firstNamespace ??= this.namespace ?? (this.#isKeyv6 ? "" : undefined);
    });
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
      // Keyv hides errors by default, so the old value would return after the outage. A failed delete is retried.
      if (error instanceof Unavailable) this.delete(key).catch(() => undefined);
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
      const effect = typeof time === "number" ? "the value is not stored" : "it is ignored";
      this.#log.warnOnce(`the time to live ${inspect(time)} is not a number of milliseconds, so ${effect}`);
    }
    if (typeof time === "number") return Math.max(0, this.#isKeyv6 ? time - Date.now() : time);
    // For Keyv, 0 means no time to live.
    return timeMs ? Math.max(0, timeMs) : undefined;
  }

  #keyOf(key: string): Key {
    return [this.#checkedNamespace(), key];
  }

  #tag(): string {
    return `keyv:${this.#name}:${this.#checkedNamespace()}`;
  }

  #checkedNamespace(): string {
    const namespace = this.namespace ?? "";
    if (namespace !== (this.#firstNamespace ?? namespace)) {
      this.#log.warnOnce("several Keyv objects share a store, which mixes their namespaces; give each its own store");
    }
    return namespace;
  }
}
