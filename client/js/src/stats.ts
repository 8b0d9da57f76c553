import type { Labels, Meter, ObservedSeries } from "./telemetry/meter.js";

/** Counts of one cache in this process. Each key that is read is a near hit, a cluster hit or a miss. */
export class Counters {
  nearHits = 0;
  clusterHits = 0;
  misses = 0;
  /** Calls of loaders. */
  loads = 0;
  loadFailures = 0;
  /** Calls of loaders without the cluster. */
  degradedLoads = 0;
  /** Hits that the option `verify` has compared with their source. These loads are not in `loads`. */
  verifications = 0;
  /** Differences that no invalidation has removed in time. */
  mismatches = 0;
}

export interface Stats extends Counters {
  evictions: number;
  nearCount: number;
  nearBytes: number;
  /** Invalidations that the cluster has not confirmed, and that are retried. */
  pendingInvalidations: number;
}

interface NearUsage {
  count: number;
  bytes: number;
  evictionsCount: number;
}

/** Exports the counts as the series of the Rust library, until the owner is collected. */
export function observeCache(meter: Meter, owner: object, cache: string, counters: Counters, near?: NearUsage): void {
  // A closure in this function would retain the owner.
  for (const series of seriesOf(cache, counters, near)) meter.observe(owner, series);
}

export function recordLoad(meter: Meter, cache: string, durationMs: number): void {
  const name = "scatterhoard.cache.load_duration_seconds";
  meter.record({ name, description: "Duration of loaders", labels: { cache } }, durationMs);
}

function seriesOf(cache: string, counters: Counters, near: NearUsage | undefined): ObservedSeries[] {
  const counter = (name: string, description: string, read: () => number, labels?: Labels): ObservedSeries => {
    return { name: `scatterhoard.cache.${name}`, kind: "counter", description, read, labels: { cache, ...labels } };
  };
  const hits = (level: string, read: () => number) => counter("hits", "Reads with an entry", read, { level });
  const misses = (level: string, read: () => number) => counter("misses", "Reads without an entry", read, { level });
  return [
    hits("total", () => counters.nearHits + counters.clusterHits),
    hits("near", () => counters.nearHits),
    hits("cluster", () => counters.clusterHits),
    misses("total", () => counters.misses),
    misses("near", () => (near ? counters.clusterHits + counters.misses : 0)),
    misses("cluster", () => counters.misses),
    counter("loads", "Calls of loaders", () => counters.loads),
    counter("load_failures", "Failed calls of loaders", () => counters.loadFailures),
    counter("degraded_loads", "Calls of loaders without the cluster", () => counters.degradedLoads),
    counter("verifications", "Hits that were compared with their source", () => counters.verifications),
    counter("mismatches", "Cached values that differed from their source", () => counters.mismatches),
    counter("evictions", "Values evicted from the near cache", () => near?.evictionsCount ?? 0),
    { ...counter("near_count", "Values in the near cache", () => near?.count ?? 0), kind: "gauge" },
    { ...counter("near_bytes", "Memory of the near cache", () => near?.bytes ?? 0), kind: "gauge" },
  ];
}
