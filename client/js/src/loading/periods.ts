/**
 * Finds values with a period that are due. The period is their soft deadline, but `set` and other loads store their own
 * deadlines. So each process checks once per period that the value is not fresh for longer than that.
 */
import type { Levels } from "../levels.js";
import { NameMap } from "../name-map.js";
import { now } from "../runtime.js";

/** Then all are forgotten, which costs each a request. */
const NAMES_COUNT_MAX = 1 << 16;
/** A value of the period can seem fresh for so much longer, as after a failover. */
const CLOCK_ERROR_MS = 100;
/** Appended to a name, for the lease to replace a fresh value. All libraries use it. */
const SIBLING_SUFFIX = "\0refresh";

/** The times of the checks, for the keys that only reads reload. */
export class Periods {
  private readonly checkTimes = new NameMap<number>();

  /** Returns true once per period. Not at the first call: a value of another writer may be new, so it gets a period. */
  check(name: string, periodMs: number): boolean {
    const time = now();
    const checkAt = this.checkTimes.get(name);
    if (checkAt !== undefined && time < checkAt) return false;
    if (this.checkTimes.size >= NAMES_COUNT_MAX) this.checkTimes.clear();
    this.checkTimes.set(name, time + periodMs);
    return checkAt !== undefined;
  }
}

/**
 * Like `Levels.acquire`. But the cluster grants no lease for a value that is fresh for longer than the period, so that
 * gets the lease of a sibling key. Rejected: a deletion lets callers wait, and storing it with a deadline drops its tags.
 */
export async function acquireDue(levels: Levels, name: string, periodMs: number, options: { isUntraced: boolean }) {
  const lookups = await levels.acquire([name], options);
  const lookup = lookups.get(name)!;
  if (lookup.kind !== "hit" || lookup.isStale || lookup.usableMs <= periodMs + CLOCK_ERROR_MS) return lookups;
  if (!lookup.stored) {
    // No condition tells a negative entry from a key that was deleted meanwhile.
    await levels.attempt([["DEL", name]]);
    levels.invalidations.dropNear("KEY", [name]);
    return levels.acquire([name], { isUntraced: true });
  }
  const sibling = name + SIBLING_SUFFIX;
  const grant = (await levels.acquire([sibling], { isUntraced: true })).get(sibling)!.grant;
  if (grant) lookups.set(name, { ...lookup, grant: { token: grant.token, current: lookup.stored, sibling } });
  return lookups;
}
