/** Cached functions: their options, calls and invalidations. */
import { MISS } from "../levels.js";
import { Lifetime, type SetOptions } from "../lifetime.js";
import { type Refresh, parseRefresh } from "../loading/refreshes.js";
import { type LoadRequest, loaderOf } from "../loading/source.js";
import { Witness } from "../loading/witness.js";
import type { Log } from "../log.js";
import { type Settings, checkBoolean, checkOptions } from "../settings.js";
import { copyOf } from "../values/template.js";
import { unpack } from "../values/unpack.js";
import { argumentsCountMaxOf, isIteration, snapshotOf, trimUndefined } from "./arguments.js";
import { type CallKey, FunctionKeys } from "./keys.js";
import type { Claim, FunctionNames } from "./names.js";

const ITERATION_ADVICE = "write list.map((it) => f(it)), or use the option `key`";

export interface CachedOptions<Args extends unknown[], This = unknown> extends Omit<SetOptions, "tags"> {
  /** Returns the data that the result depends on. Default: all arguments. `this` is forwarded only with this option. */
  key?: (this: This, ...args: Args) => unknown;
  tags?: readonly string[] | ((this: This, ...args: Args) => readonly string[]);
  /** Calls that differ only in the order of properties, maps and sets share their result. Default: false. */
  sortKeys?: boolean;
  /**
   * A period in milliseconds. One of all processes reloads each result once per period, as long as it is read. A
   * refresh has the `AsyncLocalStorage` of the first call, and copies of the arguments that form the key. If it fails,
   * it is logged and repeated. A result lives for at least two periods, unless you set `ttlMs`.
   */
  refresh?: number | Refresh;
}

export interface CachedFunction<Args extends unknown[], Result, This = unknown> {
  (this: This, ...args: Args): Promise<Result>;
  /**
   * Deletes the result for these arguments, in any order of their properties, maps and sets. If `key` uses `this`, write
   * `invalidate.call(object, …)`.
   */
  invalidate(...args: Args): Promise<boolean>;
  /** Stops the refreshes of this result by this cache, until the next call. A running one is still stored. */
  stopRefreshing(...args: Args): void;
}

/** The parts of a cache that its functions use. */
export interface Backend {
  settings: Settings;
  log: Log;
  names: FunctionNames;
  nameOf(key: string): string;
  /** Returns a value from the near cache, or `MISS`. */
  getNear(name: string): unknown;
  isRefreshed(name: string): boolean;
  /** Returns true if a call would start the refreshes of this name. */
  startsRefreshes(name: string): boolean;
  /** Completes a call after `getNear`. With a refresh, it registers the name. */
  read(name: string, near: unknown, request: LoadRequest, refresh?: Required<Refresh>): Promise<unknown>;
  stopRefreshing(key: string): void;
  deleteMany(keys: string[]): Promise<number>;
  invalidateTag(tag: string): Promise<void>;
}

type Original = (this: unknown, ...args: unknown[]) => unknown;

export function cacheFunction(backend: Backend, name: string, original: Original, options: CachedOptions<unknown[]>) {
  if (typeof name !== "string" || !/^[^(]+$/.test(name) || typeof original !== "function") {
    throw new TypeError('cached needs a name without "(", and a function, as in cached("byEmail", findUser)');
  }
  checkOptions(options, ["key", "tags", "ttlMs", "softTtlMs", "sortKeys", "refresh"]);
  const calls = new Calls(backend, name, original, { ...options });

  async function cached(this: unknown, ...args: unknown[]): Promise<unknown> {
    return await calls.call(this, args);
  }

  function invalidate(this: unknown, ...args: unknown[]): Promise<boolean> {
    // In `shop.price.invalidate()`, `this` is not the shop. A `key` that needs the shop must fail, not miss the entry.
    return calls.invalidate(this === cached ? undefined : this, args);
  }

  function stopRefreshing(this: unknown, ...args: unknown[]): void {
    backend.stopRefreshing(calls.identify(this === cached ? undefined : this, args).key);
  }

  return Object.assign(cached, { invalidate, stopRefreshing });
}

interface Invocation extends CallKey {
  self: unknown;
  args: unknown[];
}

class Calls {
  private readonly keys: FunctionKeys;
  private readonly refresh?: Required<Refresh>;
  private readonly argumentsCountMax: number;
  private claim: Claim;

  constructor(
    private readonly backend: Backend,
    private readonly name: string,
    private readonly original: Original,
    private readonly options: CachedOptions<unknown[]>,
  ) {
    const { name: cacheName, types } = backend.settings;
    const { key, refresh, softTtlMs, sortKeys } = options;
    this.keys = new FunctionKeys(name, { cacheName, types, sortKeys: checkBoolean("sortKeys", sortKeys) });
    if (refresh !== undefined) {
      if (softTtlMs !== undefined) throw new TypeError("`refresh` replaces `softTtlMs`; use only one of them");
      this.refresh = parseRefresh(refresh);
    }
    this.argumentsCountMax = key ? Infinity : argumentsCountMaxOf(original);
    this.claim = backend.names.claim(name, original);
  }

  /** Returns the result, or a promise of it. */
  call(receiver: unknown, args: unknown[]): unknown {
    const call = this.identify(receiver, args);
    if (this.mayBeIteration(args)) {
      // It may also be an ordinary call, so it must not fail.
      this.backend.log.warnOnce(
        `a call of ${this.name} with an item, its index and its array is not cached; ${ITERATION_ADVICE}`,
      );
      return this.loaderOf(call)();
    }
    return this.claim.signal ? this.readInDevelopment(call) : this.read(call);
  }

  async invalidate(receiver: unknown, args: unknown[]): Promise<boolean> {
    const call = this.identify(receiver, this.mayBeIteration(args) ? [args[0]] : args);
    const tag = this.keys.tagOf(call);
    const [count] = await Promise.all([
      this.backend.deleteMany(tag ? [call.key] : this.keys.allOrdersOf(call)),
      tag && this.backend.invalidateTag(tag),
    ]);
    return count > 0;
  }

  private mayBeIteration(args: unknown[]): boolean {
    return (
      isIteration(args) &&
      !this.options.key &&
      this.original.length < args.length &&
      this.argumentsCountMax === Infinity
    );
  }

  identify(receiver: unknown, args: unknown[]): Invocation {
    trimUndefined(args);
    if (args.length > this.argumentsCountMax) {
      throw new TypeError(`${this.name} got surplus arguments, so \`invalidate\` would miss it; ${ITERATION_ADVICE}`);
    }
    const self = this.options.key ? receiver : undefined;
    const { key, packed } = this.keyOf(self, args);
    return { key, packed, self, args };
  }

  private keyOf(self: unknown, args: unknown[]): CallKey {
    if (!this.options.key) return this.keys.keyOf(args);
    const selected = this.options.key.apply(self, args);
    if (selected === undefined) throw new TypeError(`\`key\` of ${this.name} returned undefined`);
    return this.keys.keyOf([selected]);
  }

  private read(call: Invocation): unknown {
    const { backend, refresh } = this;
    const { tags, ttlMs, softTtlMs } = this.options;
    const ownTags = typeof tags === "function" ? tags.apply(call.self, call.args) : tags;
    // Before the lookup, so that a hit and a miss reject the same calls.
    const lifetime = new Lifetime(backend.settings, { ttlMs, softTtlMs, tags: ownTags }, refresh?.everyMs);
    const name = backend.nameOf(call.key);
    const witness = refresh && this.options.key && backend.startsRefreshes(name) ? new Witness() : undefined;
    const near = witness ? MISS : backend.getNear(name);
    if (near !== MISS && backend.settings.verify === 0 && (!refresh || backend.isRefreshed(name))) return near;
    const tag = this.keys.tagOf(call);
    if (tag) lifetime.addTag(tag);
    const request = {
      loader: loaderOf(name, this.loaderOf(call)),
      origin: this.original,
      functionName: this.name,
      lifetime,
      signal: this.claim.signal,
      reloadsInBackground: refresh !== undefined,
      witness,
    };
    return backend.read(name, near, request, refresh);
  }

  /** A call that another function interrupts by a takeover runs without the cache. */
  private async readInDevelopment(call: Invocation): Promise<unknown> {
    // Next.js has a copy of a module for its pages, and one for its routes. Both stay in use.
    this.claim = this.backend.names.claim(this.name, this.original);
    const { signal, isCleared } = this.claim;
    try {
      if ((!isCleared || (await isCleared)) && !signal?.aborted) return await this.read(call);
    } catch (error) {
      if (!signal?.aborted || error !== signal.reason) throw error;
    }
    return this.loaderOf(call)();
  }

  /** The function runs after a lookup. By then, the caller may have changed the objects that the key was made of. */
  private loaderOf(call: Invocation): () => unknown {
    const { self, args, packed } = call;
    const { types } = this.backend.settings;
    if (this.options.key) return this.refresh ? this.checkedLoaderOf(call) : () => this.original.apply(self, args);
    return () => this.original.apply(self, packed ? (copyOf(unpack(packed, types)) as unknown[]) : args);
  }

  /** The key may depend on `this`, or on another object that cannot be copied. Its result must not get the old key. */
  private checkedLoaderOf({ key, self, args }: Invocation): () => Promise<unknown> {
    const hasSameKey = (others: unknown[]) => {
      try {
        return this.keyOf(self, others).key === key;
      } catch {
        return false;
      }
    };
    const createArguments = snapshotOf(args, this.backend.settings.types, hasSameKey);
    const check = () => {
      if (hasSameKey(createArguments())) return;
      this.backend.stopRefreshing(key);
      throw new TypeError(`an object in the key of ${this.name} has changed since the call; pass plain data instead`);
    };
    return async () => {
      check();
      const result = await this.original.apply(self, createArguments());
      check();
      return result;
    };
  }
}
