/**
 * The clock, timers and process-wide state. They work under fake timers, and retain no request of the application.
 *
 * No timer or socket of this package keeps the process alive. Only `keepAlive` does, while a caller waits.
 */
import { AsyncResource } from "node:async_hooks";
import timers from "node:timers";

export const VERSION = "0.1.7";
/** Node.js fires a longer timer at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Returns one value for all copies of this release in a process: ESM, CommonJS, and those in bundles. */
export function shared<T>(name: string, create: () => T): T {
  const registry = globalThis as Record<symbol, T | undefined>;
  return (registry[Symbol.for(`scatterhoard@${VERSION}/${name}`)] ??= create());
}

const realTimers = shared("timers", () => ({ start: timers.setTimeout, repeat: timers.setInterval }));

/** Jest reports each resource as an open handle, unless `hasRef` denies it. */
class Context extends AsyncResource {
  hasRef(): boolean {
    return false;
  }
}

const contextOfImport = shared("context", () => new Context("scatterhoard"));

/** Returns monotonic milliseconds. Test frameworks freeze `performance` and `hrtime`, but not this clock. */
export function now(): number {
  return process.uptime() * 1000;
}

/** Runs a function outside the `AsyncLocalStorage` of its caller. */
export function detached<T>(work: () => T): T {
  return contextOfImport.runInAsyncScope(work);
}

export function startTimer(delayMs: number, onEnd: () => void): NodeJS.Timeout {
  return detached(() => realTimers.start(onEnd, Math.min(Math.max(Math.ceil(delayMs), 1), TIMER_MS_MAX)).unref());
}

export function sleep(delayMs: number): Promise<void> {
  return new Promise((resolve) => startTimer(delayMs, resolve));
}

/** Returns the result of the promise, or `undefined` at the deadline. */
export function within<T>(promise: Promise<T>, deadline: number): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = startTimer(deadline - now(), () => resolve(undefined));
    void promise.then(resolve, reject).then(() => timer.close());
  });
}

let waitingCount = 0;
let keepAliveTimer: NodeJS.Timeout | undefined;

/** Keeps the process running until the promise settles. */
export async function keepAlive<T>(promise: Promise<T>): Promise<T> {
  keepAliveTimer ??= detached(() => realTimers.repeat(() => undefined, TIMER_MS_MAX));
  if (waitingCount++ === 0) keepAliveTimer.ref();
  try {
    return await promise;
  } finally {
    if (--waitingCount === 0) keepAliveTimer.unref();
  }
}

/** Calls share one listener, because Node.js warns of many. `AbortSignal.any` would leak on a long-lived signal. */
const abortsBySignal = new WeakMap<AbortSignal, Set<() => void>>();

function abortCalls(this: AbortSignal): void {
  for (const abort of abortsBySignal.get(this) ?? []) abort();
}

/** Rejects as soon as the signal aborts. The work continues, and its error is then ignored. */
export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason as Error);
    if (signal.aborted) abort();
    const aborts = abortsBySignal.getOrInsertComputed(signal, () => new Set()).add(abort);
    if (aborts.size === 1) signal.addEventListener("abort", abortCalls);
    void work.then(resolve, reject).then(() => {
      aborts.delete(abort);
      if (aborts.size === 0) signal.removeEventListener("abort", abortCalls);
    });
  });
}
