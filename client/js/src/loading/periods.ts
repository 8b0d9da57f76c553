/**
 * Makes values with a period due. The period is their soft deadline, but `set` and other loads store their own
 * deadlines. So each process checks once per period that the value is not fresh for longer than that.
 */
import type { Levels } from "../levels.js";
import type { Lifetime } from "../lifetime.js";
import { NameMap } from "../name-map.js";
import { now, sleep } from "../runtime.js";

/** Then all are forgotten, which costs each a request. */
const NAMES_COUNT_MAX = 1 << 16;
/** A value of the period can seem fresh for so much longer, as after a failover. */
const CLOCK_ERROR_MS = 100;
/** The shortest soft time to live. */
const SOFT_MS_MIN = 1;

interface DueOptions {
  lifetime: Lifetime;
  dueInMs: number;
  isUntraced: boolean;
}

/** The times of the checks, for the keys that only reads reload. */
export class Periods {
  private readonly checkTimes = new NameMap<number>();

  /**
   * Once per period, returns the time for which a value of another writer may stay fresh. At the first call, that value
   * may be new, so it gets a period. Later, the reload is due, as it would be without the write.
   */
  check(name: string, periodMs: number): number | undefined {
    const time = now();
    const checkAt = this.checkTimes.get(name);
    if (checkAt !== undefined && time < checkAt) return undefined;
    if (this.checkTimes.size >= NAMES_COUNT_MAX) this.checkTimes.clear();
    this.checkTimes.set(name, time + periodMs);
    return checkAt === undefined ? periodMs : 0;
  }
}

/**
 * Like `Levels.acquire`. But a value that is fresh for longer than the period becomes stale after `dueInMs`, and gets
 * the tags of the lifetime. It stays readable, so no caller waits for its reload.
 */
export async function acquireDue(levels: Levels, name: string, { lifetime, dueInMs, isUntraced }: DueOptions) {
  const lookups = await levels.acquire([name], { isUntraced });
  const lookup = lookups.get(name)!;
  if (lookup.kind !== "hit" || lookup.isStale || lookup.usableMs <= lifetime.periodMs! + CLOCK_ERROR_MS) return lookups;
  const { stored, livesMs } = lookup;
  // The condition keeps this from undoing a write or an invalidation.
  if (stored)
    await levels.attempt([["HOARD.SET", name, stored, ...lifetime.options(livesMs, dueInMs), "IFEQ", stored]]);
  // A negative entry has no stale state.
  else if (dueInMs === 0) await levels.attempt([["DEL", name]]);
  levels.invalidations.dropNear("KEY", [name]);
  if (dueInMs > 0) return lookups;
  await sleep(2 * SOFT_MS_MIN);
  return levels.acquire([name], { isUntraced: true });
}
