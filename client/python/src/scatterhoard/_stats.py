"""Statistics of a cache."""

from dataclasses import dataclass


class VerifyStats:
    """These are no fields of `Stats`, because programs depend on the length of `astuple(stats)`."""

    verifications: int = 0
    """Hits that were compared with the result of their loader. These loads are not in `loads`."""
    mismatches: int = 0
    """Those that differed, and were still cached after `verify_delay`."""


@dataclass(slots=True)
class Stats(VerifyStats):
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
