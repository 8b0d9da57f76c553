"""Deadlock detection: finds loads that may be waiting for one of their waiters. That waiter then loads too.

A shorter wait for all callers would be simpler, but it would repeat each load that is only slow. So a caller needs
evidence. In this process, the wait-for graph is known. Other processes and the pools of the program are not in that
graph, so they count only after some time. A wrong suspicion costs a load; a missed deadlock ends with the lease.
"""

import asyncio
import os
import weakref
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from types import FrameType

from .._clock import monotonic
from .._runtime import Signal
from .._runtime.stacks import Stack

# The interval between the checks of a waiter.
CHECK_SECONDS = 0.5
# A flight with more waiters gets no more checks.
CHECKING_WAITERS_MAX = 200
# In intervals: the time for which the loader of a batch waits for other processes, and any loader for a pool.
REMOTE_CHECKS, POOL_CHECKS = 4, 1.5
# Waiters that load because a loader waits for a pool. The pool may only be busy, and must not get a stampede.
RESCUES_MAX = 4

# True inside a loader that has a permit. Nested loads share it; otherwise they could wait for each other.
has_permit = ContextVar("has_permit", default=False)
# The loads whose loaders have led to the running code, the outermost first.
outer_loads = ContextVar[tuple["Load", ...]]("outer_loads", default=())

_tables: set["weakref.ref[FlightTable]"] = set()


class Flight:
    """The lookup and the load of a key, for all its callers. See `_loading.core`."""

    __slots__ = (
        "deadline",
        "failure",
        "has_failed",
        "hit",
        "is_uncached",
        "load",
        "needs_permit",
        "order",
        "read_at",
        "signals",
        "stored",
    )

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline
        """Others take over after this time, because a loader cannot be interrupted."""
        self.signals: dict[int, Signal] = {}
        """By the tick of each waiting call."""
        self.stored: bytes | None = None
        self.failure: tuple[Exception, Collection[bytes]] | None = None
        """An error, and the names that may have caused it."""
        self.order = b""
        """That of the call with the error. See `_functions`."""
        self.has_failed = False
        """Also true after an error that no other caller may get."""
        self.load: Load | None = None
        """The loader that its owner is running, possibly for other keys."""
        self.needs_permit = False
        self.hit: bytes | None = None
        """The kind of the reply that had `stored`."""
        self.is_uncached = False
        """The result cannot be copied, so each waiting caller loads its own."""
        self.read_at = -1
        """Callers with a lower tick may use `stored`."""

    def check_seconds(self) -> float:
        return CHECK_SECONDS * max(1, len(self.signals) / CHECKING_WAITERS_MAX)


class FlightTable:
    """Makes the flights of a cache visible to the other caches of this process."""

    def __init__(self, flights: Mapping[bytes, Flight], databases: frozenset[tuple[str, int]], scope: Hashable) -> None:
        self.flights = flights
        self.scope = scope
        self.is_closed = False
        self._databases = databases
        self._pid = os.getpid()
        _tables.add(weakref.ref(self, _tables.discard))

    def has_same_keys(self, other: "FlightTable") -> bool:
        return self._pid == other._pid and not self._databases.isdisjoint(other._databases)

    def find(self, name: bytes) -> Iterator[tuple["FlightTable", Flight]]:
        for reference in _tables.copy():
            if (table := reference()) and (flight := table.flights.get(name)) and self.has_same_keys(table):
                yield table, flight


@dataclass(slots=True, eq=False)
class Transaction:
    """One that has written. See `_loading.django_transactions`."""

    is_committed: bool = False


@dataclass(slots=True, eq=False)
class Load:
    """One call of a loader."""

    table: FlightTable
    names: Collection[bytes]
    """Those that wait for the loader. It is emptied, because a task that the loader starts may outlive it."""
    tokens: Mapping[bytes, bytes]
    stack: Stack | None
    waits: set["Wait"] = field(default_factory=set)
    transactions: set[Transaction] = field(default_factory=set)
    """Those that it has queried."""
    remote_since: float | None = None
    """The start of its first wait for another process."""
    _pool_wait: FrameType | None = None
    _rescue_at: float = 0.0
    _rescues_count: int = 0

    def end(self) -> None:
        self.names, self.stack, self._pool_wait = (), None, None

    def claim_rescue(self, now: float) -> bool:
        """Returns true for a few callers if the loader remains in one wait for a pool."""
        if now < self._rescue_at or self._rescues_count >= RESCUES_MAX or not (stack := self.stack):
            return False
        self._rescue_at = now + CHECK_SECONDS / 2
        earlier, self._pool_wait = self._pool_wait, stack.pool_wait()
        if self._pool_wait is None:
            return False
        if self._pool_wait is not earlier:
            self._rescue_at = now + POOL_CHECKS * CHECK_SECONDS
            return False
        self._rescues_count += 1
        return True


class Wait:
    """The wait of the running call for the loads of others. As a context manager, it is in the wait-for graph."""

    def __init__(self, table: FlightTable, names: Iterable[bytes]) -> None:
        self._table = table
        self._names = list(names)
        self._outer = outer_loads.get()

    def __enter__(self) -> None:
        for load in self._outer:
            load.waits.add(self)

    def __exit__(self, *_: object) -> None:
        for load in self._outer:
            load.waits.discard(self)

    def deadlocked(self) -> dict[bytes, bytes | None]:
        """Returns the names that the caller should load itself, with the token of a lease that it may share."""
        found: dict[bytes, bytes | None] = {}
        rescued, now = set(), monotonic()
        for name in self._names:
            if self._leads_to_caller(name, now):
                found[name] = None
                continue
            for _, flight in self._table.find(name):
                if (load := flight.load) and (load in rescued or load.claim_rescue(now)):
                    rescued.add(load)
                    found[name] = load.tokens.get(name)
        return found

    def _leads_to_caller(self, name: bytes, now: float) -> bool:
        loop = asyncio._get_running_loop()
        blocked_loop = None if loop is self._table.scope else loop
        if not self._outer and blocked_loop is None:
            return False
        edges, seen = [(self._table, name)], set()
        while edges:
            origin, name = edges.pop()
            is_remote = True
            for table, flight in origin.find(name):
                load = flight.load
                if load in self._outer or table.scope is blocked_loop or (flight.needs_permit and has_permit.get()):
                    return True
                is_remote &= load is None
                if load and load not in seen:
                    seen.add(load)
                    edges += [(wait._table, it) for wait in load.waits.copy() for it in wait._names]
            if is_remote and self._suspects_other_process(now):
                return True
        return False

    def _suspects_other_process(self, now: float) -> bool:
        """Unless the data has a cycle, each cycle of loads contains a batch."""
        batch = next((load for load in self._outer if len(load.names) > 1), None)
        if batch is None:
            return False
        batch.remote_since = batch.remote_since or now
        return now - batch.remote_since > REMOTE_CHECKS * CHECK_SECONDS
