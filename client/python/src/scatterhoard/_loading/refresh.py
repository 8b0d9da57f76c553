"""Periodic refresh: reloads the results of functions while they are read, before a caller has to wait for them.

The period is the soft deadline of the value. Each process checks its keys at that deadline, and the cluster grants the
lease to one. So the source gets one request per period, from any number of processes in any language.

Callers only append to a queue, and one job owns the schedule. So there is no lock that a signal could leave locked.
"""

import heapq
import threading
from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import Context
from dataclasses import dataclass, field

from .._arguments import KeyChanged
from .._clock import monotonic
from .._connection.cluster import log
from .._resp import Reply
from .._runtime import Runtime, start_job
from .._settings import Seconds, Settings, _seconds
from .process import Process

IDLE_EXTRA_SECONDS = 1.0
# While another caller loads the value.
CHECKS_PER_PERIOD = 4
PAUSE_SECONDS_MIN = 0.001
# The first check finds the deadline of the value. It leaves the first load to the caller.
FIRST_PAUSE_SECONDS_MAX = 1.0
# A value that is fresh for so much longer than the period was stored by another kind of call. Clocks explain less.
FRESHNESS_EXTRA_SECONDS = 0.1
# Further keys are only reloaded by their reads.
REGISTRATIONS_MAX = 1 << 16


class Refresh:
    """The period of a refresh, at least 1 ms. A process stops refreshing the result of a function that it has not read
    for the time `idle`, by default one period and a second. Times are seconds, or `timedelta`."""

    def __init__(self, every: Seconds, idle: Seconds | None = None) -> None:
        self.every = max(_seconds("every", every), PAUSE_SECONDS_MIN)
        self.idle = self.every + IDLE_EXTRA_SECONDS if idle is None else _seconds("idle", idle)

    def __repr__(self) -> str:
        return f"Refresh(every={self.every}, idle={self.idle})"


@dataclass(slots=True, eq=False)
class Witness:
    """The entry that the first call of a registration has read or stored, or else its last refresh.

    With `key=`, the arguments have more data than the key, which an invalidation outdates. Any other entry may follow
    one, so it ends the registration. The next call starts another.
    """

    awaited_until: float
    """Until then, the first call may still be running."""
    is_claimed: bool = False
    digest: int | None = None

    def record(self, stored: bytes | None) -> None:
        self.digest = hash(stored)

    def refutes(self, reply: Reply) -> bool:
        """Takes a reply to `HOARD.GET` with a lease."""
        match reply:
            case [b"value" | b"stale", stored, *_]:
                return hash(stored) != self.digest
            case [b"load", *_]:
                return True
        return False


class FirstReads(dict[bytes, float]):
    """The times at which callers have first found an entry that outlasts its period."""

    def is_due(self, name: bytes, period: float) -> bool:
        if name not in self and len(self) >= REGISTRATIONS_MAX:
            self.clear()
        now = monotonic()
        return now >= self.setdefault(name, now) + period


@dataclass(slots=True, eq=False)
class Registration:
    name: bytes
    refresh: Refresh
    check: Callable[[], Awaitable[float | None]]
    """Reloads the key if it is due. Returns the time until the next check, or None if there is none."""
    context: Context
    order: bytes
    """That of its dicts. See `_functions`."""
    witness: Witness | None
    read_at: float = field(default_factory=monotonic)
    due_at: float = 0.0

    def __lt__(self, other: "Registration") -> bool:
        return self.due_at < other.due_at


def outlasts(reply: Reply, period: float) -> bool:
    """Returns true if a reply to `HOARD.GET` has an entry that is fresh for longer than the period, as after `set`."""
    match reply:
        case [b"value", _, *times_ms] | [b"negative", *times_ms]:
            return all(it < 0 or it / 1000 > period + FRESHNESS_EXTRA_SECONDS for it in times_ms)
    return False


def pause_after(reply: Reply, period: float) -> float:
    """Returns the time until the next check, after a lookup that has granted no lease."""
    match reply:
        case [b"value", _, *times_ms] | [b"negative", *times_ms]:
            return min([period, *(it / 1000 for it in times_ms if it >= 0)])
        case list():
            return period / CHECKS_PER_PERIOD
    return period


class Refresher:
    def __init__(self, settings: Settings, runtime: Runtime, process: Process) -> None:
        self.registered: dict[bytes, Registration] = {}
        self._settings = settings
        self._runtime = runtime
        self._process = process
        self._arrivals = deque[Registration]()
        self._schedule: list[Registration] = []
        self._checking: set[Registration] = set()
        self._changed = runtime.signal()
        self._running = threading.Lock()

    def has_room(self) -> bool:
        if len(self.registered) >= REGISTRATIONS_MAX:
            message = f"{REGISTRATIONS_MAX} keys are refreshed periodically; further ones are reloaded only by reads"
            self._process.warn_once("registrations", message)
            return False
        return True

    def add(self, registration: Registration) -> None:
        self.registered[registration.name] = registration
        self._plan(registration, min(registration.refresh.every / CHECKS_PER_PERIOD, FIRST_PAUSE_SECONDS_MAX))
        start_job(self._runtime, self._running, self._run, lambda: bool(self.registered))

    def claim_witness(self, name: bytes) -> Witness | None:
        """Returns it only to the first call of a registration."""
        witness = registration.witness if (registration := self.registered.get(name)) else None
        if witness is None or witness.is_claimed:
            return None
        witness.is_claimed = True
        return witness

    def close(self) -> None:
        self.registered.clear()
        self._changed.set()

    def _plan(self, registration: Registration, pause: float) -> None:
        registration.due_at = monotonic() + max(pause, PAUSE_SECONDS_MIN)
        self._arrivals.append(registration)
        self._changed.set()

    async def _run(self) -> None:
        while True:
            changed = self._changed = self._runtime.signal()
            while self._arrivals:
                heapq.heappush(self._schedule, self._arrivals.popleft())
            pause = self._start_due_checks()
            if len(self._schedule) > 2 * len(self.registered):
                self._schedule = sorted(filter(self._is_current, self._schedule))
            if not self.registered:
                return
            await changed.wait(pause)

    def _start_due_checks(self) -> float:
        """Returns the time until the next one."""
        while self._schedule and len(self._checking) < self._settings.refreshes_max:
            if (pause := self._schedule[0].due_at - monotonic()) > 0:
                return min(pause, self._settings.lease)
            if not self._is_current(due := heapq.heappop(self._schedule)):
                continue
            if monotonic() >= due.read_at + due.refresh.idle:
                self.registered.pop(due.name, None)
                continue
            self._checking.add(due)
            if not due.context.run(self._runtime.spawn_load, self._check(due)):
                self._checking.discard(due)
                self._plan(due, due.refresh.every)
        return self._settings.lease

    def _is_current(self, registration: Registration) -> bool:
        return self.registered.get(registration.name) is registration

    async def _check(self, registration: Registration) -> None:
        pause: float | None = registration.refresh.every
        try:
            pause = await registration.check()
        except KeyChanged:
            pause = None
        except Exception:
            log.warning("cache %s: a refresh failed; the next period repeats it", self._settings.name, exc_info=True)
        finally:
            self._checking.discard(registration)
            if pause is None and self._is_current(registration):
                self.registered.pop(registration.name, None)
            self._plan(registration, pause or 0)
