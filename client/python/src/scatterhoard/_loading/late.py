"""Lets a load store its result after its lease has expired, unless the key was invalidated or written.

The proof is a *witness*: an entry with the tags of the load, and with a stamp that makes its bytes unique. Each write
and invalidation that would void the lease also removes the witness. So a late result is stored with `IFEQ witness`.

- For a reload, it is the old value: values with a soft deadline have a stamp.
- For a miss, it is a *marker*, an entry without a value. A thread fills the key with it shortly before the lease ends.
  Its soft deadline is the end of the lease, so the next caller gets a lease as usual. That caller keeps the marker,
  and the first result wins. Other libraries cannot decode a marker, and delete it.

A marker blocks their `SET NX`, so it must not outlive its process for long. It has a short life, which the thread
renews with a new lease: a plain write would void the lease of another caller, who renews the marker instead.

A longer lease would need no witness, but all libraries would wait that long for a process that has died.
"""

import threading

from .._clock import monotonic
from .._connection.cluster import Cluster, Grants, Leases, marker_of, token_of
from .._connection.outage import PendingInvalidations
from .._near import NearCache
from .._resp import Command
from .._runtime import start_job
from .._runtime.threads import Threads
from .._settings import Lifetime, Settings
from .._stats import Stats
from .._values.format import marker

# The time to connect and to store a marker; at most a third of the lease.
MARGIN_SECONDS_MAX = 2.0
RENEWAL_SECONDS = 5.0
# A marker lives this much longer than a lease: one renewal before the lease of a caller that dies, one after, one lost.
MARKER_EXTRA_SECONDS = 3 * RENEWAL_SECONDS
# A loader that hangs does not keep its marker forever.
LATE_SECONDS_MAX = 3600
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
        marked_at: dict[Leases, float] = {}
        while True:
            await self._runtime.sleep(min(self._margin / 4, PAUSE_SECONDS_MAX))
            if not self._watched:
                return
            now = monotonic()
            slow = {it for it in self._watched.copy() if -self._margin < now - it.ends_at < LATE_SECONDS_MAX}
            marked_at = {it: at for it, at in marked_at.items() if it in slow}
            new = [it for it in slow if it not in marked_at]
            old = [it for it, at in marked_at.items() if now - at > RENEWAL_SECONDS]
            if new or old:
                marked_at |= dict.fromkeys(new + old, now)
                near = NearCache(0, self._settings.max_staleness, Stats())
                cluster = Cluster(self._settings, self._runtime, near, PendingInvalidations(0))
                try:
                    await self._mark(cluster, new)
                    await self._renew(cluster, old)
                finally:
                    await cluster.close()

    async def _mark(self, cluster: Cluster, loads: list[Leases]) -> None:
        for leases in loads:
            for name in leases.tokens.keys() - leases.witnesses.keys():
                leases.witnesses[name] = leases.markers[name] = marker(leases.header, leases.lifetime.tags)
        await cluster.attempt([self._fill(it, name, token) for it in loads for name, token in it.tokens.items()])

    async def _renew(self, cluster: Cluster, loads: list[Leases]) -> None:
        owners = {(name, witness): it for it in loads for name, witness in it.witnesses.items()}
        names, fills = list({name for name, _ in owners}), []
        tokens = Grants()
        for name, reply in zip(names, await cluster.lookup(names, tokens), strict=True):
            if token_of(reply) and (leases := owners.get((name, marker_of(reply) or b""))):
                fills.append(self._fill(leases, name, tokens[name]))
        await cluster.attempt(fills)
        # Also those of the fills: one that a tag has voided still blocks others.
        await cluster.release(tokens.copy())

    def _fill(self, leases: Leases, name: bytes, token: bytes) -> Command:
        ttl = self._settings.lease + MARKER_EXTRA_SECONDS
        lifetime = Lifetime(ttl, leases.ends_at - monotonic(), 0, 0, leases.lifetime.tags)
        return b"HOARD.FILL", name, token, *lifetime.arguments(leases.witnesses[name])
