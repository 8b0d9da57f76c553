"""Statistics of a cache."""

from dataclasses import dataclass


@dataclass(slots=True)
class Stats:
    """Counts of one cache in this process. Each key that is read is a near hit, a cluster hit or a miss."""

    near_hits: int = 0
    cluster_hits: int = 0
    misses: int = 0
    loads: int = 0
    """Calls of loaders."""
    load_failures: int = 0
    degraded_loads: int = 0
    """Calls of loaders without the cluster."""
    evictions: int = 0
    near_count: int = 0
    near_bytes: int = 0
    pending_invalidations: int = 0
    """Invalidations that the cluster has not confirmed, and that are retried."""
