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
}

export interface Stats extends Counters {
  evictions: number;
  nearCount: number;
  nearBytes: number;
  /** Invalidations that the cluster has not confirmed, and that are retried. */
  pendingInvalidations: number;
}
