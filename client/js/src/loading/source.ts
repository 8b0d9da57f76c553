/** Runs the loaders of a cache, limits them during outages, and encodes their results. */
import { databaseOf } from "../connection/address.js";
import { Overloaded } from "../errors.js";
import { type Levels, STALE_MS } from "../levels.js";
import type { Lifetime, Stored } from "../lifetime.js";
import { messageOf } from "../log.js";
import { NameMap, NameSet } from "../name-map.js";
import { abortable, now, startTimer } from "../runtime.js";
import { recordLoad } from "../stats.js";
import { encode } from "../values/format.js";
import type { Waiter } from "./deadlock.js";
import type { Leases } from "./leases.js";
import { type Origin, outerLoads, runAsLoad, sharesDatabase } from "./nesting.js";
import { Semaphore } from "./semaphore.js";
import type { Witness } from "./witness.js";

/** Loads of a key inside its own loader. An asynchronous recursion would not overflow the stack. */
const RECURSIONS_MAX = 32;
/** Further values after their soft deadline are reloaded by later reads. */
const BACKGROUND_RELOADS_MAX = 16;

export interface LoadRequest {
  /** A name that the result lacks has no value. Unlike `undefined`, that is not cached. */
  loader: (names: string[], signal: AbortSignal) => Promise<NameMap<unknown>>;
  origin: Origin;
  lifetime: Lifetime;
  signal: AbortSignal | undefined;
  /** For warnings. */
  functionName?: string;
  /** The loader may outlive its call, even without the setting `backgroundReload`. */
  reloadsInBackground?: boolean;
  /** For a single name with a period: see `acquireDue`. */
  isDue?: boolean;
  /** Only the first call of a refreshed key has it, and its refreshes. */
  witness?: Witness;
}

export function loaderOf(name: string, loader: (context: { signal: AbortSignal }) => unknown): LoadRequest["loader"] {
  return async (_, signal) => new NameMap([[name, await loader({ signal })]]);
}

interface LoadMode {
  isDegraded?: boolean;
  isStored?: boolean;
  caller?: Waiter;
  origin?: Origin;
}

export class Source {
  readonly databases: readonly string[];
  private readonly backgroundReloads: Semaphore;
  private readonly degradedLoads: Semaphore;

  constructor(private readonly levels: Levels) {
    this.backgroundReloads = new Semaphore(BACKGROUND_RELOADS_MAX, levels.settings.hungMs);
    this.degradedLoads = new Semaphore(levels.settings.degradedLoadsMax, levels.settings.hungMs);
    this.databases = levels.settings.addresses.map(databaseOf);
  }

  /** Returns true if a loader of this name has led to the current code. */
  isRecursive(name: string): boolean {
    const { length } = outerLoads().filter(
      (load) => load.names.has(name) && sharesDatabase(load.databases, this.databases),
    );
    if (length > RECURSIONS_MAX) throw new RangeError("a loader keeps asking for its own key");
    return length > 0;
  }

  /** A load whose result will be stored outlives its caller. Otherwise short timeouts would keep the cache empty. */
  async load(request: LoadRequest, names: string[], mode: LoadMode = {}) {
    const { isDegraded, isStored } = mode;
    const { counters, settings, log, telemetry } = this.levels;
    const { signal } = request;
    signal?.throwIfAborted();
    counters.loads++;
    if (isDegraded) counters.degradedLoads++;
    const startedAt = now();
    const controller = new AbortController();
    const loading = this.run(names, { ...mode, origin: request.origin }, () =>
      request.loader(names, signal && !isStored ? signal : controller.signal),
    );
    const abort = () => {
      if (!signal?.aborted) return;
      log.warnOnce("a loader without a caller was aborted; if it is only slow, raise `leaseMs`");
      controller.abort(signal.reason);
    };
    const timer =
      signal && isStored ? startTimer(settings.hungMs, () => void abortable(loading, signal).catch(abort)) : undefined;
    try {
      const values = await loading;
      return new NameMap(names.filter((name) => values.has(name)).map((name) => [name, values.get(name)]));
    } catch (error) {
      counters.loadFailures++;
      throw error;
    } finally {
      timer?.close();
      if (telemetry?.meter) recordLoad(telemetry.meter, settings.name, now() - startedAt);
    }
  }

  /** Runs a loader without counting it. */
  run<T>(names: string[], { isDegraded = false, caller, origin }: LoadMode, loader: () => Promise<T>): Promise<T> {
    const { databases } = this;
    const load = { origin, databases, names: new NameSet(names), isDegraded, caller, calls: new Set<Waiter>() };
    return runAsLoad(load, () => this.levels.telemetry?.load(names, loader) ?? loader());
  }

  /** Stores and returns new values. Returns none if the loader fails. */
  async reload(request: LoadRequest, leases: Leases, caller?: Waiter): Promise<NameMap<unknown>> {
    try {
      const values = await this.load(request, leases.names, { isStored: true, caller });
      await leases.fill(this.encode(leases.names, values));
      return new NameMap(leases.names.map((name) => [name, values.get(name)]));
    } catch (error) {
      const isAborted = request.signal?.aborted;
      const effect = leases.haveOldValues ? "the old value is served" : "the key stays missing";
      if (!isAborted) this.levels.log.warnOnce(`a reload failed, so ${effect}: ${messageOf(error)}`);
      // Meanwhile the leases keep all processes from calling a failing source again.
      startTimer(isAborted || !leases.haveOldValues ? 0 : STALE_MS, () => void leases.release());
      return new NameMap();
    }
  }

  async reloadInBackground(request: LoadRequest, leases: Leases): Promise<void> {
    const release = this.backgroundReloads.tryAcquire();
    if (!release) return leases.release();
    // The signal of a request often aborts when its response is complete.
    await this.reload({ ...request, signal: undefined }, leases).finally(release);
  }

  /** Runs a degraded load when it is its turn, so that an outage of the cluster does not overload the source. */
  async withPermit<T>(load: () => Promise<T>): Promise<T> {
    if (outerLoads().some((outer) => outer.isDegraded)) return load();
    const { leaseMs, degradedLoadsMax } = this.levels.settings;
    const release = await this.degradedLoads.acquire(leaseMs);
    if (release) return load().finally(release);
    throw new Overloaded(`the cluster is unavailable, and ${degradedLoadsMax} other loaders are running`);
  }

  /** Leaves out the names whose values cannot be cached, and remembers them. */
  encode(names: string[], values: NameMap<unknown>): NameMap<Stored> {
    const { types, compression } = this.levels.settings;
    const encoded = new NameMap<Stored>();
    for (const [name, value] of values) {
      try {
        encoded.set(name, value === undefined ? null : encode(value, types, compression));
      } catch (error) {
        this.levels.log.warnOnce(`a value is not cached: ${messageOf(error)}`);
      }
    }
    const { unstorable } = this.levels;
    for (const name of names) {
      if (!encoded.has(name)) unstorable.add(name, "uncacheable");
      else if (unstorable.reasonOf(name) === "uncacheable") unstorable.forget(name);
    }
    return encoded;
  }
}
