/** The public interface of a cache. It checks arguments, and converts between keys and names. */
import { types } from "node:util";
import { throwErrors } from "./connection/resp.js";
import { InDoubt } from "./errors.js";
import { type Backend, type CachedFunction, type CachedOptions, cacheFunction } from "./functions/cached.js";
import { FunctionNames } from "./functions/names.js";
import { type Key, encodeKey, encodeTag } from "./keys.js";
import { Levels, MISS } from "./levels.js";
import { Lifetime, type SetOptions } from "./lifetime.js";
import { Call, type CallContext } from "./loading/call.js";
import { Flights } from "./loading/flights.js";
import { Periods } from "./loading/periods.js";
import { type Refresh, Refreshes, parseRefresh } from "./loading/refreshes.js";
import { type LoadRequest, Source, loaderOf } from "./loading/source.js";
import { Verifier } from "./loading/verifier.js";
import { Log } from "./log.js";
import { NameMap } from "./name-map.js";
import { RunningWork } from "./running-work.js";
import { abortable, keepAlive, now } from "./runtime.js";
import { type CacheOptions, checkOptions, parseSettings } from "./settings.js";
import type { Stats } from "./stats.js";
import { Telemetry } from "./telemetry/telemetry.js";
import { Updates } from "./updates.js";

const SET_OPTIONS = ["ttlMs", "softTtlMs", "tags"];
const LOAD_OPTIONS = [...SET_OPTIONS, "signal"];
const REFRESHED_OPTIONS = ["ttlMs", "tags", "signal"];

export interface LoadOptions extends SetOptions {
  /** Rejects this call, and no other. */
  signal?: AbortSignal;
}

export interface LoaderContext {
  /**
   * Aborts once the caller has left and the loader has run for `leaseMs` plus five times `timeoutMs`. A load that
   * cannot be stored, as in an outage, is aborted with its call.
   */
  signal: AbortSignal;
}

type Awaitable<T> = T | PromiseLike<T>;
type Loader = (context: LoaderContext) => unknown;

/**
 * A two-level cache: an optional near cache in this process, and the cluster. Create it once; it connects at its first
 * use. `undefined` means that there is no value. Each read returns a new copy.
 */
export class Cache<Value = unknown> {
  // Private at run time too, so that logging a cache shows no password.
  readonly #levels: Levels;
  readonly #updates: Updates;
  readonly #context: CallContext;
  readonly #defaultLifetime: Lifetime;
  readonly #calls = new RunningWork();
  // Created at their first use, so that other caches pay nothing for them.
  #refreshes?: Refreshes;
  #periods?: Periods;
  #backend?: Backend;

  constructor(options: CacheOptions) {
    const settings = parseSettings(options);
    const telemetry = new Telemetry(options, { "scatterhoard.cache": options.name });
    const log = new Log(options.name, options.onWarning);
    const levels = new Levels(settings, log, options.metrics || options.spans ? telemetry : undefined);
    const source = new Source(levels);
    const running = new RunningWork();
    const verifier = settings.verify > 0 ? new Verifier(levels, source, running) : undefined;
    this.#levels = levels;
    this.#updates = new Updates(levels);
    this.#context = { levels, flights: new Flights(), source, running, verifier };
    this.#defaultLifetime = new Lifetime(levels.settings, {});
  }

  /**
   * Returns the cached value, or loads it once for all processes. Without the cluster, it loads and caches nothing.
   * Rejects with the error of the loader, the reason of the signal, `WrongServer` or `Overloaded`.
   *
   * - The error of a loader also reaches the callers in this process that waited before it started, and have asked for
   *   all its keys. The others load again.
   * - A loader that another signal aborts rejects only its caller, and a waiting caller loads instead. That applies to
   *   a thrown string, a `TimeoutError`, and an error with "abort" or "cancel" in its class, name or message, also
   *   inside `cause` or `errors`.
   * - A result is still stored up to an hour after `leaseMs`, unless the key was written or invalidated, the Rust
   *   library has loaded it, or the event loop was blocked at the end of the lease. For a missing key, such a load
   *   stores a placeholder, which blocks `SET NX`.
   * - A call waits for at most two loads that give it no result, and not at all for another process if the last value
   *   of its key could not be stored.
   * - A call inside a loader does not wait for a load in this process that waits for that loader. It waits a second for
   *   one that other code has started, and inside a batch two seconds for other processes. Then it loads without
   *   caching. Other deadlocks last for `leaseMs`, or for `nestedWaitMs`.
   */
  async getOrLoad<Loaded extends Value | undefined>(
    key: Key,
    loader: (context: LoaderContext) => Awaitable<Loaded>,
    options?: LoadOptions,
  ): Promise<unknown extends Value ? Loaded : Value | Loaded>;
  async getOrLoad(key: Key, loader: Loader, options?: LoadOptions): Promise<unknown> {
    const name = this.#nameOf(key);
    const lifetime = this.#checkLoad(loader, options);
    const near = this.#getNearAndVerify(name, loader);
    if (near !== MISS) return near;
    return this.#loadOne(name, { loader: loaderOf(name, loader), origin: loader, lifetime, signal: options?.signal });
  }

  /**
   * Like `getOrLoad`, but the first call after each period reloads the value, also one from `set`. Meanwhile, other
   * callers get the old value. It lives for at least two periods, unless the call sets `ttlMs`. For reloads that no caller
   * waits for, use the option `refresh` of `cached`.
   */
  async getOrLoadRefreshed<Loaded extends Value | undefined>(
    key: Key,
    refresh: Refresh,
    loader: (context: LoaderContext) => Awaitable<Loaded>,
    options?: Omit<LoadOptions, "softTtlMs">,
  ): Promise<unknown extends Value ? Loaded : Value | Loaded>;
  async getOrLoadRefreshed(key: Key, refresh: Refresh, loader: Loader, options: LoadOptions = {}): Promise<unknown> {
    const { settings } = this.#levels;
    const name = this.#nameOf(key);
    const { everyMs } = parseRefresh(refresh);
    checkOptions(options, REFRESHED_OPTIONS);
    this.#checkLoad(loader, options);
    const { ttlMs, tags, signal } = options;
    const lifetime = new Lifetime(settings, { ttlMs, tags }, everyMs);
    const isDue = (this.#periods ??= new Periods()).check(name, everyMs);
    const near = isDue ? MISS : this.#getNearAndVerify(name, loader);
    if (near !== MISS) return near;
    return this.#loadOne(name, { loader: loaderOf(name, loader), origin: loader, lifetime, signal, isDue });
  }

  /** Like `stopRefreshing` of a cached function, for the key of one of its calls. */
  stopRefreshing(key: Key): void {
    const name = this.#nameOf(key);
    this.#refreshes?.stop(name);
  }

  /**
   * Like `getOrLoad`. The loader gets the missing keys, perhaps in several calls. Keys without a value are left out.
   * Their absence is not cached if the loader returns other keys instead, such as "ada" for "Ada".
   */
  async getOrLoadMany<K extends Key>(
    keys: Iterable<K>,
    loader: (missing: K[], context: LoaderContext) => Awaitable<ReadonlyMap<Key, Value | undefined>>,
    options?: LoadOptions,
  ): Promise<Map<K, Value>> {
    const named = this.#namesOf(keys);
    const lifetime = this.#checkLoad(loader, options);
    const loadMany: LoadRequest["loader"] = async (names, signal) => {
      const keysByName = new NameMap(named);
      const missing = names.map((name) => keysByName.get(name)!);
      const loaded = await loader(missing, { signal });
      if (!types.isMap(loaded)) throw new TypeError("the loader of a batch must return a Map from keys to values");
      const values = this.#byName(loaded);
      if (names.some((name) => !values.has(name)) && [...values.keys()].some((name) => !keysByName.has(name))) {
        // The database may have matched "Ada" with "ada".
        this.#levels.log.warnOnce("a loader returned keys that were not requested, so the missing ones are not cached");
        return values;
      }
      return new NameMap(names.map((name) => [name, values.get(name)]));
    };
    return this.#readMany(named, { loader: loadMany, origin: loader, lifetime, signal: options?.signal });
  }

  /**
   * Returns a function that caches its results. Throws if another function of this cache has the name. If `NODE_ENV` is
   * "development", the new function replaces the old one and its results instead, so that hot reloading works.
   */
  cached<Args extends unknown[], Result extends Awaitable<Value | undefined>, This = unknown>(
    name: string,
    original: (this: This, ...args: Args) => Result,
    options: NoInfer<CachedOptions<Args, This>> = {},
  ): CachedFunction<Args, Awaited<Result>, This> {
    this.#backend ??= this.#createBackend();
    const cached = cacheFunction(this.#backend, name, original as () => unknown, options as CachedOptions<unknown[]>);
    return cached as CachedFunction<Args, Awaited<Result>, This>;
  }

  /** Reads without loading. Rejects with `NotDone` if the cluster is unavailable. */
  async get(key: Key): Promise<Value | undefined> {
    const name = this.#nameOf(key);
    const near = this.#getNear(name);
    return (near === MISS ? (await this.#wait(this.#levels.getRemote([name]))).get(name) : near) as Value | undefined;
  }

  /** Like `get`. Keys without a value are left out. */
  async getMany<K extends Key>(keys: Iterable<K>): Promise<Map<K, Value>> {
    return this.#readMany(this.#namesOf(keys));
  }

  /** Like `get`, but returns true if there is a value. A cached "not found" is none. */
  async exists(key: Key): Promise<boolean> {
    const value = await this.get(key);
    return value !== undefined && !(value === null && this.#levels.settings.nullIsNotFound);
  }

  /** Stores a value. If it cannot be cached, this deletes the old one and rejects with a `TypeError`. */
  set(key: Key, value: Value | undefined, options?: SetOptions): Promise<void> {
    return this.setMany([[key, value]], options);
  }

  /** Like `set`. It is not atomic. */
  async setMany(entries: Iterable<readonly [Key, Value | undefined]>, options?: SetOptions): Promise<void> {
    const lifetime = this.#lifetimeOf(options, SET_OPTIONS);
    const values = this.#byName(entries);
    this.#context.flights.detach(values.keys());
    await this.#wait(this.#updates.set(values, lifetime));
  }

  /**
   * Invalidates a value, and the loads of it that have started. Returns true if there was one.
   * An invalidation that rejects with `Unavailable` is retried in the background.
   */
  async delete(key: Key): Promise<boolean> {
    return (await this.deleteMany([key])) > 0;
  }

  /** Like `delete`. Returns the number of values that were deleted. */
  async deleteMany(keys: Iterable<Key>): Promise<number> {
    const names = this.#namesOf(keys).map(([name]) => name);
    this.#context.flights.detach(names);
    const replies = throwErrors(await this.#wait(this.#updates.invalidate("KEY", names)));
    return replies.filter((reply) => reply === 1).length;
  }

  /** Like `delete`, for the values with any of these tags, in all caches of the database. */
  async invalidateTag(tag: string, ...others: string[]): Promise<void> {
    this.#context.flights.detach();
    throwErrors(await this.#wait(this.#updates.invalidate("TAG", [tag, ...others].map(encodeTag))));
  }

  /** Like `delete`, for all values of this cache. The cluster checks each key of the database, so prefer tags. */
  async clear(): Promise<void> {
    await this.#clearPrefix(this.#levels.settings.prefix);
  }

  stats(): Stats {
    const { counters, near, invalidations } = this.#levels;
    return {
      ...counters,
      evictions: near?.evictionsCount ?? 0,
      nearCount: near?.count ?? 0,
      nearBytes: near?.bytes ?? 0,
      pendingInvalidations: invalidations.pendingCount,
    };
  }

  /**
   * Waits for running calls and loads, and closes the connection unless other caches or later calls use it. Rejects with
   * `InDoubt` if invalidations are still pending after another attempt; their retries continue. A later call connects
   * again. Periodic refreshes end.
   */
  async close(): Promise<void> {
    const { settings, invalidations, client, near } = this.#levels;
    const deadline = now() + settings.hungMs;
    this.#refreshes?.stopPrefix("");
    await keepAlive(this.#calls.waitForEarlier(deadline));
    // These include the loads that the calls have left behind.
    await keepAlive(this.#context.running.waitForEarlier(deadline));
    // Their loaders may have called refreshed functions.
    this.#refreshes?.stopPrefix("");
    this.#context.verifier?.stop();
    await keepAlive(invalidations.flush());
    near?.clear();
    if (!this.#calls.hasLaterWork && !this.#context.running.hasLaterWork) client.close();
    if (invalidations.pendingCount > 0)
      throw new InDoubt(`${invalidations.pendingCount} invalidations were not confirmed`);
  }

  #createBackend(): Backend {
    const { settings, log } = this.#levels;
    const replace = (key: string) => {
      this.#refreshes?.stopPrefix(this.#nameOf(key));
      return this.#clearPrefix(this.#nameOf(key));
    };
    return {
      settings,
      log,
      names: new FunctionNames(log, replace),
      nameOf: (key) => this.#nameOf(key),
      getNear: (name) => this.#getNear(name),
      isRefreshed: (name) => this.#refreshes?.has(name) ?? false,
      startsRefreshes: (name) => this.#refreshes?.hasRoomFor(name) ?? true,
      read: (name, near, request, refresh) => {
        if (near !== MISS) this.#verifyNear([name], request);
        const read = near === MISS ? this.#loadOne(name, request) : Promise.resolve(near);
        if (refresh) (this.#refreshes ??= new Refreshes(this.#context)).register(name, refresh, request, read);
        return read;
      },
      stopRefreshing: (key) => this.stopRefreshing(key),
      deleteMany: (keys) => this.deleteMany(keys),
      invalidateTag: (tag) => this.invalidateTag(tag),
    };
  }

  async #clearPrefix(prefix: string): Promise<void> {
    this.#context.flights.detach();
    throwErrors(await this.#wait(this.#updates.invalidate("PREFIX", [prefix])));
  }

  #nameOf(key: unknown): string {
    return this.#levels.settings.prefix + encodeKey(key);
  }

  #namesOf<K>(keys: Iterable<K>): [string, K][] {
    if (typeof keys !== "object" || ArrayBuffer.isView(keys)) throw new TypeError("expected a list of keys");
    return [...keys].map((key) => [this.#nameOf(key), key]);
  }

  #byName(entries: Iterable<readonly [unknown, unknown]>): NameMap<unknown> {
    const values = new NameMap<unknown>();
    for (const entry of entries) {
      if (typeof entry !== "object") throw new TypeError("expected a Map, or pairs of keys and values");
      values.set(this.#nameOf(entry[0]), entry[1]);
    }
    return values;
  }

  #lifetimeOf(options: SetOptions | undefined, known: string[]): Lifetime {
    if (options === undefined) return this.#defaultLifetime;
    checkOptions(options, known);
    return new Lifetime(this.#levels.settings, options);
  }

  /** Runs before the lookup, so that a hit and a miss reject the same calls. */
  #checkLoad(loader: unknown, options: LoadOptions | undefined): Lifetime {
    if (typeof loader !== "function") throw new TypeError("the loader must be a function");
    options?.signal?.throwIfAborted();
    return this.#lifetimeOf(options, LOAD_OPTIONS);
  }

  #load(names: string[], request: LoadRequest): Promise<NameMap<unknown>> {
    return this.#wait(new Call(this.#context, request, names).run(), request.signal);
  }

  #getNear(name: string): unknown {
    this.#refreshes?.touch(name);
    return this.#levels.getNear(name);
  }

  #verifyNear(names: string[], request: Pick<LoadRequest, "loader" | "functionName">): void {
    const { near } = this.#levels;
    if (near) this.#context.verifier?.sample(near.freshOf(names), request);
  }

  #getNearAndVerify(name: string, loader: Loader): unknown {
    const near = this.#getNear(name);
    if (this.#context.verifier && near !== MISS) this.#verifyNear([name], { loader: loaderOf(name, loader) });
    return near;
  }

  async #loadOne(name: string, request: LoadRequest): Promise<unknown> {
    return (await this.#load([name], request)).get(name);
  }

  /** Returns the values in the order of the keys. */
  async #readMany<K>(named: [string, K][], request?: LoadRequest) {
    const values = new NameMap(named.map(([name]) => [name, this.#getNear(name)]));
    const missing = [...values.keys()].filter((name) => values.get(name) === MISS);
    if (request && this.#context.verifier) {
      const hits = [...values.keys()].filter((name) => values.get(name) !== MISS);
      this.#verifyNear(hits, request);
    }
    if (missing.length > 0) {
      const read = request ? this.#load(missing, request) : this.#wait(this.#levels.getRemote(missing));
      for (const [name, value] of await read) values.set(name, value);
    }
    const found = named.filter(([name]) => values.get(name) !== undefined);
    return new Map(found.map(([name, key]) => [key, values.get(name) as Value]));
  }

  #wait<T>(work: Promise<T>, signal?: AbortSignal): Promise<T> {
    this.#calls.add(work);
    return keepAlive(abortable(work, signal));
  }
}
