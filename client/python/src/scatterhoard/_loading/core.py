"""Reads, and single-flight loading: concurrent misses of a key share one load, in all processes.

In a process, the first caller of a key owns its *flight*: it looks the key up, and then loads, or waits for the process
that does. Later callers wait for the flight. They use its result only if they arrived before the data was read: before
the lookup was sent, or the loader started, or a fill was sent that the cluster accepted. Otherwise they start another
flight. So no caller gets a value older than a write that was acknowledged before its call.

A caller completes its own flights before it waits for others, so callers with several keys cannot deadlock. It
reloads a value after it has completed the flight with the old one, so no other caller waits for a reload. Loaders
that wait can still deadlock: see `_loading.deadlock`.

Waiting must not be much slower than having no cache. So a caller stops waiting after two loads of others that have left
it without a result, and never waits for a value that is known to be uncacheable: see `_loading.uncached`.
"""

import contextlib
import contextvars
import itertools
import math
import threading
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from .._clock import monotonic
from .._codec import Codec, Unreadable
from .._connection.cluster import (
    PATIENT_TIMEOUTS,
    PENDING,
    STALE_SECONDS,
    Cluster,
    Grants,
    Leases,
    log,
    marker_of,
    token_of,
)
from .._connection.outage import DELETE_MATCHING, has_had_any
from .._glob import as_prefix, matches
from .._interruption import interruption, is_cancellation, raise_interruption
from .._near import Bypass, NearCache
from .._resp import Command, Reply
from .._runtime import Loader, Runtime
from .._settings import Lifetime, Settings
from .._values.format import has_stamp
from ..errors import Error, Overloaded, WrongServer
from .background import Caller, observe_transactions
from .deadlock import Flight, FlightTable, Load, Wait, has_permit, outer_loads
from .process import Encoded, Process
from .refresh import CHECKS_PER_PERIOD, FirstReads, Refresher, Witness, outlasts, pause_after
from .uncached import Reason
from .verify import Verifier, chance

T = TypeVar("T")

# Pauses between lookups while another process loads. `HOARD.WAIT` would block the shared connection.
POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.005, 0.05
# After this many leases a caller loads without one. More than two, so that after a failed loader one caller loads,
# and not all that have waited for it.
WAIT_LEASES_MAX = 2.5
# Not one, for the same reason. A load whose caller was cancelled does not count.
VAIN_WAITS_MAX = 2
# A caller that receives its lease after this share of its time asks for another.
USABLE_LEASE_SHARE = 0.9
# In the background. Further values after their soft deadline are reloaded by later reads.
REFRESHES_MAX = 16
# Loads of a key inside its own loader. Python would not end a recursion through tasks or threads.
NESTED_LOADS_MAX = 32
# The leases of a slot have no room for a longer key.
KEY_BYTES_MAX = 448 << 10
# Appended to a name, for the lease to replace a fresh value. All libraries use it.
SIBLING_SUFFIX = b"\0refresh"


@dataclass(slots=True)
class Call:
    loader: Loader
    codec: Codec
    lifetime: Lifetime
    tick: int
    started_at: float
    prefers_stored: bool
    flights: dict[bytes, Flight]
    """Those that it owns and has not completed."""
    held: Grants
    markers: dict[bytes, bytes]
    values: dict[bytes, Any]
    asked_at: float = 0.0
    """No lease of the last lookup began earlier."""
    is_apart: bool = False
    """Its loader runs in another thread or task, also if the caller waits. So no caller waits for a reload."""
    witness: Witness | None = None
    is_constant: bool = False
    """Its loader returns a value that the caller already had."""
    is_uncommitted: bool = False
    """Its last load has read a transaction that may still be rolled back."""
    deadlocked: Mapping[bytes, bytes | None] | None = None
    """The last result of `Wait.deadlocked`."""
    vain_waits_count: int = 0
    """Rounds in which the load of another caller has ended without a result for this one."""
    leases_left_ms: Mapping[bytes, int] | None = None
    """Those of other processes, at the last lookup."""
    samples: dict[bytes, bytes | None] | None = None
    """Its fresh hits, if they are to be verified."""
    gives_up_at: float = math.inf
    """From then on it waits for no other caller, whatever their leases."""

    def record_leases(self, replies: Mapping[bytes, Reply]) -> None:
        """A lease with more time left than before is another one."""
        before = self.leases_left_ms or {}
        self.leases_left_ms = {name: it[1] for name, it in replies.items() if type(it) is list and it[0] == b"wait"}
        self.vain_waits_count += any(left > before.get(name, left) for name, left in self.leases_left_ms.items())

    def hand_over(self, tokens: dict[bytes, bytes]) -> dict[bytes, bytes]:
        for name in tokens:
            self.held.pop(name, None)
        return tokens


class Core:
    """A cache in one process, and for asyncio in one event loop. Keys are names with their prefix."""

    def __init__(self, settings: Settings, runtime: Runtime, near: NearCache, process: Process) -> None:
        self.cluster = Cluster(settings, runtime, near, process.pending)
        self.near = near
        self.process = process
        self.stats = process.stats
        self.pending = process.pending
        self._settings = settings
        self.runtime = runtime
        self.grace_seconds = settings.lease + PATIENT_TIMEOUTS * settings.timeout
        """The time for work that no caller waits for."""
        self._lock = threading.Lock()
        self._flights: dict[bytes, Flight] = {}
        self._table = FlightTable(self._flights, settings.databases, runtime.scope)
        self._reloads: set[Leases] = set()
        # Orders events exactly, unlike a clock.
        self._ticks = itertools.count()
        self._permits = runtime.semaphore(settings.degraded_loads_max)
        self._refreshes = threading.Semaphore(REFRESHES_MAX)
        self._verifier = Verifier(settings, runtime, self.cluster, process)
        self.refresher = Refresher(settings, runtime, process)
        self.first_reads = FirstReads()
        process.nears.add(near)

    def get_near(self, name: bytes, codec: Codec) -> Any:
        """Returns the value, None for a missing value, or `...` if the near cache cannot answer."""
        entry = self.near.get(name, monotonic())
        if entry is None or (has_had_any and self.pending.covers(name)):
            return ...
        if (stored := entry.stored) is None and codec.order:
            return ...
        try:
            value = None if stored is None else codec.decode(stored)
        except Unreadable:
            return ...
        self.stats.near_hits += 1
        if not self.near.is_used:
            self.cluster.link.record_hit(self.near)
        return value

    def get_near_many(self, names: Iterable[bytes], codec: Codec) -> dict[bytes, Any]:
        return {name: value for name in names if (value := self.get_near(name, codec)) is not ...}

    def verify_near(self, names: Iterable[bytes], loader: Loader, codec: Codec) -> None:
        now = monotonic()
        hits = {name: it.stored for name in names if (it := self.near.get(name, now)) and not it.is_stale}
        self._verifier.start(hits, loader, codec)

    async def get(self, names: Sequence[bytes], codec: Codec) -> dict[bytes, Any]:
        """Returns the entries that the cluster has."""
        values = {}
        for index, reply in enumerate(await self.cluster.peek(names)):
            name = names[index]
            try:
                if reply[0] in (b"value", b"stale"):
                    values[name] = codec.decode(reply[1])
                elif reply[0] == b"negative":
                    values[name] = None
            except Unreadable as error:
                self.process.log_unreadable(reply[1], codec, error)
        self.stats.cluster_hits += len(values)
        self.stats.misses += len(names) - len(values)
        return values

    async def store(self, values: Encoded, lifetime: Lifetime) -> None:
        """A write whose caller is gone is never repeated. Unless it is confirmed, the old values are removed."""
        write = self.cluster.new_write([*values.rejected, *values.stored], lifetime)
        self._detach(write.names)
        try:
            await self.runtime.shield(
                self.cluster.store(write, values.stored, lifetime), lambda: self.cluster.detach(write)
            )
        except Error:
            if values.error is None:
                raise
        if values.error is not None:
            raise values.error

    async def delete(self, names: Sequence[bytes]) -> int:
        self._detach(names)
        return sum(await self._invalidate([(b"DEL", name) for name in names]))

    async def invalidate_tags(self, tags: Iterable[bytes]) -> None:
        await self._invalidate([(b"HOARD.INVALIDATE", b"TAG", tag) for tag in tags])

    async def clear(self) -> None:
        self._detach(self._flights.copy())
        await self._invalidate([(b"HOARD.INVALIDATE", b"PREFIX", self._settings.prefix)])

    async def delete_matching(self, pattern: bytes) -> int:
        """Only a prefix also voids the loads of other processes: a scan does not find a key that is being loaded."""
        names = {*self._flights.copy(), *(name for it in self._reloads.copy() for name in it.tokens)}
        loading, prefix = [name for name in names if matches(pattern, name)], as_prefix(pattern)
        self._detach(loading)
        command = (b"HOARD.INVALIDATE", b"PREFIX", prefix) if prefix else (DELETE_MATCHING, pattern)
        return sum(await self._invalidate([*((b"DEL", name) for name in loading), command]))

    async def _invalidate(self, commands: Sequence[Command]) -> list[Reply]:
        number = self.pending.next_number()
        return await self.runtime.shield(
            self.cluster.invalidate(commands, number), lambda: self.cluster.invalidate_later(commands, number)
        )

    async def close(self) -> None:
        self._table.is_closed = True
        self.refresher.close()
        # First, because a removal that is cancelled becomes pending.
        await self.runtime.stop(self.grace_seconds)
        await self.cluster.close()

    async def get_or_load(
        self,
        names: Sequence[bytes],
        loader: Loader,
        codec: Codec,
        lifetime: Lifetime,
        *,
        prefers_stored: bool = False,
        is_verifiable: bool = True,
        is_apart: bool = False,
        patience: float = math.inf,
    ) -> dict[bytes, Any]:
        """Returns a value or None for each of the names, which must differ. With `prefers_stored`, a value that was
        stored during the load replaces the result of the loader. `patience` limits the wait for other callers."""
        call = Call(loader, codec, lifetime, next(self._ticks), monotonic(), prefers_stored, {}, Grants(), {}, {})
        call.gives_up_at, call.is_apart = call.started_at + patience, is_apart
        call.is_constant = not is_verifiable
        if is_apart:
            call.witness = self.refresher.claim_witness(names[0])
        try:
            return await self._collect(call, names)
        finally:
            if call.witness:
                call.witness.awaited_until = 0

    async def _collect(self, call: Call, names: Sequence[bytes]) -> dict[bytes, Any]:
        loader, codec = call.loader, call.codec
        if self._settings.verify and not call.is_constant and chance() < self._settings.verify:
            call.samples = {}
        requested = names
        alone = []
        for name in names:
            if len(name) > KEY_BYTES_MAX:
                self._warn_of_long_key(name, codec)
                alone.append(name)
            elif outer_loads.get() and self._is_nested(name):
                alone.append(name)
        if alone:
            await self._load_alone(call, alone)
            names = [name for name in names if name not in call.values]
        while names:
            try:
                joined = self._join(call, names)
                if call.flights:
                    await self._fly(call)
            except BaseException as error:
                await self._release(call, error)
                raise
            finally:
                # After an exception. The callers that wait for a flight without an error try again.
                for name in list(call.flights) if call.flights else ():
                    self._land(call, name)
            if not joined:
                break
            names = await self._follow(call, joined, set(requested))
            if names and (alone := [name for name in names if joined[name].is_uncached]):
                await self._load_alone(call, alone)
                names = [name for name in names if name not in call.values]
        if call.samples:
            self._verifier.start(call.samples, loader, codec)
        return call.values

    async def _release(self, call: Call, error: BaseException) -> None:
        if call.held and isinstance(error, GeneratorExit):
            self.cluster.release_later(call.held.copy(), call.markers)
        elif call.held:
            # It waits, because the exception may end the process.
            await self.runtime.shield(self.cluster.release(call.held.copy(), call.markers))

    def _warn_of_long_key(self, name: bytes, codec: Codec) -> None:
        self.process.warn_once(
            (codec.subject, "key"),
            f"{codec.subject} is not cached: its key is too long, with {len(name)} of at most {KEY_BYTES_MAX} "
            "bytes; use a hash of a large argument, as with `cached(key=...)`",
        )

    def _is_nested(self, name: bytes) -> bool:
        """Returns true if a load of the key waits for the running code. Only the outermost load has the lease."""
        count = sum(name in it.names for it in outer_loads.get() if it.table.has_same_keys(self._table))
        if count > NESTED_LOADS_MAX:
            raise RecursionError(f"a loader of the cache {self._settings.name} keeps asking for its own key")
        return count > 0

    async def _load_alone(self, call: Call, names: list[bytes]) -> None:
        """Loads without the cluster, in flights that no other caller can join."""
        call.flights.update({name: Flight(call.started_at) for name in names})
        try:
            await self._load(call, self._leases(call, {}), names)
        finally:
            call.flights.clear()

    def _leases(self, call: Call, replies: dict[bytes, Reply]) -> Leases:
        leases = Leases(call.lifetime, call.codec.header, call.asked_at + self._settings.lease, markers=call.markers)
        for name, reply in replies.items():
            if token := token_of(reply):
                leases.tokens[name] = token
                stored = reply[1] if reply[0] == b"stale" else marker_of(reply)
                if stored and has_stamp(stored, call.lifetime.tags):
                    leases.witnesses[name] = stored
        return leases

    def _detach(self, names: Iterable[bytes]) -> None:
        """Lets later callers start new flights: after a write, they could not use the results of these."""
        with self._lock:
            for name in names:
                self._flights.pop(name, None)

    def _join(self, call: Call, names: Sequence[bytes]) -> dict[bytes, Flight]:
        """Starts flights for the names that have none. Returns the flights of other callers."""
        joined, now = {}, monotonic()
        # It grows with each takeover. Otherwise the result of a loader that is always slow would reach no other caller.
        deadline = now + max(self._settings.lease, 2 * (now - call.started_at))
        with self._lock:
            for name in names:
                flight = self._flights.get(name)
                if flight is None or now >= flight.deadline:
                    call.flights[name] = self._flights[name] = Flight(deadline)
                elif (
                    (call.deadlocked and name in call.deadlocked)
                    or call.vain_waits_count >= VAIN_WAITS_MAX
                    or now >= call.gives_up_at
                    or self.process.uncached.reason(name) is Reason.UNENCODED
                ):
                    call.flights[name] = Flight(deadline)
                else:
                    flight.signals[call.tick] = self.runtime.signal()
                    joined[name] = flight
        return joined

    def _land(self, call: Call, name: bytes) -> None:
        self._end_flight(name, call.flights[name])
        del call.flights[name]

    def _end_flight(self, name: bytes, flight: Flight) -> None:
        with self._lock:
            if self._flights.get(name) is flight:
                del self._flights[name]
        for signal in flight.signals.values():
            signal.set()

    async def _follow(self, call: Call, joined: dict[bytes, Flight], requested: set[bytes]) -> list[bytes]:
        """Waits for the flights of other callers. Returns the names that still have no result."""
        call.deadlocked = None
        wait = Wait(self._table, joined)
        with wait:
            # Mostly, only a loader is part of a deadlock from the start.
            if outer_loads.get():
                call.deadlocked = wait.deadlocked()
            for name, flight in joined.items():
                if not await self._wait_for_flight(call, flight, wait):
                    continue
                if flight.failure and flight.order == call.codec.order and requested.issuperset(flight.failure[1]):
                    raise flight.failure[0]
                if call.tick < flight.read_at:
                    self._accept(call, name, flight.stored, flight.hit)
        call.vain_waits_count += any(flight.has_failed for flight in joined.values())
        return [name for name in joined if name not in call.values]

    async def _wait_for_flight(self, call: Call, flight: Flight, wait: Wait) -> bool:
        """Returns true if it has ended."""
        deadline = min(flight.deadline, call.gives_up_at)
        while not call.deadlocked:
            if await flight.signals[call.tick].wait(min(deadline - monotonic(), flight.check_seconds())):
                return True
            if monotonic() >= deadline:
                break
            call.deadlocked = wait.deadlocked()
        return False

    def _accept(self, call: Call, name: bytes, stored: bytes | None, hit: bytes | None) -> bool:
        """Each caller decodes its own copy. Returns false if that fails."""
        if stored is None and call.codec.order:
            return False
        try:
            call.values[name] = None if stored is None else call.codec.decode(stored)
        except Unreadable as error:
            self.process.log_unreadable(stored or b"", call.codec, error)
            return False
        if call.witness:
            call.witness.record(stored)
        if hit:
            self.stats.cluster_hits += 1
            if call.samples is not None and hit != b"stale":
                call.samples[name] = stored
        else:
            self.stats.misses += 1
        return True

    async def _fly(self, call: Call) -> None:
        """Completes the flights of a call."""
        pause = POLL_SECONDS_MIN
        reloads_later = self._settings.background_reload or call.is_apart
        while True:
            names, read_at = list(call.flights), next(self._ticks)
            # The polls of a long wait would fill a trace.
            replies = await self._look_up(call, names, is_traced=pause == POLL_SECONDS_MIN)
            if call.held and monotonic() > call.asked_at + USABLE_LEASE_SHARE * self._settings.lease:
                # This process was too busy to read the reply, as at the start of a burst.
                await self.cluster.release(call.hand_over(call.held.copy()))
                replies = await self._look_up(call, names, is_traced=False)
            misses = {}
            stale = {}
            for index, name in enumerate(names):
                reply = replies[index]
                if not self._land_hit(call, name, reply, read_at):
                    misses[name] = reply
                elif reply[0] == b"stale" and token_of(reply):
                    stale[name] = reply
                elif (period := call.lifetime.period) and not call.is_apart:
                    await self._reload_if_overdue(call, name, reply, period)
            if stale and reloads_later:
                self._start_reload(call, self._leases(call, stale))
            if misses:
                await self._handle_misses(call, misses)
            if stale and not reloads_later:
                await self._reload(call, self._leases(call, stale))
            if not call.flights:
                return
            wait = Wait(self._table, call.flights)
            with wait:
                await self.runtime.sleep(pause)
                call.deadlocked = wait.deadlocked()
            pause = min(2 * pause, POLL_SECONDS_MAX)

    async def _look_up(self, call: Call, names: list[bytes], *, is_traced: bool) -> list[Reply]:
        started_at, lookup = monotonic(), self.cluster.lookup(names, call.held)
        replies = await (self.cluster.traced(b"HOARD.GET", names, lookup) if is_traced else lookup)
        call.asked_at = started_at if call.held.first_sent_at == math.inf else call.held.first_sent_at
        return replies

    def _land_hit(self, call: Call, name: bytes, reply: Reply, read_at: int) -> bool:
        if isinstance(reply, Error) or reply[0] not in (b"value", b"stale", b"negative"):
            return False
        stored = None if reply[0] == b"negative" else reply[1]
        if not self._accept(call, name, stored, reply[0]):
            return False
        self.process.uncached.forget(name)
        flight = call.flights[name]
        flight.stored, flight.read_at, flight.hit = stored, read_at, reply[0]
        self._land(call, name)
        return True

    async def _handle_misses(self, call: Call, replies: dict[bytes, Reply]) -> None:
        granted, unleased, unreadable = {}, [], []
        # The names to load although another caller has their lease.
        contested = {}
        call.record_leases(replies)
        has_given_up = monotonic() > min(call.started_at + WAIT_LEASES_MAX * self._settings.lease, call.gives_up_at)
        # The lease may belong to the call that this one has interrupted.
        has_given_up |= isinstance(self.near, Bypass)
        for name, reply in replies.items():
            if isinstance(reply, WrongServer):
                raise reply
            if isinstance(reply, Error) or reply is PENDING:
                unleased.append(name)
            elif reply[0] == b"load" and token_of(reply):
                granted[name] = reply
            elif has_given_up:
                unleased.append(name)
            elif reply[0] in (b"value", b"stale", b"negative"):
                unreadable.append(name)
            elif call.deadlocked and name in call.deadlocked:
                contested[name] = call.deadlocked[name]
            elif call.vain_waits_count >= VAIN_WAITS_MAX or self.process.uncached.reason(name):
                contested[name] = None
        if unreadable:
            # The cluster grants no lease while it has a value.
            try:
                await self.cluster.invalidate([(b"DEL", name) for name in unreadable])
            except Error:
                unleased += unreadable
        leases = self._leases(call, granted)
        # The first fill wins. These leases also precede this load, so each later invalidation voids its result.
        shared = {name: token for name, token in contested.items() if token}
        overtaken = {name: flight for name in shared if (flight := self._flights.get(name))}
        leases.tokens |= shared
        if unleased:
            await self._load_degraded(call, leases, [*granted, *contested, *unleased])
        elif granted or contested:
            await self._load(call, leases, [*granted, *contested])
        for name, flight in overtaken.items():
            self._end_flight(name, flight)

    async def _acquire_permit(self, call: Call) -> bool:
        for flight in call.flights.values():
            flight.needs_permit = True
        is_acquired = await self._permits.acquire(self._settings.lease)
        for flight in call.flights.values():
            flight.needs_permit = False
        return is_acquired

    async def _load_degraded(self, call: Call, leases: Leases, names: list[bytes]) -> None:
        """Loads values that are not cached, because no invalidation would reach them."""
        needs_permit = not has_permit.get()
        if needs_permit and not await self._acquire_permit(call):
            count = self._settings.degraded_loads_max
            error = Overloaded(f"the cluster is unavailable, and none of the {count} running loaders finished in time")
            for name in names - leases.tokens.keys():
                call.flights[name].failure, call.flights[name].order = (error, ()), call.codec.order
            raise error
        restore = has_permit.set(True)
        try:
            self.stats.degraded_loads += 1
            await self._load(call, leases, names)
        finally:
            if needs_permit:
                self._permits.release()
            has_permit.reset(restore)

    async def _load(self, call: Call, leases: Leases, names: list[bytes]) -> None:
        loaded_at = next(self._ticks)
        try:
            self.process.late.watch(leases)
            stored = await self._run_loader(call, names)
        except BaseException as error:
            self.stats.misses += len(names)
            if not is_cancellation(error):
                for flight in call.flights.values():
                    flight.has_failed = True
            if isinstance(error, Exception) and interruption(error) is None:
                for name in names:
                    call.flights[name].failure, call.flights[name].order = (error, names), call.codec.order
            raise
        finally:
            self.process.late.forget(leases)
        filled_at = next(self._ticks)
        # The cluster accepts a fill that a pending invalidation should have voided.
        covered = {name for name in leases.tokens if self.pending.covers(name)}
        filled = await self._fill(call, leases, stored)
        for name in names:
            if call.prefers_stored and name in leases.tokens and name not in filled:
                read_at = next(self._ticks)
                if self._land_hit(call, name, (await self.cluster.peek_briefly([name]))[0], read_at):
                    continue
            self.stats.misses += 1
            flight = call.flights[name]
            if name in stored:
                flight.stored = stored[name]
                flight.read_at = filled_at if name in filled and name not in covered else loaded_at
            elif call.is_uncommitted:
                # The result of a waiting caller may be cached.
                flight.has_failed = True
            else:
                flight.is_uncached = True
            self._land(call, name)

    async def _run_loader(self, call: Call, names: list[bytes]) -> dict[bytes, bytes | None]:
        """Adds the results to the call. Returns the bytes of those that can be cached."""
        self.stats.loads += 1
        outer, load = outer_loads.get(), Load(self._table, call.flights, call.held, self.runtime.stack())
        spans, started_at = self._settings.spans, monotonic()
        try:
            outer_loads.set((*outer, load))
            if self._settings.skips_uncommitted:
                observe_transactions(starts_loader=not call.is_constant)
            for flight in call.flights.values():
                flight.load = load
            loading = self._load_apart(call.loader, names) if call.is_apart else call.loader(names)
            values = await (spans.load(names, loading) if spans else loading)
        except BaseException as error:
            self.stats.load_failures += isinstance(error, Exception)
            if interruption(error) is not None:
                self.process.record_cancelled_load(names, call.codec, error)
            raise
        finally:
            outer_loads.set(outer)
            load.end()
            for flight in call.flights.values():
                flight.load = None
            if self.process.record_load_seconds:
                self.process.record_load_seconds(monotonic() - started_at)
        self.process.record_completed_load(names)
        try:
            # Pickling runs the query of a lazy result.
            outer_loads.set((*outer, load))
            stored = self.process.encode_loaded(values, call.codec)
        finally:
            outer_loads.set(outer)
        self.process.uncached.record(names, stored, Reason.UNENCODED)
        call.values.update(dict.fromkeys(names) | values)
        call.is_uncommitted = self._settings.skips_uncommitted and not all(it.is_committed for it in load.transactions)
        return {} if call.is_uncommitted else stored

    async def _load_apart(self, loader: Loader, names: list[bytes]) -> dict[bytes, Any]:
        return await Caller(self.runtime).load_apart(loader, names)

    async def _fill(self, call: Call, leases: Leases, stored: Mapping[bytes, bytes | None]) -> set[bytes]:
        is_late = monotonic() > leases.ends_at
        filled = await self.cluster.fill(leases, stored)
        call.hand_over(leases.tokens)
        if call.witness and filled:
            call.witness.record(*leases.sent.values())
        self.process.uncached.record([*filled, *leases.refused], filled, Reason.REFUSED)
        if is_late and leases.tokens.keys() - filled - leases.witnesses.keys():
            log.warning("cache %s: a load that outlasted its lease is not cached; raise `lease`", self._settings.name)
        return filled

    async def _reload(self, call: Call, leases: Leases) -> None:
        """Replaces values after their soft deadline, also in the result of the call."""
        try:
            await self._replace_values(call, leases)
        except Exception as error:
            raise_interruption(error)
            log.warning("cache %s: a reload failed; the old value is served", self._settings.name, exc_info=True)
            self.runtime.spawn(self._release_after_pause(call.hand_over(leases.tokens)))

    async def _replace_values(self, call: Call, leases: Leases) -> set[bytes]:
        """Returns the names that were filled."""
        try:
            self._reloads.add(leases)
            stored = await self._run_loader(call, list(leases.tokens))
            if outdated := [name for name in leases.tokens if name not in stored]:
                with contextlib.suppress(Error):
                    await self.delete(outdated)
            return await self._fill(call, leases, stored)
        finally:
            self._reloads.discard(leases)

    async def _reload_if_overdue(self, call: Call, name: bytes, reply: Reply, period: float) -> None:
        """Replaces an entry that lacks the period, one period after its first read."""
        if outlasts(reply, period) and not self.first_reads.is_due(name, period):
            return
        self.first_reads.pop(name, None)
        try:
            if outlasts(reply, period):
                await self._replace_fresh(call, name, reply)
        except Exception as error:
            raise_interruption(error)
            log.warning("cache %s: a reload failed; the old value is served", self._settings.name, exc_info=True)
            self.runtime.spawn(self._release_after_pause(call.hand_over(call.held.copy())))

    async def _replace_fresh(self, call: Call, name: bytes, reply: Reply) -> bool:
        """The cluster grants no lease for a fresh value, so this takes that of a sibling key. Returns true if the entry
        is gone. Rejected: a deletion lets callers wait, and storing it with a deadline would drop its tags."""
        if reply[0] == b"negative":
            # No condition tells it from a key that was deleted meanwhile.
            (count,) = await self.cluster.attempt([(b"DEL", name)])
            self.near.remove([name])
            return not isinstance(count, Error)
        sibling, is_replaced = name + SIBLING_SUFFIX, False
        await self.cluster.lookup([sibling], call.held)
        if sibling not in call.held:
            return False
        stored = await self._run_loader(call, [name])
        if name in stored:
            entry = call.lifetime.arguments(stored[name])
            if (is_replaced := await self.cluster.replace(name, reply[1], entry)) and call.witness:
                call.witness.record(entry[0])
        else:
            with contextlib.suppress(Error):
                await self.delete([name])
        await self.cluster.release(call.hand_over({sibling: call.held[sibling]}))
        return is_replaced

    async def _release_after_pause(self, tokens: dict[bytes, bytes]) -> None:
        """Meanwhile the leases keep all processes from calling a failing source again."""
        await self.runtime.sleep(STALE_SECONDS)
        await self.cluster.release(tokens)

    def _start_reload(self, call: Call, leases: Leases) -> None:
        loader, context = call.loader, contextvars.copy_context()
        if call.is_apart:
            # This call was faster than the refresh, whose loader must run in the same way.
            caller = Caller(self.runtime)
            caller.leave_trace()
            loader, context = caller.adapt(loader), caller.context

        async def reload() -> None:
            own = replace(call, loader=loader, flights={}, held=Grants(), values={}, is_apart=False)
            try:
                work = self._reload(own, leases)
                await (self._traced_refresh(list(leases.tokens), work) if call.is_apart else work)
            finally:
                self._refreshes.release()

        call.hand_over(leases.tokens)
        if not self._refreshes.acquire(blocking=False):
            self.cluster.release_later(leases.tokens)
        elif not context.run(self.runtime.spawn_reload, reload()):
            self._refreshes.release()

    async def refresh_if_due(
        self, name: bytes, loader: Loader, codec: Codec, lifetime: Lifetime, witness: Witness | None
    ) -> float | None:
        """See `Registration.check`. It is no read, and never loads without a lease."""
        assert lifetime.period
        now = monotonic()
        if witness and now < witness.awaited_until:
            return lifetime.period / CHECKS_PER_PERIOD
        call = Call(loader, codec, lifetime, next(self._ticks), now, False, {name: Flight(now)}, Grants(), {}, {})
        call.witness = witness
        try:
            (reply,) = await self._look_up(call, [name], is_traced=False)
            if witness and witness.refutes(reply):
                await self.cluster.release(call.hand_over(call.held.copy()))
                return None
            if outlasts(reply, lifetime.period):
                is_gone = await self._traced_refresh([name], self._replace_fresh(call, name, reply))
                return 0 if is_gone else lifetime.period
            if not token_of(reply):
                return pause_after(reply, lifetime.period)
            leases = self._leases(call, {name: reply})
            try:
                if reply[0] == b"load":
                    self.process.late.watch(leases)
                return 0 if await self._traced_refresh([name], self._replace_values(call, leases)) else lifetime.period
            finally:
                self.process.late.forget(leases)
        except BaseException as error:
            await self._release(call, error)
            raise

    def _traced_refresh(self, names: list[bytes], work: Awaitable[T]) -> Awaitable[T]:
        return self._settings.spans.refresh(names, work) if self._settings.spans else work
