/**
 * One call with a loader, after the near cache has missed. Concurrent misses of a key share one load, in all processes.
 *
 * - A call runs only its own loader, in its own continuation, so the loader sees the context of its caller.
 * - A follower uses a result only if it arrived before the lookup was sent, the loader started, or an accepted fill
 *   was sent. So no caller gets a value or an error older than a write that was acknowledged before its call.
 * - A call ends its own flights before it waits for others, so batches cannot deadlock.
 * - A call that stops waiting still looks its key up. If another caller has the lease, it loads and stores nothing.
 */
import { CacheError, WrongServer } from "../errors.js";
import { type Grant, type Levels, type Lookup, MISS } from "../levels.js";
import type { Stored } from "../lifetime.js";
import { NameMap, NameSet } from "../name-map.js";
import type { RunningWork } from "../running-work.js";
import { now, sleep } from "../runtime.js";
import { decode } from "../values/format.js";
import type { Template } from "../values/template.js";
import { Waiter } from "./deadlock.js";
import { Flight, type Flights, type Outcome } from "./flights.js";
import { Leases } from "./leases.js";
import { acquireDue } from "./periods.js";
import type { LoadRequest, Source } from "./source.js";
import type { Verifier } from "./verifier.js";

/** Pauses between lookups while another process loads. `HOARD.WAIT` would block the shared connection. */
const POLL_MS_MIN = 5;
const POLL_MS_MAX = 50;
/** A caller then loads without a lease. More than two, so that only one caller loads after a loader has hung. */
const WAIT_LEASES_MAX = 2.5;
/** A caller stops waiting after this many loads that gave it no result. A single failure causes no stampede. */
const FRUITLESS_WAITS_MAX = 2;

/** The state that the calls of a cache share. */
export interface CallContext {
  levels: Levels;
  flights: Flights;
  source: Source;
  /** The loads that no caller waits for. */
  running: RunningWork;
  verifier: Verifier | undefined;
}

export class Call {
  private readonly values = new NameMap<unknown>();
  private freshHits?: NameMap<Template>;
  /** The flights that this call must end. */
  private readonly owned = new NameMap<Flight>();
  private readonly startedAt = now();
  private readonly arrivedAt: number;
  private readonly givesUpAt: number;
  private readonly waiter: Waiter;
  private readonly isNested: boolean;
  /** The time that each lease of another caller had left at the last lookup. */
  private readonly leasesLeftMs = new NameMap<number>();
  private fruitlessWaitsCount = 0;

  /** The names must differ. */
  constructor(
    private readonly context: CallContext,
    private readonly request: LoadRequest,
    private readonly names: string[],
  ) {
    this.arrivedAt = context.flights.tick();
    this.waiter = new Waiter(context.source.databases, () => this.missingNames(), request.origin);
    this.isNested = this.waiter.outer.length > 0;
    const { leaseMs, nestedWaitMs } = context.levels.settings;
    this.givesUpAt = this.startedAt + Math.min(WAIT_LEASES_MAX * leaseMs, this.isNested ? nestedWaitMs : Infinity);
  }

  /** Returns a value or `undefined` for each name. */
  run(): Promise<NameMap<unknown>> {
    return this.isNested ? this.waiter.blockOuter(() => this.collect()) : this.collect();
  }

  private async collect(): Promise<NameMap<unknown>> {
    const { names } = this;
    if (this.isNested) await this.loadAlone(names.filter((name) => this.context.source.isRecursive(name)));
    while (this.values.size < names.length) {
      const followed = this.join(this.missingNames());
      await this.completeFlights();
      if (followed.size === 0) continue;
      if (!this.isNested || (await this.waiter.waitFor(followed))) await this.follow(followed, new NameSet(names));
    }
    if (this.freshHits && !this.request.signal?.aborted) this.context.verifier?.sample(this.freshHits, this.request);
    return this.values;
  }

  private missingNames(): string[] {
    return this.names.filter((name) => !this.values.has(name));
  }

  private isPatient(name: string): boolean {
    return this.fruitlessWaitsCount < FRUITLESS_WAITS_MAX && !this.waiter.impatient.has(name);
  }

  /** No name of a key begins with a colon. */
  private flightNameOf(name: string): string {
    return this.waiter.diverted.has(name) ? `:${this.waiter.path}:${name}` : name;
  }

  /** Starts flights for the names that have none to wait for. Returns the outcomes of the others. */
  private join(names: string[]): NameMap<Promise<Outcome>> {
    this.request.signal?.throwIfAborted();
    const { flights, levels } = this.context;
    const time = now();
    // It grows with each takeover. Otherwise the result of a loader that is always slow would reach no follower.
    const deadline = time + Math.max(levels.settings.leaseMs, 2 * (time - this.startedAt));
    const followed = new NameMap<Promise<Outcome>>();
    for (const name of names) {
      const key = this.flightNameOf(name);
      const flight = flights.find(key);
      if (!flight) {
        this.owned.set(name, flights.start(key, deadline));
      } else if (this.isPatient(name) && levels.unstorable.reasonOf(name) !== "uncacheable") {
        followed.set(name, flight.follow(this.isNested ? this.givesUpAt : Infinity));
      } else {
        this.owned.set(name, new Flight(key, deadline));
      }
    }
    return followed;
  }

  private async follow(followed: NameMap<Promise<Outcome>>, asked: NameSet): Promise<void> {
    const alone = [];
    const foreignFailures = new Set<Outcome>();
    for (const [name, promise] of followed) {
      const outcome = await promise;
      if (outcome.kind === "failed" && !foreignFailures.has(outcome)) {
        if (this.arrivedAt < outcome.readAt && outcome.names.every((it) => asked.has(it))) throw outcome.error;
        foreignFailures.add(outcome);
      }
      if (outcome.kind === "interrupted") foreignFailures.add(outcome);
      if (outcome.kind === "hit" || outcome.kind === "loaded") this.accept(name, outcome);
      else if (outcome.kind === "uncacheable" || this.stopsFollowing(outcome)) alone.push(name);
    }
    if (foreignFailures.size > 0) this.fruitlessWaitsCount++;
    await this.loadAlone(alone);
  }

  /** Ends a deadlock that was not detected, and a queue of callers that leave one after the other. */
  private stopsFollowing({ kind }: Outcome): boolean {
    return now() >= this.givesUpAt && (this.isNested || kind !== "overdue");
  }

  /** Returns false if this caller may not use the value, or cannot decode it. */
  private accept(name: string, { kind, template, readAt, isStale }: Outcome & { kind: "hit" | "loaded" }): boolean {
    const { levels, verifier } = this.context;
    const value = this.arrivedAt < readAt ? levels.copy(template) : MISS;
    if (value === MISS) return false;
    this.values.set(name, value);
    if (verifier && kind === "hit" && !isStale) (this.freshHits ??= new NameMap()).set(name, template);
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
        const lookups = await this.acquire({ isUntraced: pauseMs > 0 });
        this.takeHits(lookups, readAt);
        if (lookups.size === 0) break;
        for (const name of this.owned.keys()) this.waiter.own(name);
        this.countHandovers(lookups);
        await this.loadAndReload(lookups, leaseEndsAt);
        if (!this.isNested || !this.waiter.findDeadlocks(this.owned.keys())) continue;
        for (const [name, flight] of this.owned) {
          if (flight.name !== this.flightNameOf(name)) this.endFlight(name, { kind: "abandoned" });
        }
      }
    } finally {
      for (const name of this.owned.keys()) this.endFlight(name, { kind: "abandoned" });
    }
  }

  private acquire({ isUntraced }: { isUntraced: boolean }): Promise<NameMap<Lookup>> {
    const { levels } = this.context;
    const { isDue, lifetime } = this.request;
    const names = [...this.owned.keys()];
    if (!isDue) return levels.acquire(names, { isUntraced });
    return acquireDue(levels, names[0]!, lifetime.periodMs!, { isUntraced });
  }

  /** Ends the flights of the hits. Leaves the lookups that need more work. */
  private takeHits(lookups: NameMap<Lookup>, readAt: number): void {
    for (const [name, lookup] of lookups) {
      if (lookup.kind !== "hit") continue;
      const outcome = { kind: lookup.kind, template: lookup.template, readAt, isStale: lookup.isStale };
      if (this.accept(name, outcome)) {
        if (lookup.stored) this.request.witness?.record(lookup.stored);
        this.endFlight(name, outcome);
        if (!lookup.grant) lookups.delete(name);
      } else {
        lookups.set(name, { kind: "unreadable", grant: lookup.grant });
      }
    }
  }

  /** A lease with more time than before is a new one. So the earlier load has stored nothing. */
  private countHandovers(lookups: NameMap<Lookup>): void {
    let hasChanged = false;
    for (const [name, lookup] of lookups) {
      if (lookup.kind !== "leased") continue;
      hasChanged ||= lookup.leftMs > (this.leasesLeftMs.get(name) ?? Infinity);
      this.leasesLeftMs.set(name, lookup.leftMs);
    }
    if (hasChanged) this.fruitlessWaitsCount++;
  }

  private endFlight(name: string, outcome: Outcome): void {
    this.context.flights.end(this.owned.get(name)!, outcome);
    this.owned.delete(name);
    this.waiter.disown(name);
  }

  private async loadAndReload(lookups: NameMap<Lookup>, leaseEndsAt: number): Promise<void> {
    const { levels } = this.context;
    const { missing, stale, unleased, unreadable, busy } = plan(lookups, { hasGivenUp: now() >= this.givesUpAt });
    const unawaited = busy.filter(
      (name) => !this.isPatient(name) || this.waiter.diverted.has(name) || levels.unstorable.reasonOf(name),
    );
    const leasesOf = (grants: NameMap<Grant>) => new Leases(levels, this.request, grants, leaseEndsAt);
    // The cluster grants no lease while it has a value.
    const deletions = await levels.attempt(unreadable.map((name) => ["DEL", name]));
    const degraded = unleased.concat(unreadable.filter((_, index) => deletions[index] instanceof CacheError));
    try {
      if (missing.size + degraded.length + unawaited.length > 0)
        await this.load(leasesOf(missing), degraded, unawaited);
    } catch (error) {
      await leasesOf(stale).release();
      throw error;
    }
    if (stale.size > 0) await this.reload(leasesOf(stale));
  }

  /** Only the values with a lease are cached: no invalidation would reach the load of the others. */
  private async load(leases: Leases, degraded: string[], unawaited: string[]): Promise<void> {
    const { flights, levels, source } = this.context;
    const names = [...leases.names, ...degraded, ...unawaited];
    const isDegraded = degraded.length > 0;
    let loadedAt = Infinity;
    this.waiter.needsPermit = isDegraded;
    const run = () => {
      this.waiter.needsPermit = false;
      loadedAt = flights.tick();
      return source.load(this.request, names, { isDegraded, isStored: leases.names.length > 0, caller: this.waiter });
    };
    levels.counters.misses += names.length;
    const values = await (isDegraded ? source.withPermit(run) : run()).catch(async (error: unknown) => {
      const released = leases.release();
      const failure: Outcome = mayBeAbort(error)
        ? { kind: "interrupted" }
        : { kind: "failed", error, names, readAt: loadedAt };
      if (!this.request.signal?.aborted) for (const name of names) this.endFlight(name, failure);
      // The error may end the process.
      await released;
      throw error;
    });
    const encoded = source.encode(names, values);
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
    if (!levels.settings.backgroundReload && !this.request.reloadsInBackground) {
      for (const [name, value] of await source.reload(this.request, leases, this.waiter)) this.values.set(name, value);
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

/** Sorts names by their next step. Another caller is loading the busy ones. */
function plan(lookups: NameMap<Lookup>, { hasGivenUp }: { hasGivenUp: boolean }) {
  const missing = new NameMap<Grant>();
  const stale = new NameMap<Grant>();
  const unleased = [];
  const unreadable = [];
  const busy = [];
  for (const [name, lookup] of lookups) {
    if (lookup.kind === "bypassed" && lookup.error instanceof WrongServer) throw lookup.error;
    if (lookup.grant) (lookup.kind === "hit" ? stale : missing).set(name, lookup.grant);
    else if (lookup.kind === "bypassed" || hasGivenUp) unleased.push(name);
    else if (lookup.kind === "unreadable") unreadable.push(name);
    else busy.push(name);
  }
  return { missing, stale, unleased, unreadable, busy };
}
