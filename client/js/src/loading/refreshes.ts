/**
 * Periodic refresh of the results of cached functions that are in use. The period is the soft deadline of the value.
 * Each process looks the key up at that time, and the cluster grants the lease to one of them.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { NameMap } from "../name-map.js";
import { now, startTimer, within } from "../runtime.js";
import { checkOptions, checkRange } from "../settings.js";
import { outsideTrace } from "../telemetry/api.js";
import type { CallContext } from "./call.js";
import { Leases } from "./leases.js";
import { outsideLoads } from "./nesting.js";
import { acquireDue } from "./periods.js";
import { Semaphore } from "./semaphore.js";
import type { LoadRequest } from "./source.js";

const IDLE_EXTRA_MS = 1000;
/** While another process loads. */
const CHECKS_PER_PERIOD = 4;
/** Each retains a timer, a loader and the context of its caller. */
const KEYS_COUNT_MAX = 1 << 16;

export interface Refresh {
  /** The period, at least 1. */
  everyMs: number;
  /** This process stops refreshing a cached function's result that it has not read for so long. Default: a period and a second. */
  idleMs?: number;
}

interface Registration extends Required<Refresh> {
  name: string;
  request: LoadRequest;
  inCallerContext: <T>(work: () => T) => T;
  readAt: number;
  timer?: NodeJS.Timeout;
}

export function parseRefresh(period: Refresh | number): Required<Refresh> {
  const range = { min: 1, max: Number.MAX_SAFE_INTEGER };
  const refresh = typeof period === "object" ? period : { everyMs: checkRange("refresh", period, range) };
  checkOptions(refresh, ["everyMs", "idleMs"]);
  const everyMs = checkRange("everyMs", refresh.everyMs, range);
  const idleMs = checkRange("idleMs", refresh.idleMs ?? everyMs + IDLE_EXTRA_MS, { min: 0, max: Infinity });
  return { everyMs, idleMs };
}

export class Refreshes {
  private readonly registrations = new NameMap<Registration>();
  private readonly permits: Semaphore;

  constructor(private readonly context: CallContext) {
    const { refreshesMax, hungMs } = context.levels.settings;
    this.permits = new Semaphore(refreshesMax, hungMs);
  }

  /** Keeps an earlier registration. The checks begin after the first read, so that its caller runs the first load. */
  register(name: string, refresh: Required<Refresh>, request: LoadRequest, firstRead: Promise<unknown>): void {
    if (this.registrations.has(name)) return;
    if (this.registrations.size >= KEYS_COUNT_MAX) {
      return this.context.levels.log.warnOnce(`${KEYS_COUNT_MAX} keys are refreshed; only reads reload further ones`);
    }
    const registration = { ...refresh, name, request, inCallerContext: AsyncLocalStorage.snapshot(), readAt: now() };
    this.registrations.set(name, registration);
    const start = (pauseMs: number) => {
      this.touch(name);
      this.schedule(registration, pauseMs);
    };
    firstRead.then(
      () => start(0),
      () => start(refresh.everyMs),
    );
  }

  hasRoomFor(name: string): boolean {
    return !this.registrations.has(name) && this.registrations.size < KEYS_COUNT_MAX;
  }

  has(name: string): boolean {
    return this.registrations.has(name);
  }

  touch(name: string): void {
    const registration = this.registrations.get(name);
    if (registration) registration.readAt = now();
  }

  stop(name: string): void {
    this.registrations.get(name)?.timer?.close();
    this.registrations.delete(name);
  }

  stopPrefix(prefix: string): void {
    for (const name of this.registrations.keys()) if (name.startsWith(prefix)) this.stop(name);
  }

  private isCurrent(registration: Registration): boolean {
    return this.registrations.get(registration.name) === registration;
  }

  private schedule(registration: Registration, pauseMs: number): void {
    if (this.isCurrent(registration)) registration.timer = startTimer(pauseMs, () => void this.check(registration));
  }

  private async check(registration: Registration): Promise<void> {
    const { levels, running } = this.context;
    const release = await this.permits.acquire(Infinity);
    try {
      if (!this.isCurrent(registration)) return;
      if (now() >= registration.readAt + registration.idleMs) return this.stop(registration.name);
      const refreshing = within(this.refreshIfDue(registration), now() + levels.settings.hungMs);
      running.add(refreshing);
      this.schedule(registration, (await refreshing) ?? registration.everyMs);
    } finally {
      release?.();
    }
  }

  /** Returns the pause until the next check. Loads nothing that could not be stored. */
  private async refreshIfDue(registration: Registration): Promise<number> {
    const { name, request, everyMs, inCallerContext } = registration;
    const { levels, source } = this.context;
    if (levels.unstorable.reasonOf(name)) return everyMs;
    const leaseEndsAt = now() + levels.settings.leaseMs;
    const lookup = (await acquireDue(levels, name, everyMs, { isUntraced: true })).get(name)!;
    const leases = lookup.grant && new Leases(levels, request, new NameMap([[name, lookup.grant]]), leaseEndsAt);
    if (request.witness?.refutes(lookup)) {
      if (this.isCurrent(registration)) this.stop(name);
      await leases?.release();
      return everyMs;
    }
    if (leases) {
      const reload = () => source.reload(request, leases);
      const traced = () => levels.telemetry?.refresh([name], reload) ?? reload();
      // The trace of the first caller would never end.
      await inCallerContext(() => outsideLoads(() => outsideTrace(traced)));
      return everyMs;
    }
    if (lookup.kind === "hit" && !lookup.isStale) return Math.min(lookup.usableMs, everyMs);
    return lookup.kind === "bypassed" ? everyMs : everyMs / CHECKS_PER_PERIOD;
  }
}
