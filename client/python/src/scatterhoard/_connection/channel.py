"""One connection for many callers and caches, to a random address that works.

Callers take turns. The one whose turn it is sends all waiting requests as a pipeline, and reads their replies. So a
single caller needs no other thread, and replies and pushes are processed in their order, as near caches require.

A deadline applies only while the node is overdue. Otherwise a burst of calls in a busy process would look like an
outage, and go to the source. A caller that times out leaves its request in flight: closing the connection would lose
load leases and the near caches. A pipeline has a limited number of reads, and other requests overtake the rest. So in a
burst, the first fills do not wait for the last lookups, which could outlast their leases.

The interruption of a caller fails no other. Tasks and greenlets are interrupted while they wait, and the next caller
continues there. A signal can interrupt the main thread anywhere, and then the connection is given up. So that thread
never handles the requests of others. If a slow handler keeps it from ending a wait, another thread takes its turn.

A node closes a connection at an argument above its limit. The commands after it are not done, so their callers retry.
The next connection does not send such arguments.

With `prefer_leader`, a job opens a connection to the leader. It replaces the present one when no request is in flight.
"""

import itertools
import math
import random
import re
import threading
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeAlias

from .._address import Address
from .._clock import monotonic
from .._near import NearCache
from .._resp import Command, NotLoggedIn, Push, Reply, TooLarge
from .._runtime import Connection, Runtime, Signal, process_identity, start_job
from .._settings import Route
from ..errors import Error, InDoubt, NotDone, Unavailable
from . import memory
from .handshake import PROBE, log_in, prepare
from .leader import Leader, LeaderSearch
from .tracking import Tracking

# A node that owes a reply for this many timeouts is given up. A node waits one second for a leader.
SILENCE_TIMEOUTS = 3
# A caller that waits beyond its deadline checks the connection so often per timeout.
CHECKS_PER_TIMEOUT = 4
# The requests with reads in one pipeline. With more waiting callers, each also checks less often.
READS_COUNT_MAX = 1000
PING = (b"PING",)

OnReply: TypeAlias = Callable[[Command, Reply, float], None]
IsNeeded: TypeAlias = Callable[[Command], bool]


class Unreachable(NotDone):
    """The last attempt to connect has failed for each address."""


class _ClosedAtLimit(Exception):
    """Its argument is an upper bound for `--max-value`."""


class _LostTurn(Exception):
    pass


class Request:
    __slots__ = (
        "commands",
        "gets_signals",
        "is_abandoned",
        "is_done",
        "is_needed",
        "near",
        "on_late",
        "on_reply",
        "replies",
        "signal",
        "waits_until",
    )

    def __init__(
        self,
        commands: Sequence[Command],
        on_reply: OnReply | None = None,
        on_late: Callable[[Sequence[Command], list[Reply]], None] | None = None,
        near: NearCache | None = None,
        is_needed: IsNeeded | None = None,
    ) -> None:
        self.commands = commands
        self.on_reply = on_reply
        """Called before any later push is processed, with the time at which the command was sent."""
        self.on_late = on_late
        """Receives the replies if the caller has stopped waiting."""
        self.near = near
        """A probe precedes the commands if this cache needs one."""
        self.is_needed = is_needed
        """Called when a command is sent. After false, `PING` takes its place."""
        self.replies: list[Reply] = []
        self.signal: Signal | None = None
        self.gets_signals = False
        self.waits_until = math.inf
        """Finite while its caller waits for the connection, and has no unprocessed data."""
        self.is_done = False
        self.is_abandoned = False


class Channel:
    def __init__(self, route: Route, runtime: Runtime) -> None:
        self.silence_max = SILENCE_TIMEOUTS * route.timeout
        self.heard_at = 0.0
        self.process = process_identity()
        self.tracking = Tracking()
        self._route = route
        self._runtime = runtime
        self._search = LeaderSearch(route, runtime) if route.prefers_leader and len(route.addresses) > 1 else None
        self._searching = threading.Lock()
        self._closes_count = 0
        # Guards the next four, and the flags of requests.
        self._lock = threading.Lock()
        self._leader: Leader | None = None
        self._unsent: dict[Request, None] = {}
        self._in_flight: deque[Request] = deque()
        self._turn: Request | None = None
        # The rest belongs to the caller whose turn it is.
        self._connection: Connection | None = None
        self._addresses = itertools.cycle(spread(route.addresses))
        self._address = route.addresses[0]
        self._sent_at = 0.0
        # True while the node owes a reply for more than one timeout.
        self._is_overdue = False
        self._rejected_since: float | None = None
        # Attempts to connect since the last success.
        self._failures_count = 0
        self._interruptions_count = 0
        # Known after a refusal. It is constant during a connection.
        self._argument_bytes_max: int | None = None
        self.connections_count = 0

    async def exchange(self, request: Request, deadline: float) -> list[Reply]:
        """Returns a reply or an `Error` for each command, after one attempt. A request without commands only waits
        for those in flight."""
        if self.process != process_identity():
            return [NotDone("the call began before a fork")] * len(request.commands)
        if self._search and request.commands and self._is_search_due():
            job = partial(self._follow_leader, self._closes_count)
            start_job(self._runtime, self._searching, job, self._is_search_due)
        request.gets_signals = self._runtime.gets_signals()
        try:
            with self._lock:
                self._unsent[request] = None
                if self._turn is None and len(self._unsent) == 1 and not self._in_flight:
                    self._turn = request
            while self._turn is request or await self._wait_for_turn(request, deadline):
                if await self._take_turn(request, deadline):
                    break
            error = self._leave(request)
        # Not `finally`, because `_leave` may be interrupted too.
        except BaseException:
            self._leave(request)
            raise
        return request.replies if error is None else [error] * len(request.commands)

    async def block(self, command: Command, seconds: float) -> Reply:
        """Sends a command that may block for this time, on a new connection. The channel must have no other caller."""
        request = self._turn = Request([command])
        self._unsent[request] = None
        self.silence_max = seconds + SILENCE_TIMEOUTS * self._route.timeout
        try:
            await self._take_turn(request, monotonic() + self.silence_max)
        finally:
            self._disconnect(InDoubt(f"{self._address.label} did not respond in time"))
        return request.replies[0]

    async def close(self) -> None:
        """Waits for the requests before it. The next request connects again."""
        self._closes_count += 1
        await self._drain()
        request = Request(())
        try:
            with self._lock:
                if self._turn is not None or self.tracking.users:
                    return
                self._turn = request
            self._disconnect(InDoubt("the cache was closed"))
        finally:
            self._leave(request)

    def _is_search_due(self) -> bool:
        return self._search is not None and self._connection is not None and self._search.is_due()

    async def _follow_leader(self, closes_count: int) -> None:
        assert self._search
        self._search.postpone()
        (probe,) = await self.exchange(Request([PROBE]), monotonic() + self.silence_max)
        try:
            self._leader = await self._search.find(self._address, probe)
            # Each turn that begins from now on changes the connection, but the first probe may join an earlier one.
            for _ in range(2):
                if self._leader and self._connection:
                    await self._drain(PROBE)
        finally:
            if unused := self._take_leader():
                unused.connection.close()
        if closes_count != self._closes_count:
            # The probe may have kept the connection open.
            await self.close()

    def _take_leader(self) -> Leader | None:
        with self._lock:
            leader, self._leader = self._leader, None
        return leader

    def _change_to_leader(self) -> None:
        """No request may be in flight."""
        if self._connection and (leader := self._take_leader()):
            self._disconnect(NotDone(f"{self._address.label} is not the leader"))
            self._address, self._connection = leader.address, leader.connection
            self._sent_at = leader.probe_sent_at
            self._prove(leader.probe)
            self.connections_count += 1

    async def _wait_for_turn(self, request: Request, deadline: float) -> bool:
        """Returns false if another caller has completed the request, or after the deadline if the connection makes no
        progress. It counts its checks, because the time also passes while this process is too busy to read."""
        heard_at, silent_checks_count = self.heard_at, 0
        while True:
            with self._lock:
                if request.is_done:
                    return False
                if self._is_free_for(request):
                    self._turn, request.waits_until = request, math.inf
                    return True
                signal = request.signal = self._runtime.signal()
            timeout, crowd = self._route.timeout, max(1, len(self._unsent) / READS_COUNT_MAX)
            pause = min(max(deadline - monotonic(), timeout / CHECKS_PER_TIMEOUT), timeout)
            if await signal.wait(pause * crowd) or monotonic() <= deadline:
                continue
            silent_checks_count = silent_checks_count + 1 if heard_at == self.heard_at else 0
            heard_at = self.heard_at
            if self._is_overdue or silent_checks_count > SILENCE_TIMEOUTS * CHECKS_PER_TIMEOUT:
                return False

    def _is_free_for(self, request: Request) -> bool:
        if self._turn is None:
            return not request.gets_signals or self._next_caller() is request
        return self._turn.gets_signals and monotonic() > self._turn.waits_until

    def _next_caller(self) -> Request | None:
        last_choice = None
        for request in itertools.chain(self._in_flight, self._unsent):
            if not request.is_abandoned:
                if not request.gets_signals:
                    return request
                last_choice = request
        return last_choice

    async def _take_turn(self, request: Request, deadline: float) -> bool:
        """Returns false if the request needs another one."""
        try:
            try:
                if self._in_flight:
                    await self._receive(request, deadline)
                if self._leader and not self._in_flight:
                    self._change_to_leader()
                is_next = request.commands and not request.is_done and not self._in_flight
                if is_next and (connection := self._connection or await self._connect(deadline)):
                    self._send(connection, request)
                    await self._receive(request, deadline)
            except Error as error:
                self._disconnect(error)
            except _ClosedAtLimit as closed:
                self._disconnect(NotDone(f"{self._address.label} has closed the connection at an earlier command"))
                (self._argument_bytes_max,) = closed.args
                # The refusal may belong to a caller that has left.
                return request.is_done or not request.commands
        except _LostTurn:
            return False
        except BaseException:
            if request.waits_until == math.inf:
                # A reply or a push may be lost.
                self._disconnect(InDoubt("another caller was interrupted while it used the connection"))
            raise
        return True

    def _leave(self, request: Request) -> Error | None:
        """Passes the turn on. Returns the error for a request that is not done. It may be repeated."""
        error: Error | None = None
        must_drain = False
        with self._lock:
            if request in self._unsent:
                del self._unsent[request]
                error = NotDone(f"{self._address.label} did not respond in time")
            elif not request.is_done:
                request.is_abandoned = True
                error = InDoubt(f"{self._address.label} did not respond in time")
            if self._turn is request:
                self._turn = None
            if self._turn is None and (self._in_flight or self._unsent):
                waiting = self._next_caller()
                if waiting is None:
                    must_drain = bool(request.commands)
                elif waiting.signal:
                    waiting.signal.set()
        if must_drain:
            self._runtime.spawn(self._drain())
        return error

    async def _drain(self, *commands: Command) -> None:
        """Reads the replies that no caller waits for."""
        await self.exchange(Request(commands), monotonic() + 2 * self.silence_max)

    def _send(self, connection: Connection, own: Request) -> None:
        now = self._sent_at = self.heard_at = monotonic()
        commands: list[Command] = []
        needs_probe = False
        with self._lock:
            for request in [own] if own.gets_signals or len(self._unsent) == 1 else self._next_pipeline(own):
                # A request without commands would need its own turn, and busy callers leave none.
                request.commands = request.commands or [PING]
                self._in_flight.append(request)
                del self._unsent[request]
                if request.is_needed:
                    commands += [it if request.is_needed(it) else PING for it in request.commands]
                else:
                    commands += request.commands
                needs_probe = needs_probe or (request.near is not None and request.near.lacks_proof(now))
            if needs_probe:
                probe = Request([PROBE])
                probe.is_abandoned = True
                self._in_flight.appendleft(probe)
                commands.insert(0, PROBE)
        if self._argument_bytes_max:
            # The substitute keeps the order of the replies.
            commands = [PING if self._refusal(it) else it for it in commands]
        connection.send(commands)

    def _next_pipeline(self, own: Request) -> list[Request]:
        reads = itertools.count()
        return [it for it in self._unsent if it is own or not it.on_reply or next(reads) < READS_COUNT_MAX]

    def _refusal(self, command: Command) -> TooLarge | None:
        size = max(map(len, command))
        return _too_large(size) if size > (self._argument_bytes_max or size) else None

    async def _receive(self, own: Request, deadline: float) -> None:
        """Reads replies until no request is in flight, or until the deadline if the node is overdue."""
        connection = self._connection
        assert connection
        while self._in_flight:
            timeout = self._route.timeout
            if self._is_overdue:
                # If this process was paused, the reply may be there already.
                timeout = max(min(deadline, self.heard_at + self.silence_max) - monotonic(), 0.001)
            own.waits_until = monotonic() + timeout
            is_ready = await connection.wait(timeout)
            with self._lock:
                if self._turn is not own:
                    raise _LostTurn
                own.waits_until = math.inf
            if is_ready:
                self.heard_at, self._is_overdue = monotonic(), False
                for reply in connection.receive():
                    self._dispatch(reply)
                continue
            if self._is_overdue and monotonic() >= self.heard_at + self.silence_max:
                raise InDoubt(f"{self._address.label} does not respond")
            self._is_overdue = True
            if monotonic() >= deadline:
                return
        is_cut_off = self._rejected_since and self.heard_at - self._rejected_since > self._route.timeout / 2
        if is_cut_off and len(self._route.addresses) > 1:
            raise NotDone(f"{self._address.label} reaches no leader")

    def _dispatch(self, reply: Reply) -> None:
        if type(reply) is Push:
            if reply[0] == b"invalidate":
                self.tracking.invalidate(reply[1])
            return
        if not self._in_flight or type(reply) is NotLoggedIn:
            raise InDoubt(f"{self._address.label} has ended the session")
        request = self._in_flight[0]
        command = request.commands[len(request.replies)]
        if type(reply) is TooLarge:
            size = max(map(len, command))
            request.replies.append(_too_large(size))
            raise _ClosedAtLimit(int(re.findall(r"at most (\d+) bytes", str(reply))[0]))
        if self._argument_bytes_max:
            reply = self._refusal(command) or reply
        if request.on_reply:
            request.on_reply(command, reply, self._sent_at)
        elif command is PROBE:
            self._prove(reply)
        if isinstance(reply, Unavailable):
            self._rejected_since = self._rejected_since or self._sent_at
        elif self._rejected_since and reply not in ([], b"PONG"):
            self._rejected_since = None
        request.replies.append(reply)
        if len(request.replies) == len(request.commands):
            self._complete(request)

    def _prove(self, reply: Reply) -> None:
        self.tracking.prove([] if isinstance(reply, Error) else reply, self._sent_at)

    def _complete(self, request: Request) -> None:
        with self._lock:
            request.is_done = True
            self._unsent.pop(request, None)
            if self._in_flight and self._in_flight[0] is request:
                self._in_flight.popleft()
        if request.is_abandoned and request.on_late:
            request.on_late(request.commands, request.replies)
        elif request.signal:
            request.signal.set()

    def _fail(self, request: Request, error: Error) -> None:
        request.replies += [error] * (len(request.commands) - len(request.replies))
        self._complete(request)

    def _disconnect(self, error: Error) -> None:
        self.tracking.reset()
        connection, self._connection = self._connection, None
        self._rejected_since, self._is_overdue, self.heard_at = None, False, 0.0
        # The cluster may be created again with another limit.
        self._argument_bytes_max = None if connection else self._argument_bytes_max
        while self._in_flight:
            self._fail(self._in_flight[0], error)
        if connection:
            connection.close()

    async def _connect(self, deadline: float) -> Connection | None:
        """Tries each address once, until the deadline. If none works, the waiting requests fail."""
        errors: list[Error] = []
        count = len(self._route.addresses)
        while not errors or (len(errors) < count and monotonic() < deadline):
            self._address = next(self._addresses)
            try:
                return await self._open()
            except Error as error:
                self._disconnect(error)
                self._failures_count += 1
                errors.append(error)
            except BaseException:
                self._interruptions_count += 1
                if self._interruptions_count % 2 == 0:
                    # The callers may all have less time than a connection takes.
                    self._runtime.spawn(self._drain(PROBE))
                raise
        cause = min(errors, key=lambda it: isinstance(it, Unavailable))
        # Only a program that has never reached the cluster is misconfigured. Others must survive an outage.
        if self.connections_count or isinstance(cause, Unavailable):
            cause = (Unreachable if self._failures_count >= count else NotDone)(str(cause))
        for request in self._unsent.copy():
            self._fail(request, cause)
        return None

    async def _open(self) -> Connection:
        address, timeout = self._address, self._route.timeout
        connection: Connection
        if address.is_memory:
            connection = memory.Connection(address)
        else:
            connection = await self._runtime.connect(address, self._route.connect_timeout or timeout)
        self._connection = connection
        await log_in(connection, address, timeout)
        self._sent_at = monotonic()
        self._prove(await prepare(connection, address, self.silence_max, is_tracked=self._route.is_tracked))
        self.connections_count += 1
        self._failures_count = self._interruptions_count = 0
        return connection


def _too_large(size_bytes: int) -> TooLarge:
    return TooLarge(f"a value, key or tag of {size_bytes} bytes exceeds --max-value of the cluster")


def spread(addresses: Sequence[Address]) -> Sequence[Address]:
    """Not with the shared generator: workers may all have the same seed."""
    return random.SystemRandom().sample(addresses, len(addresses))
