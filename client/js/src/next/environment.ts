/** Connects the handlers to the running Next.js: its release, its phase, and the variables of the process. */
import { AsyncResource } from "node:async_hooks";
import { realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { Unavailable } from "../errors.js";
import { Log } from "../log.js";
import { detached, keepAlive, shared } from "../runtime.js";
import { parseCompression } from "../settings.js";
import { Entries } from "./entries.js";
import { TYPES } from "./values.js";

/** Earlier releases may ignore the lifetime that a handler returns with a page. */
const RELEASE_MIN = "16.4.6";
/** The interface of the handlers changes between major releases. */
const RELEASE_END = "17";

export interface Durations {
  expire?: number;
}

/** Runs requests to the cluster in a span, which is a child of the caller's. A read returns nothing for a miss. */
export type Traced = <T>(operation: string, names: string[], send: () => Promise<T>) => Promise<T>;

/** Throws for an unsupported release. An unknown one, as in a bundle, is accepted. */
export function checkRelease(release = installedRelease()): void {
  if (release === undefined) return;
  const isBefore = (other: string) => release.localeCompare(other, "en", { numeric: true }) < 0;
  if (isBefore(RELEASE_MIN) || !isBefore(RELEASE_END)) {
    throw new Error(
      `scatterhoard supports Next.js from ${RELEASE_MIN} and below ${RELEASE_END}, but this is ${release}`,
    );
  }
}

/** Searches from the program, because a linked package cannot resolve the dependencies of its application. */
function installedRelease(): string | undefined {
  for (const origin of [process.argv[1] ?? "", "package.json"]) {
    try {
      return (createRequire(realpathSync(origin))("next/package.json") as { version: string }).version;
    } catch {
      continue;
    }
  }
  return undefined;
}

/**
 * Makes Next.js ask the handler at each call. Otherwise a request reuses its results after their invalidation, and a
 * cached function that it calls later stores them as fresh. Next.js exempts only the handlers in this internal set,
 * which has no other effect, and exists before it loads a handler.
 *
 * Dating entries from the first `get` of their request is not enough: a request that joins a call makes no `get`.
 */
export function disableResultReuse(handler: object): void {
  const builtIn = (globalThis as Record<symbol, unknown>)[Symbol.for("@next/cache-handlers-built-in")];
  if (builtIn instanceof Set) builtIn.add(handler);
}

export function isBuilding(): boolean {
  return process.env.NEXT_PHASE === "phase-production-build";
}

export function isEnabled(variable: string): boolean {
  const value = process.env[variable] || "false";
  if (!/^(true|1|false|0)$/.test(value)) throw new TypeError(`${variable} must be true or false`);
  return value === "true" || value === "1";
}

/**
 * Runs a call of a handler, unless there is no cluster to use. It runs outside the request, in which Next.js treats
 * the use of clocks and random numbers as dynamic rendering.
 */
export async function withEntries<T>(call: (entries: Entries, traced: Traced) => Promise<T>): Promise<T | undefined> {
  if (isBuilding()) return undefined;
  const { entries } = detached(() => shared("next", () => ({ entries: openEntries() })));
  if (!entries) return undefined;
  const traced = tracedForCaller(entries);
  return detached(() => keepAlive(call(entries, traced)));
}

function tracedForCaller({ telemetry, journal }: Entries): Traced {
  const caller = new AsyncResource("scatterhoard");
  return async (operation, names, send) => {
    // No call fails during an outage, but its span does.
    const sendAndCheck = async () => [await detached(send), journal.isAvailable || new Unavailable("outage")] as const;
    const isHit = operation === "HMGET" ? ([found]: readonly unknown[]) => found !== undefined : undefined;
    const [result] = await caller.runInAsyncScope(() => telemetry.request(operation, names, sendAndCheck, isHit));
    return result;
  };
}

/** Without durations, entries expire at once. Durations without `expire` only make them stale. */
export async function invalidate(tags: readonly string[], durations: Durations | undefined): Promise<void> {
  const seconds = durations ? (durations.expire ?? Infinity) : 0;
  await withEntries(({ journal }, traced) =>
    traced("EVAL", [], () => journal.invalidate(tags, seconds > 0 ? seconds : 0)),
  );
}

function openEntries(): Entries | undefined {
  const name = process.env.SCATTERHOARD_NAME;
  const urls = process.env.SCATTERHOARD_URL?.match(/[^\s,]+/g);
  if (!urls) {
    new Log(name || "next").warn("nothing is cached, because SCATTERHOARD_URL is not set");
    return undefined;
  }
  if (!name) throw new TypeError("SCATTERHOARD_NAME is not set; each site needs its own, because it prefixes the keys");
  const timeoutMs = process.env.SCATTERHOARD_TIMEOUT_MS;
  const compression = parseCompression("SCATTERHOARD_COMPRESSION", process.env.SCATTERHOARD_COMPRESSION || undefined);
  return new Entries({
    urls,
    name,
    compression,
    timeoutMs: timeoutMs ? Number(timeoutMs) : undefined,
    preferLeader: isEnabled("SCATTERHOARD_PREFER_LEADER"),
    types: TYPES,
    metrics: isEnabled("SCATTERHOARD_METRICS"),
    spans: isEnabled("SCATTERHOARD_SPANS"),
    spanKeys: isEnabled("SCATTERHOARD_SPAN_KEYS"),
  });
}
