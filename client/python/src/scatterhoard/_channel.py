"""One connection that all callers of a cache share, to the first address that works.

Callers take turns. The one whose turn it is sends all waiting requests as a pipeline, and reads their replies. So a
single caller needs no other thread, and replies and pushes are processed in their order, as the near cache requires.

A deadline applies only while the node is overdue. Otherwise a burst of calls in a busy process would look like an
outage, and go to the source. A caller that times out leaves its request in flight: closing the connection would lose
load leases and the near cache.
"""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from itertools import chain
from time import monotonic

from ._near import NearCache
from ._runtime import Command, Connection, Reply, Runtime, Signal
from ._settings import Address, Settings
from .errors import Error, InDoubt, NotDone, PermissionDenied, Unavailable, WrongServer

PROBE = (b"HOARD.PROBE",)

# A node that owes a reply for this many timeouts is given up. A node waits one second for a leader.
SILENCE_TIMEOUTS = 3


class Request:
    __slots__ = ("commands", "is_abandoned", "is_done", "on_late", "on_reply", "replies", "signal")

    def __init__(
        self,
        commands: Sequence[Command],
        on_reply: Callable[[Command, Reply, float], None] | None = None,
        on_late: Callable[[Sequence[Command], list[Reply]], None] | None = None,
    ) -> None:
        self.commands = commands
        self.on_reply = on_reply
        """Called before any later push is processed, with the time at which the command was sent."""
        self.on_late = on_late
        """Receives the replies if the caller has stopped waiting."""
        self.replies: list[Reply] = []
        self.signal: Signal | None = None
        self.is_done = False
        self.is_abandoned = False


class Channel:
    def __init__(self, settings: Settings, runtime: Runtime, near: NearCache) -> None:
        self.silence_max = SILENCE_TIMEOUTS * settings.timeout
        self.heard_at = 0.0
        self._settings = settings
        self._runtime = runtime
        self._near = near
        # Guards the next three, and the flags of requests.
        self._lock = threading.Lock()
        self._unsent: dict[Request, None] = {}
        self._in_flight: deque[Request] = deque()
        self._turn: Request | None = None
        # The rest belongs to the caller whose turn it is.
        self._connection: Connection | None = None
        self._address_index = 0
        self._sent_at = 0.0
        # True while the node owes a reply for more than one timeout.
        self._is_overdue = False
        self._rejected_since: float | None = None
        self.connections_count = 0

    async def exchange(self, request: Request, deadline: float) -> list[Reply]:
        """Returns a reply or an `Error` for each command, after one attempt. A request without commands only waits
        for those in flight."""
        try:
            with self._lock:
                self._unsent[request] = None
            if await self._wait_for_turn(request, deadline):
                await self._take_turn(request, deadline)
        finally:
            error = self._leave(request)
        return request.replies if error is None else [error] * len(request.commands)

    async def close(self) -> None:
        """Waits for the requests before it. The next request connects again."""
        await self.exchange(Request(()), monotonic() + self.silence_max)
        with self._lock:
            if self._turn is not None:
                return
            request = self._turn = Request(())
        try:
            self._disconnect(InDoubt("the cache was closed"))
        finally:
            self._leave(request)

    async def _wait_for_turn(self, request: Request, deadline: float) -> bool:
        """Returns false if another caller has completed the request, or after the deadline."""
        while True:
            with self._lock:
                if request.is_done:
                    return False
                if self._turn is None:
                    self._turn = request
                    return True
                signal = request.signal = self._runtime.signal()
            if not await signal.wait(max(deadline - monotonic(), self._settings.timeout / 4)) and (
                self._is_overdue or monotonic() > deadline + self.silence_max
            ):
                return False

    async def _take_turn(self, request: Request, deadline: float) -> None:
        try:
            if self._in_flight:
                await self._receive(deadline)
            if request.commands and not request.is_done and not self._in_flight:
                await self._send()
                await self._receive(deadline)
        except Error as error:
            self._fail_over(error)
        except BaseException:
            # For example KeyboardInterrupt. A reply or a push may be lost.
            self._disconnect(InDoubt("another caller was interrupted while it used the connection"))
            raise

    def _leave(self, request: Request) -> Error | None:
        """Passes the turn on. Returns the error for a request that is not done."""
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
                waiting = next((it for it in chain(self._in_flight, self._unsent) if not it.is_abandoned), None)
                if waiting is None:
                    must_drain = bool(request.commands)
                elif waiting.signal:
                    waiting.signal.set()
        if must_drain:
            self._runtime.spawn(self._drain())
        return error

    async def _drain(self) -> None:
        """Reads the replies that no caller waits for."""
        await self.exchange(Request(()), monotonic() + 2 * self.silence_max)

    async def _send(self) -> None:
        if self._connection is None:
            try:
                await self._connect()
            except Error as error:
                # Only a program that has never reached the cluster is misconfigured. Others must survive an outage.
                is_fatal = not self.connections_count and not isinstance(error, Unavailable)
                self._fail_over(error)
                with self._lock:
                    requests, self._unsent = self._unsent, {}
                for request in requests:
                    self._fail(request, error if is_fatal else NotDone(str(error)))
                return
        assert self._connection
        with self._lock:
            self._in_flight.extend(self._unsent)
            self._unsent.clear()
            commands = [command for request in self._in_flight for command in request.commands]
        self._sent_at = self.heard_at = monotonic()
        await self._connection.send(commands, self.silence_max)

    async def _receive(self, deadline: float) -> None:
        """Reads replies until no request is in flight, or until the deadline."""
        while self._in_flight:
            request = self._in_flight[0]
            for command in request.commands[len(request.replies) :]:
                try:
                    reply = await self._read(deadline)
                except TimeoutError:
                    return
                if request.on_reply:
                    request.on_reply(command, reply, self._sent_at)
                request.replies.append(reply)
                if isinstance(reply, Unavailable):
                    self._rejected_since = self._rejected_since or self._sent_at
                elif self._rejected_since and reply not in ([], b"PONG"):
                    self._rejected_since = None
            self._complete(request)
        is_cut_off = self._rejected_since and self.heard_at - self._rejected_since > self._settings.timeout / 2
        if is_cut_off and len(self._settings.addresses) > 1:
            raise NotDone(f"{self._address.label} reaches no leader")

    async def _read(self, deadline: float) -> Reply:
        """Raises `TimeoutError` after the deadline if the node is overdue."""
        assert self._connection
        timeout = self._settings.timeout
        while True:
            if self._is_overdue:
                # If this process was paused, the reply may be there already.
                timeout = max(min(deadline, self.heard_at + self.silence_max) - monotonic(), 0.001)
            try:
                reply = await self._connection.read(timeout)
            except TimeoutError:
                if self._is_overdue and monotonic() >= self.heard_at + self.silence_max:
                    raise InDoubt(f"{self._address.label} does not respond") from None
                self._is_overdue = True
                if monotonic() >= deadline:
                    raise
            else:
                self.heard_at, self._is_overdue = monotonic(), False
                return reply

    def _complete(self, request: Request) -> None:
        with self._lock:
            if self._in_flight and self._in_flight[0] is request:
                self._in_flight.popleft()
            request.is_done = True
        if request.is_abandoned and request.on_late:
            request.on_late(request.commands, request.replies)
        elif request.signal:
            request.signal.set()

    def _fail(self, request: Request, error: Error) -> None:
        request.replies += [error] * (len(request.commands) - len(request.replies))
        self._complete(request)

    def _fail_over(self, error: Error) -> None:
        self._disconnect(error)
        self._address_index = (self._address_index + 1) % len(self._settings.addresses)

    def _disconnect(self, error: Error) -> None:
        self._near.reset()
        connection, self._connection = self._connection, None
        self._rejected_since, self._is_overdue = None, False
        while self._in_flight:
            self._fail(self._in_flight[0], error)
        if connection:
            connection.close()

    @property
    def _address(self) -> Address:
        return self._settings.addresses[self._address_index]

    async def _connect(self) -> None:
        address, timeout = self._address, self._settings.timeout
        connection = self._connection = await self._runtime.connect(address, timeout, _push_handler(self._near))
        commands: list[Command] = [(b"HELLO", b"3")]
        if address.database:
            commands.append((b"SELECT", b"%d" % address.database))
        if self._settings.near_bytes:
            commands.append((b"CLIENT", b"TRACKING", b"ON"))
        sent_at = monotonic()
        await connection.send([*commands, PROBE], timeout)
        try:
            hello, *others, probe = [await connection.read(self.silence_max) for _ in range(len(commands) + 1)]
        except TimeoutError:
            raise NotDone(f"{address.label} does not respond") from None
        _check_server(address, hello, others, probe)
        self._near.prove(probe, sent_at)
        self.connections_count += 1


def _push_handler(near: NearCache) -> Callable[[list[bytes] | None], None]:
    """Not a method: without a reference cycle, the connection closes as soon as its cache is dropped."""
    return lambda names: near.clear() if names is None else near.remove(names)


def _check_server(address: Address, hello: Reply, others: list[Reply], probe: Reply) -> None:
    if isinstance(probe, Error) and "unknown command" in str(probe):
        raise WrongServer(
            f"{address.label} is not the any-key port of a Scatterhoard node: it lacks HOARD.PROBE, like Redis, "
            "Valkey and ports for Sentinel"
        )
    if isinstance(hello, dict) and hello.get(b"mode") == b"cluster":
        raise WrongServer(
            f"{address.label} is the cluster port of a node; use its any-key port, which is 1000 higher by default, "
            "or 1000 lower with --standalone"
        )
    for reply in hello, *others, probe:
        if isinstance(reply, Unavailable):
            raise reply
        if isinstance(reply, Error):
            advice = "; upgrade the cluster" if reply is probe and not isinstance(reply, PermissionDenied) else ""
            raise WrongServer(f"{address.label} cannot serve this cache: {reply}{advice}")
