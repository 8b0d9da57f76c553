"""The channel and the probes that the caches of a process share if their routes are equal.

A probe is sent only with a read from the cluster, or after a near hit. So there are never more probes than reads.
"""

import threading
import weakref
from collections.abc import Hashable

from .._clock import monotonic
from .._near import NearCache
from .._runtime import Runtime, process_identity, start_job
from .._settings import Route
from ..errors import Error
from .channel import Channel, Request
from .handshake import PROBE
from .tracking import Reference, alive

# The job ends this long after the last near hit, so that it is not started for each probe.
IDLE_SECONDS = 1.0
# A cache with a shorter bound may join during a pause.
PAUSE_SECONDS_MAX = 0.1

_links: dict[Hashable, "weakref.ref[Link]"] = {}


class Link:
    def __init__(self, route: Route, runtime: Runtime) -> None:
        self.channel = Channel(route, runtime)
        self._runtime = runtime
        self._tracking = self.channel.tracking
        self._probing = threading.Lock()
        # The near caches with a hit since the last report.
        self._serving: set[Reference] = set()
        # The number of the connection on which a report has failed.
        self._unreported_connection = 0

    @staticmethod
    def shared(route: Route, runtime: Runtime) -> "Link":
        settings = frozenset(route.addresses), route.timeout, route.connect_timeout, route.is_tracked
        key = process_identity(), runtime.scope, settings, route.prefers_leader
        link, forget = Link(route, runtime.sibling()), _links.pop
        return _links.setdefault(key, weakref.ref(link, lambda _: forget(key, None)))() or link

    def join(self, near: NearCache, name: bytes) -> None:
        self._tracking.join(near, name)

    async def leave(self, near: NearCache) -> None:
        """The last cache closes the connection."""
        self._tracking.leave(near)
        if not self._tracking.users:
            await self._runtime.stop(0)
            await self.channel.close()

    def record_hit(self, near: NearCache) -> None:
        near.is_used = True
        self._tracking.used.add(reference := weakref.ref(near))
        self._serving.add(reference)
        # A child serves the near cache of its parent only until the inherited proofs expire.
        if self._is_used():
            start_job(self._runtime, self._probing, self._probe_while_used, self._is_used)

    def _is_used(self) -> bool:
        return self.channel.process == process_identity() and bool(alive(self._tracking.used.copy()))

    async def _probe_while_used(self) -> None:
        used_at, interval = monotonic(), PAUSE_SECONDS_MAX
        while (now := monotonic()) < used_at + IDLE_SECONDS:
            if used := alive(self._tracking.used.copy()) if self._is_used() else []:
                # Directly after a probe, no cache has had a hit yet.
                used_at, interval = now, min(interval, *(near.probe_interval for near in used))
            pause = min([interval, *(near.time_to_probe(now) for near in used)])
            if pause > 0:
                await self._runtime.sleep(pause)
            else:
                await self._probe(now)

    async def _probe(self, start: float) -> None:
        deadline = start + 2 * self.channel.silence_max
        serving = self._serving.copy() | self._tracking.used.copy()
        self._serving.difference_update(serving)
        (reply,) = await self.channel.exchange(Request([PROBE]), deadline)
        if isinstance(reply, Error):
            await self._runtime.sleep(PAUSE_SECONDS_MAX)
        # A slow probe indicates load.
        nears = [near for near in alive(serving) if monotonic() - start < near.probe_interval]
        if served := [name for near in nears for name in near.take_served(start)]:
            await self._report(served, deadline)

    async def _report(self, names: list[bytes], deadline: float) -> None:
        """Tells the cluster that keys are in use. It is only a hint for eviction."""
        connection = self.channel.connections_count
        if connection != self._unreported_connection:
            (reply,) = await self.channel.exchange(Request([(b"TOUCH", *names)]), deadline)
            if isinstance(reply, Error):
                self._unreported_connection = connection
