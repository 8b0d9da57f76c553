"""The commands of `Writes`, with their retries.

A call borrows a sender, and sends the same number in each attempt, so the cluster executes it once. An interrupted call
is not sent again: it could overwrite a later write. Its sender is reused, because a bucket remembers only 8,192. The
channel awaits the outstanding reply first, and a higher number can only prevent a write that was never acknowledged.
"""

import functools
import itertools
import math
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from .._clock import monotonic
from .._connection.channel import Channel, Request
from .._connection.cluster import PATIENT_TIMEOUTS, RETRY_SECONDS_MAX, RETRY_SECONDS_MIN
from .._connection.link import Link
from .._interruption import raise_interruption
from .._near import NearCache
from .._resp import Command, NotMerged, Outdated, Reply, TimedOut
from .._rows import Row, row_arguments
from .._runtime import LoaderCall, Runtime, process_identity
from .._settings import Route, milliseconds
from .._sql_values import NAME, decode_value, encode_value, split_object
from .._stats import Stats
from ..errors import DeadLetters, Error, Full, InDoubt, NotDone, NotWritten, Unavailable
from .effects import apply
from .operations import Write
from .telemetry import Telemetry

# A bucket remembers a sender for a minute. The other half is for a command on its way.
RESEND_SECONDS_MAX = 30.0
# Further calls wait, so that a burst does not use up the senders of a bucket.
CONCURRENT_WRITES_MAX = 64
# Each further attempt means that a batch was written during the one before.
LOAD_ATTEMPTS_MAX = 10
# A longer wait is repeated, so that a silent node does not block it forever.
WAIT_SECONDS_MAX = 600.0
# Operations can only replace longer texts and bytes, unless they are documents. A selected row has at most 1 MiB.
SELECTED_LENGTH_MAX = 4096
PLACEHOLDER = b'"<%b>"' % os.urandom(16).hex().encode()


class Sender(NamedTuple):
    name: bytes
    numbers: Iterator[int]


class Loaded(NamedTuple):
    selected: Mapping[str, Any]
    unchanged: dict[str, Any]
    changed: dict[str, Any]
    """As `decode_value` returns them."""


class Selection:
    """The result of a `select`."""

    def __init__(self, result: Any) -> None:
        selected, self.receipt = _selection(result)
        self._columns = selected or {}
        # No operation can name the others.
        self._sent = {name: _encode_selected(it) for name, it in self._columns.items() if NAME.fullmatch(name)}
        content = b",".join(b'"%b":%b' % (name.encode(), it) for name, it in self._sent.items())
        self.json = b"null" if selected is None else b"{%b}" % content

    def loaded(self, with_pending: bytes, later: Sequence[Write]) -> Loaded | None:
        combined = None if with_pending == b"null" else split_object(with_pending)
        for write in later:
            combined = apply(write, combined)
        if combined is None:
            return None
        unchanged = {name: it for name, it in self._columns.items() if combined.get(name) == self._sent.get(name)}
        changed = {name: decode_value(it) for name, it in combined.items() if name not in unchanged}
        return Loaded(self._columns, unchanged, changed)


# By process, and not by object or event loop, which a program may create for each request.
_idle_senders: dict[tuple[int, int], list[Sender]] = {}


class Queue:
    def __init__(self, name: bytes, route: Route, runtime: Runtime, telemetry: Telemetry) -> None:
        self._telemetry = telemetry
        self._name = name
        self._route = route
        self._runtime = runtime
        self._patience = PATIENT_TIMEOUTS * route.timeout
        self._senders = _idle_senders.setdefault(process_identity(), [])
        self._permits = runtime.semaphore(CONCURRENT_WRITES_MAX)
        self._recorded_at = -math.inf
        # A link knows its users by their near caches.
        self._user = NearCache(0, math.inf, Stats())
        self._link = Link.shared(route, runtime)
        self._link.join(self._user, b"")

    async def write(self, write: Write) -> None:
        # That thread has only one call, and a signal could leave the semaphore locked.
        if self._runtime.gets_signals():
            return await self._write(write)
        while not await self._permits.acquire(self._patience):
            if monotonic() > self._recorded_at + self._patience:
                raise NotDone("not sent: the cluster does not confirm earlier writes")
        try:
            await self._write(write)
        finally:
            self._permits.release()

    async def wait_until_written(self, seconds: float) -> None:
        channel, deadline = Channel(self._route, self._runtime), monotonic() + seconds

        def attempt() -> Awaitable[Reply]:
            left = min(max(deadline - monotonic(), 0), WAIT_SECONDS_MAX)
            return channel.block((b"HOARD.WRITTEN", self._name, milliseconds(left)), left)

        async def wait() -> Reply:
            reply = await self._retry(attempt, lambda it: deadline if isinstance(it, Unavailable | TimedOut) else None)
            return NotWritten(str(reply)) if isinstance(reply, Unavailable | TimedOut) else reply

        if count := _result(await self._telemetry.request(b"HOARD.WRITTEN", (), wait())):
            raise DeadLetters(count)

    async def bucket_of(self, row: Command) -> str:
        return str(_result(await self._read((b"HOARD.ROW", self._name, *row))), "ascii")

    async def load(self, row: Row, select: Callable[[str], Any], later: Sequence[Write] = ()) -> Loaded | None:
        """`later`: operations of the row that are not sent yet."""
        bucket = await self.bucket_of(name := row_arguments(row))
        for _ in range(LOAD_ATTEMPTS_MAX):
            selection = Selection(await LoaderCall(functools.partial(select, bucket)))
            reply = await self._read((b"HOARD.ROW", self._name, *name, b"%d" % selection.receipt, selection.json))
            if not isinstance(reply, Outdated):
                return selection.loaded(_result(reply), later)
        raise NotDone(f"the receipt of {bucket} stays outdated: select it from the primary, outside a transaction")

    async def close(self) -> None:
        await self._link.leave(self._user)

    async def _write(self, write: Write) -> None:
        try:
            sender = self._senders.pop()
        except IndexError as error:
            raise_interruption(error)
            sender = Sender(os.urandom(16).hex().encode(), itertools.count())
        try:
            identity = b"ID", sender.name, b"%d" % next(sender.numbers)
            await self._send((b"HOARD.WRITE", self._name, *write.row, *identity, *write.change))
        finally:
            self._senders.append(sender)

    async def _send(self, command: Command) -> None:
        limit = monotonic() + RESEND_SECONDS_MAX
        deadline = min(monotonic() + self._patience, limit)
        doubt: InDoubt | None = None

        async def attempt() -> Reply:
            request = Request([command], is_needed=lambda _: monotonic() < limit)
            (reply,) = await self._link.channel.exchange(request, limit if doubt else deadline)
            return NotDone("the time for the write has ended") if reply == b"PONG" else reply

        def retry_until(reply: Reply) -> float | None:
            nonlocal doubt
            if reply == b"OK" or isinstance(reply, Full | NotMerged):
                # Only these are recorded. Other errors prove nothing about an earlier attempt.
                doubt, self._recorded_at = None, monotonic()
            elif isinstance(reply, InDoubt):
                doubt = reply
            return limit if doubt else deadline if isinstance(reply, NotDone) else None

        reply = await self._retry(attempt, retry_until)
        if doubt:
            raise InDoubt(str(doubt) if reply is doubt else f"{doubt}; then: {reply}")
        _result(reply)

    async def _read(self, command: Command) -> Reply:
        deadline = monotonic() + self._patience

        async def attempt() -> Reply:
            return (await self._link.channel.exchange(Request([command]), deadline))[0]

        async def read() -> Reply:
            reply = await self._retry(attempt, lambda it: deadline if isinstance(it, Unavailable) else None)
            return NotDone(str(reply)) if isinstance(reply, InDoubt) else reply

        return await self._telemetry.request(command[0], command[2:], read())

    async def _retry(self, attempt: Callable[[], Awaitable[Reply]], until: Callable[[Reply], float | None]) -> Reply:
        """Returns the last reply. `until` returns the deadline for another attempt, or None for a final reply."""
        pause = RETRY_SECONDS_MIN
        while (deadline := until(reply := await attempt())) is not None:
            if self._link.channel.process != process_identity():
                raise InDoubt("the call began before a fork, and continues in the parent")
            if monotonic() + pause >= deadline:
                break
            await self._runtime.sleep(pause)
            pause = min(2 * pause, RETRY_SECONDS_MAX)
        return reply


def _result(reply: Reply) -> Reply:
    if isinstance(reply, Error):
        raise reply
    return reply


def _selection(result: Any) -> tuple[dict[str, Any] | None, int]:
    match result:
        case (columns, int() | None as receipt) if columns is None or hasattr(columns, "keys"):
            return None if columns is None else dict(columns), receipt or 0
    raise TypeError("select must return a pair: the columns as a dict or None, and the receipt")


def _encode_selected(value: object) -> bytes:
    """A placeholder stands for a large value, or one that cannot be written."""
    is_large = isinstance(value, str | bytes | memoryview) and len(value) > SELECTED_LENGTH_MAX
    if is_large and not (isinstance(value, str) and value.lstrip().startswith(("[", "{"))):
        return PLACEHOLDER
    try:
        return encode_value(value).json
    except (TypeError, ValueError) as error:
        raise_interruption(error)
        return PLACEHOLDER
