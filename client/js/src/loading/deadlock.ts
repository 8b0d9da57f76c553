/**
 * Deadlock detection for calls inside loaders, by the rules of the Python package.
 *
 * A short wait for all such calls would repeat each load that is only slow, so a call needs evidence. The wait-for graph
 * of this process is known; other processes are suspected after some time. A wrong suspicion costs a load, and a missed
 * deadlock ends with the lease.
 *
 * Python sees on a stack that a loader waits for a pool. Here, the evidence is the *path* of a call: the code of its own
 * and its outer loaders. A call on another path than the running load may hold a connection that this load lacks.
 */
import { NameMap, NameSet } from "../name-map.js";
import { now, shared, within } from "../runtime.js";
import { type Origin, type OuterLoad, outerLoads, sharesDatabase } from "./nesting.js";

const CHECK_MS = 500;
/** The time for which the loader of a batch waits for other processes. */
const REMOTE_WAIT_MS_MAX = 2000;
/** The same for any loader and a load on another path: two checks, whose timers can be early. */
const OTHER_PATH_WAIT_MS_MAX = 990;

/** The owners of the flights that have missed, in all caches. A detached flight stays here: it still has followers. */
const ownersByName = shared("owners", () => new NameMap<Set<Waiter>>());

/** A call, as a node of the wait-for graph. */
export class Waiter {
  readonly outer = outerLoads();
  /** The names for which the call must not wait for a lease. */
  readonly impatient = new NameSet();
  /** The same, but the call shares a second load with the others on its path. */
  readonly diverted = new NameSet();
  /** Its running loader, which delays all its flights. */
  load?: OuterLoad;
  needsPermit = false;
  private flightsCount = 0;
  private readonly startedAt = now();
  private pathText?: string;

  constructor(
    private readonly databases: readonly string[],
    private readonly missingNames: () => string[],
    private readonly origin: Origin,
  ) {}

  /** It has the source of the functions, because each call may have new closures. */
  get path(): string {
    return (this.pathText ??= [...this.outer.map((load) => load.origin), this.origin]
      .map((it) => it && Function.prototype.toString.call(it))
      .join());
  }

  /** Records that the outer loaders wait for this work. */
  async blockOuter<T>(work: () => Promise<T>): Promise<T> {
    for (const load of this.outer) load.calls.add(this);
    try {
      return await work();
    } finally {
      for (const load of this.outer) load.calls.delete(this);
    }
  }

  own(name: string): void {
    const owners = ownersByName.get(name) ?? new Set();
    if (!owners.has(this)) this.flightsCount++;
    ownersByName.set(name, owners.add(this));
  }

  disown(name: string): void {
    const owners = ownersByName.get(name);
    if (owners?.delete(this)) this.flightsCount--;
    if (owners?.size === 0) ownersByName.delete(name);
  }

  /** Waits for the flights of other calls. Returns false at a deadlock. */
  async waitFor(outcomes: NameMap<Promise<unknown>>): Promise<boolean> {
    const all = Promise.all(outcomes.values());
    while (!this.findDeadlocks(outcomes.keys())) if (await within(all, now() + CHECK_MS)) return true;
    return false;
  }

  /** Adds the names whose loads may wait for this call to `impatient` or `diverted`. Returns true if there are any. */
  findDeadlocks(names: Iterable<string>): boolean {
    const seen = new Set<OuterLoad>();
    let hasFound = false;
    for (const name of names) {
      if (this.leadsBack(name, seen)) this.impatient.add(name);
      else if (!this.diverted.has(name) && this.suspectsOtherPath(name)) this.diverted.add(name);
      else continue;
      seen.clear();
      hasFound = true;
    }
    return hasFound;
  }

  /** Also ends the suspicious waits for other processes. Their owners then load once for all followers. */
  private leadsBack(start: string, seen: Set<OuterLoad>): boolean {
    const hasPermit = this.outer.some((load) => load.isDegraded);
    const edges = [{ name: start, databases: this.databases }];
    for (const { name, databases } of edges) {
      const owners = Waiter.ownersOf(name, databases);
      const isRemote = owners.every((owner) => !owner.load);
      for (const { load, needsPermit, impatient } of owners) {
        if (load ? this.outer.includes(load) : needsPermit && hasPermit) return true;
        if (isRemote && this.suspectsOtherProcess()) impatient.add(name);
        if (!load || seen.has(load)) continue;
        seen.add(load);
        for (const call of load.calls) {
          for (const name of call.missingNames()) edges.push({ name, databases: call.databases });
        }
      }
    }
    return false;
  }

  private static ownersOf(name: string, databases: readonly string[]): Waiter[] {
    return [...(ownersByName.get(name) ?? [])].filter((it) => sharesDatabase(it.databases, databases));
  }

  private suspectsOtherPath(name: string): boolean {
    if (now() - this.startedAt < OTHER_PATH_WAIT_MS_MAX) return false;
    // The owner of a second load is no evidence against the first.
    const first = Waiter.ownersOf(name, this.databases).filter((it) => it.load && !it.diverted.has(name));
    return first.length > 0 && first.every((owner) => owner.path !== this.path);
  }

  /** Unless the data has a cycle, each cycle of loads contains a batch. */
  private suspectsOtherProcess(): boolean {
    const batch = this.outer.find((load) => load.names.size > 1 || (load.caller?.flightsCount ?? 0) > 1);
    return batch !== undefined && now() - (batch.remoteSince ??= now()) > REMOTE_WAIT_MS_MAX;
  }
}
