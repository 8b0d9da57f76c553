/**
 * One call with a loader, after the near cache has missed. Concurrent misses of a key share one load, in all processes.
 *
 * - A call runs only its own loader, in its own continuation, so the loader sees the context of its caller.
 * - A follower uses a result only if it arrived before the lookup was sent, the loader started, or an accepted fill
 *   was sent. So no caller gets a value or an error older than a write that was acknowledged before its call.
 * - A call ends its own flights before it waits for others, so batches cannot deadlock.
 */
import { CacheError, WrongServer } from "../errors.js";
import { type Grant, type Levels, type Lookup, MISS } from "../levels.js";
import type { Stored } from "../lifetime.js";
import type { RunningWork } from "../running-work.js";
import { now, sleep } from "../runtime.js";
import { decode } from "../values/format.js";
import type { Flight, Flights, Outcome } from "./flights.js";
import { Leases } from "./leases.js";
import { outerLoads } from "./nesting.js";
import type { LoadRequest, Source } from "./source.js";

/** Pauses between lookups while another process loads. `HOARD.WAIT` would block the shared connection. */
const POLL_MS_MIN = 5;
const POLL_MS_MAX = 50;
/** A caller then loads without a lease. More than two, so that only one caller loads after a loader has hung. */
const WAIT_LEASES_MAX = 2.5;
/** The same for a call inside a loader, which may be part of a deadlock. */
const NESTED_WAIT_MS_MAX = 1000;

/** The state that the calls of a cache share. */
export interface CallContext {
  levels: Levels;
  flights: Flights;
  source: Source;
  running: RunningWork;
}

export class Call {
  private readonly values = new Map<string, unknown>();
  /** The flights that this call must end. */
  private readonly owned = new Map<string, Flight>();
  private readonly startedAt = now();
  private readonly isNested = outerLoads().length > 0;
  private readonly arrivedAt: number;
  private readonly givesUpAt: number;

  constructor(
    private readonly context: CallContext,
    private readonly request: LoadRequest,
  ) {
    this.arrivedAt = context.flights.tick();
    const waitMs = WAIT_LEASES_MAX * context.levels.settings.leaseMs;
    this.givesUpAt = this.startedAt + (this.isNested ? Math.min(waitMs, NESTED_WAIT_MS_MAX) : waitMs);
  }

  /** Returns a value or `undefined` for each of the names, which must differ. */
  async run(names: string[]): Promise<Map<string, unknown>> {
    if (this.isNested) await this.loadAlone(names.filter((name) => this.context.source.isRecursive(name)));
    while (this.values.size < names.length) {
      const followed = this.join(names.filter((name) => !this.values.has(name)));
      await this.completeFlights();
      if (followed.size > 0) await this.follow(followed, new Set(names));
    }
    return this.values;
  }

  /** Starts flights for the names that have none. Returns the outcomes of the others. */
  private join(names: string[]): Map<string, Promise<Outcome>> {
    this.request.signal?.throwIfAborted();
    const { flights, levels } = this.context;
    const time = now();
    // It grows with each takeover. Otherwise the result of a loader that is always slow would reach no follower.
    const deadline = time + Math.max(levels.settings.leaseMs, 2 * (time - this.startedAt));
    const followed = new Map<string, Promise<Outcome>>();
    for (const name of names) {
      const flight = flights.find(name);
      if (flight) followed.set(name, flight.follow(this.isNested ? this.givesUpAt : Infinity));
      else this.owned.set(name, flights.start(name, deadline));
    }
    return followed;
  }

  private async follow(followed: Map<string, Promise<Outcome>>, asked: Set<string>): Promise<void> {
    const alone = [];
    const foreignFailures = new Set<Outcome>();
    for (const [name, promise] of followed) {
      const outcome = await promise;
      if (outcome.kind === "failed" && !foreignFailures.has(outcome)) {
        if (this.arrivedAt < outcome.readAt && outcome.names.every((it) => asked.has(it))) throw outcome.error;
        foreignFailures.add(outcome);
      }
      if (outcome.kind === "hit" || outcome.kind === "loaded") this.accept(name, outcome);
      else if (outcome.kind === "uncacheable" || this.stopsFollowing(outcome)) alone.push(name);
    }
    await this.loadAlone(alone);
  }

  /** Ends a deadlock of nested loads, and a queue of callers that fail one after the other. */
  private stopsFollowing({ kind }: Outcome): boolean {
    return now() >= this.givesUpAt && (this.isNested || kind !== "overdue");
  }

  /** Returns false if this caller may not use the value, or cannot decode it. */
  private accept(name: string, { kind, template, readAt }: Outcome & { kind: "hit" | "loaded" }): boolean {
    const { levels } = this.context;
    const value = this.arrivedAt < readAt ? levels.copy(template) : MISS;
    if (value === MISS) return false;
    this.values.set(name, value);
    if (kind === "hit") levels.counters.clusterHits++;
    else levels.counters.misses++;
    return true;
  }

  private async completeFlights(): Promise<void> {
    const { flights, levels } = this.context;
    try {
      for (let pauseMs = 0; this.owned.size > 0; pauseMs = Math.min(2 * pauseMs || POLL_MS_MIN, POLL_MS_MAX)) {
        if (pauseMs > 0) await sleep(pauseMs);
        this.request.signal?.throwIfAborted();
        const readAt = flights.tick();
        const leaseEndsAt = now() + levels.settings.leaseMs;
        const lookups = await levels.acquire([...this.owned.keys()]);
        this.takeHits(lookups, readAt);
        if (lookups.size > 0) await this.loadAndReload(lookups, leaseEndsAt);
      }
    } finally {
      for (const name of this.owned.keys()) this.endFlight(name, { kind: "abandoned" });
    }
  }

  /** Ends the flights of the hits. Leaves the lookups that need more work. */
  private takeHits(lookups: Map<string, Lookup>, readAt: number): void {
    for (const [name, lookup] of lookups) {
      if (lookup.kind !== "hit") continue;
      const outcome = { kind: lookup.kind, template: lookup.template, readAt };
      if (this.accept(name, outcome)) {
        this.endFlight(name, outcome);
        if (!lookup.grant) lookups.delete(name);
      } else {
        lookups.set(name, { kind: "unreadable", grant: lookup.grant });
      }
    }
  }

  private endFlight(name: string, outcome: Outcome): void {
    this.context.flights.end(name, this.owned.get(name)!, outcome);
    this.owned.delete(name);
  }

  private async loadAndReload(lookups: Map<string, Lookup>, leaseEndsAt: number): Promise<void> {
    const { levels } = this.context;
    const { missing, stale, unleased, unreadable } = plan(lookups, { hasGivenUp: now() >= this.givesUpAt });
    const leasesOf = (grants: Map<string, Grant>) => new Leases(levels, this.request.lifetime, grants, leaseEndsAt);
    // The cluster grants no lease while it has a value.
    const deletions = await levels.attempt(unreadable.map((name) => ["DEL", name]));
    const degraded = unleased.concat(unreadable.filter((_, index) => deletions[index] instanceof CacheError));
    try {
      if (missing.size + degraded.length > 0) await this.load(leasesOf(missing), degraded);
    } catch (error) {
      await leasesOf(stale).release();
      throw error;
    }
    if (stale.size > 0) await this.reload(leasesOf(stale));
  }

  /** The values of the degraded names are not cached: without a lease, no invalidation would reach their load. */
  private async load(leases: Leases, degraded: string[]): Promise<void> {
    const { flights, levels, source } = this.context;
    const names = [...leases.names, ...degraded];
    const isDegraded = degraded.length > 0;
    let loadedAt = Infinity;
    const run = () => {
      loadedAt = flights.tick();
      return source.load(this.request, names, { isDegraded, isStored: degraded.length < names.length });
    };
    levels.counters.misses += names.length;
    const values = await (isDegraded ? source.withPermit(run) : run()).catch(async (error: unknown) => {
      const released = leases.release();
      const failure = { kind: "failed", error, names, readAt: loadedAt } as const;
      if (!this.request.signal?.aborted && !mayBeAbort(error)) for (const name of names) this.endFlight(name, failure);
      // The error may end the process.
      await released;
      throw error;
    });
    const encoded = source.encode(values);
    const filledAt = flights.tick();
    const filled = await leases.fill(encoded);
    for (const name of names) {
      this.values.set(name, values.get(name));
      this.endFlight(name, this.outcomeOf(name, encoded.get(name), filled.has(name) ? filledAt : loadedAt));
    }
  }

  private outcomeOf(name: string, stored: Stored | undefined, readAt: number): Outcome {
    if (stored === undefined) return { kind: "uncacheable" };
    if (!this.owned.get(name)?.hasFollowers) return { kind: "abandoned" };
    return {
      kind: "loaded",
      template: stored ? decode(stored, this.context.levels.settings.types) : undefined,
      readAt,
    };
  }

  /** Loads without the cluster, and without followers. */
  private async loadAlone(names: string[]): Promise<void> {
    if (names.length === 0) return;
    this.context.levels.counters.misses += names.length;
    const values = await this.context.source.load(this.request, names);
    for (const name of names) this.values.set(name, values.get(name));
  }

  /** Replaces values after their soft deadline. Their flights have ended with the old values, so no follower waits. */
  private async reload(leases: Leases): Promise<void> {
    const { levels, source, running } = this.context;
    if (!levels.settings.backgroundReload) {
      for (const [name, value] of await source.reload(this.request, leases)) this.values.set(name, value);
    } else {
      running.add(source.reloadInBackground(this.request, leases));
    }
  }
}

/**
 * Returns true if a signal that the cache does not know may have caused the error. Libraries rename and wrap such
 * errors, and a reason can be any value. A wrong match only costs another load.
 */
function mayBeAbort(error: unknown): boolean {
  const chain = new Set([error]);
  for (const link of chain) {
    if (typeof link !== "object" || link === null) continue;
    const { name, message, constructor, cause, errors } = link as Partial<AggregateError>;
    const texts = [name, message, constructor?.name];
    if (name === "TimeoutError" || texts.some((it) => typeof it === "string" && /abort|cancel/i.test(it))) return true;
    for (const inner of [cause, errors].flat()) chain.add(inner);
  }
  return typeof error !== "object";
}

/** Sorts names by their next step. Those that another process is loading are left out. */
function plan(lookups: Map<string, Lookup>, { hasGivenUp }: { hasGivenUp: boolean }) {
  const missing = new Map<string, Grant>();
  const stale = new Map<string, Grant>();
  const unleased = [];
  const unreadable = [];
  for (const [name, lookup] of lookups) {
    if (lookup.kind === "bypassed" && lookup.error instanceof WrongServer) throw lookup.error;
    if (lookup.grant) (lookup.kind === "hit" ? stale : missing).set(name, lookup.grant);
    else if (lookup.kind === "bypassed" || hasGivenUp) unleased.push(name);
    else if (lookup.kind === "unreadable") unreadable.push(name);
  }
  return { missing, stale, unleased, unreadable };
}
