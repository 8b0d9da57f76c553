"""Lets a load store its result after its lease has expired, unless the key was invalidated or written.

The proof is a *witness*: an entry with the tags of the load, and with a stamp that makes its bytes unique. Each write
and invalidation that would void the lease also removes the witness. So a late result is stored with `IFEQ witness`.

- For a reload, it is the old value: values with a soft deadline have a stamp.
- For a miss, it is a *marker*, an entry without a value. A thread fills the key with it shortly before the lease ends.
  Its soft deadline is the end of the lease, so the next caller gets a lease as usual. That caller keeps the marker,
  and the first result wins. Other libraries cannot decode a marker, and delete it.

A longer lease would need no witness, but all libraries would wait that long for a process that has died.
"""

import threading

from ._clock import monotonic
from ._cluster import Cluster, Leases
from ._format import marker
from ._near import NearCache
from ._outage import PendingInvalidations
from ._runtime import start_job
from ._settings import Lifetime, Settings
from ._stats import Stats
from ._threads import Threads

# The time to connect and to store a marker; at most a third of the lease.
MARGIN_SECONDS_MAX = 2.0
# The life of a marker whose process has died, and so the longest load that is stored.
MARKER_SECONDS = 3600
# The thread ends this soon after the last load.
PAUSE_SECONDS_MAX = 0.1


class LateLoads:
    """It uses a thread also for asyncio, because a slow loader may block its event loop."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._margin = min(settings.lease / 3, MARGIN_SECONDS_MAX)
        self._watched: set[Leases] = set()
        self._runtime = Threads()
        self._running = threading.Lock()

    def watch(self, leases: Leases) -> None:
        if leases.tokens:
            self._watched.add(leases)
            start_job(self._runtime, self._running, self._mark_while_loading, lambda: bool(self._watched))

    def forget(self, leases: Leases) -> None:
        self._watched.discard(leases)

    async def _mark_while_loading(self) -> None:
        while True:
            await self._runtime.sleep(min(self._margin / 4, PAUSE_SECONDS_MAX))
            if not self._watched:
                return
            if due := [it for it in self._watched.copy() if it.ends_at - monotonic() < self._margin]:
                self._watched.difference_update(due)
                await self._mark(due)

    async def _mark(self, due: list[Leases]) -> None:
        fills = []
        for leases in due:
            tags = leases.lifetime.tags
            lifetime = Lifetime(MARKER_SECONDS, leases.ends_at - monotonic(), 0, 0, tags)
            for name, token in leases.tokens.items():
                if name not in leases.witnesses:
                    leases.witnesses[name] = leases.markers[name] = marker(leases.header, tags)
                fills.append((b"HOARD.FILL", name, token, *lifetime.arguments(leases.witnesses[name])))
        near = NearCache(0, self._settings.max_staleness, Stats())
        cluster = Cluster(self._settings, self._runtime, near, PendingInvalidations(0))
        try:
            await cluster.attempt(fills)
        finally:
            await cluster.close()
