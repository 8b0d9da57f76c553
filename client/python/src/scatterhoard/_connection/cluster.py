"""Commands of a cache: retries, the circuit breaker, and their effects on the near cache.

A job in the background retries invalidations, as long as there are any. A thread does so if their event loop stops.
"""

import asyncio
import contextlib
import functools
import logging
import math
import re
import threading
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field

from .._clock import monotonic
from .._near import NearCache
from .._resp import Command, Reply, TooLarge
from .._runtime import Runtime, start_job
from .._runtime.threads import Threads
from .._settings import Lifetime, Route, Settings, milliseconds
from .._stats import Stats
from .._values.format import MARKER_START, is_marker
from ..errors import Error, InDoubt, NotDone, PermissionDenied, Refused, Unavailable, WrongServer
from .channel import IsNeeded, OnReply, Request, Unreachable
from .link import Link
from .outage import DELETE_MATCHING, Breaker, PendingInvalidations, Write, has_had_any

log = logging.getLogger("scatterhoard")

# Calls that cannot fall back to a loader wait for this many timeouts.
PATIENT_TIMEOUTS = 5
# Commands that share a deadline.
BATCH_COMMANDS_MAX = 500
# Pauses between the attempts of a call, and between those of a pending invalidation. They are doubled.
RETRY_SECONDS_MIN, RETRY_SECONDS_MAX = 0.01, 0.2
PENDING_SECONDS_MIN, PENDING_SECONDS_MAX = 0.1, 5.0
# After this silence, a connection is tested before a write that cannot be repeated. Otherwise the first write after the
# loss of a node would always be in doubt.
UNTESTED_SECONDS_MAX = 0.01
# Time for which a value after its soft deadline is served without asking for the right to reload it.
STALE_SECONDS = 1.0

PENDING = [b"pending"]


@dataclass(slots=True, eq=False)
class Leases:
    """The load leases for one call of a loader."""

    lifetime: Lifetime
    header: int
    ends_at: float
    tokens: dict[bytes, bytes] = field(default_factory=dict)
    witnesses: dict[bytes, bytes] = field(default_factory=dict)
    """See `_loading.late`."""
    markers: dict[bytes, bytes] = field(default_factory=dict)
    """The witnesses that this call has created."""
    sent: dict[bytes, bytes] = field(default_factory=dict)
    """The bytes of the fills."""
    refused: Sequence[bytes] = ()
    """The names whose values the cluster has refused."""


class Grants(dict[bytes, bytes]):
    """The tokens that a caller must use or release, by name."""

    first_sent_at = math.inf
    """No lease of the last lookup began earlier. In a burst, that is long after the start of the lookup."""


def token_of(reply: Reply) -> bytes | None:
    """Returns the token in a reply to `HOARD.GET`, if it grants a load lease."""
    if type(reply) is not list or reply[0] not in (b"load", b"stale"):
        return None
    token = reply[-2]
    return b"%d" % token if isinstance(token, int) else token


def marker_of(reply: Reply) -> bytes | None:
    """A read returns a marker as a miss: `["load", token or None, marker]`."""
    return reply[2] if reply[0] == b"load" and isinstance(reply[2], bytes) else None


def raise_errors(replies: list[Reply]) -> list[Reply]:
    for reply in replies:
        if isinstance(reply, Error):
            raise reply
    return replies


class Cluster:
    def __init__(self, settings: Settings, runtime: Runtime, near: NearCache, pending: PendingInvalidations) -> None:
        self.near = near
        route = Route(
            settings.addresses, settings.timeout, near.bytes_max > 0, settings.prefer_leader, settings.connect_timeout
        )
        self.link = Link.shared(route, runtime)
        self._settings = settings
        self._runtime = runtime
        self._pending = pending
        self._channel = self.link.channel
        self._breaker = Breaker()
        self._patience = settings.patience or PATIENT_TIMEOUTS * settings.timeout
        self._lease_ms = milliseconds(settings.lease)
        self._retrying = threading.Lock()
        self._has_joined = False
        self.is_closed = False
        self._has_warned = False
        # Those that were logged in this outage.
        self._causes: set[str] = set()

    @property
    def is_failing(self) -> bool:
        """True if the last request has found the cluster unavailable."""
        return self._breaker.failures_count > 0

    def traced(self, operation: bytes, names: Sequence[bytes], work: Awaitable[list[Reply]]) -> Awaitable[list[Reply]]:
        """Gives the request of a call a span, unless it is for no keys, and so sends nothing."""
        spans = self._settings.spans
        return spans.request(operation, names, work) if spans and names else work

    async def peek(self, names: Sequence[bytes]) -> list[Reply]:
        """Returns the replies of `HOARD.GET`. Raises the first error."""
        commands = [(b"HOARD.GET", name) for name in names]
        return await self.traced(b"HOARD.GET", names, self._peek(commands))

    async def _peek(self, commands: Sequence[Command]) -> list[Reply]:
        replies = await self._read(commands, self._patience, None)
        for reply in replies:
            if isinstance(reply, Error):
                raise NotDone(str(reply)) if isinstance(reply, InDoubt) else reply
        return replies

    async def peek_briefly(self, names: Sequence[bytes]) -> list[Reply]:
        """Returns the replies of `HOARD.GET`, or errors."""
        return await self._read([(b"HOARD.GET", name) for name in names], self._settings.timeout, None)

    def lookup(self, names: Sequence[bytes], held: Grants) -> Awaitable[list[Reply]]:
        """Returns the replies of `HOARD.GET` with a lease, or errors. Adds tokens to `held` as they arrive, so that a
        caller who is interrupted can release them."""
        commands = [(b"HOARD.GET", name, b"LEASE", self._lease_ms, b"STALE") for name in names]
        held.first_sent_at = math.inf
        return self._read(commands, self._settings.timeout, held)

    async def attempt(self, commands: Sequence[Command]) -> list[Reply]:
        """Sends commands that may be repeated, and that may fail. Returns replies or errors."""
        return await self._call(commands, self._settings.timeout)

    async def fill(self, leases: Leases, values: Mapping[bytes, bytes | None]) -> set[bytes]:
        """Stores loaded values, and ends all the leases. Returns the names of the values that were accepted."""
        tokens, witnesses = leases.tokens, leases.witnesses
        entries = {name: leases.lifetime.arguments(values[name]) for name in tokens if name in values}
        leases.sent = {name: it[0] for name, it in entries.items()}
        commands = [(b"HOARD.FILL", name, tokens[name], *it) for name, it in entries.items()]
        replies = await self.traced(b"HOARD.FILL", list(entries), self.attempt(commands))
        leases.refused = [name for name, reply in zip(entries, replies, strict=True) if isinstance(reply, Refused)]
        filled = {name for name, reply in zip(entries, replies, strict=True) if reply == 1}
        if monotonic() < leases.ends_at:
            # The lease has not expired. If no marker has used it, a write has voided it, such as a new time to live.
            witnesses = {name: it for name, it in witnesses.copy().items() if is_marker(it)}
        if late := [name for name, reply in zip(entries, replies, strict=True) if reply == 0 and name in witnesses]:
            replies = await self.attempt([(b"HOARD.SET", it, *entries[it], b"IFEQ", witnesses[it]) for it in late])
            filled.update(name for name, reply in zip(late, replies, strict=True) if reply == b"OK")
        # A fill ends the tracking of its key, so only the next read adds the value.
        self.near.remove(tokens)
        # A token may still block others: a tag of the value was invalidated, or the request was lost.
        self.release_later({name: tokens[name] for name in entries if name not in filled})
        await self.release({name: token for name, token in tokens.items() if name not in entries}, leases.markers)
        return filled

    async def replace(self, name: bytes, old: bytes, entry: Sequence[bytes]) -> bool:
        """Stores an entry without a lease. Returns false if the key no longer has the old bytes, or after an error."""
        (reply,) = await self.traced(b"HOARD.SET", [name], self.attempt([(b"HOARD.SET", name, *entry, b"IFEQ", old)]))
        self.near.remove([name])
        return bool(reply == b"OK")

    async def release(self, tokens: Mapping[bytes, bytes], markers: Mapping[bytes, bytes] | None = None) -> None:
        """If this fails, the leases and their markers expire."""
        await self.attempt([(b"HOARD.RELEASE", name, token) for name, token in tokens.items()])
        if markers:
            # Now no marker can arrive any more. A conditional delete would need another permission.
            own = {name: markers[name] for name in tokens if name in markers}
            await self.attempt([(b"HOARD.SET", name, it, b"PX", b"1", b"IFEQ", it) for name, it in own.items()])

    def release_later(self, tokens: Mapping[bytes, bytes], markers: Mapping[bytes, bytes] | None = None) -> None:
        if tokens:
            self._runtime.spawn(self.release(tokens, markers))

    async def write(
        self, commands: Sequence[Command], names: Sequence[bytes], is_needed: IsNeeded | None = None
    ) -> list[Reply]:
        """Sends commands that change these keys, and must not be executed twice. Raises the first error."""
        if commands and monotonic() - self._channel.heard_at > UNTESTED_SECONDS_MAX:
            (pong,) = await self._call([(b"PING",)], self._patience)
            if isinstance(pong, Unavailable):
                raise NotDone(str(pong))
        try:
            return raise_errors(await self._call(commands, self._patience, is_repeatable=False, is_needed=is_needed))
        finally:
            self.near.remove(names)

    async def update(self, name: bytes, commands: Sequence[Command]) -> list[Reply]:
        """Like `write`, for commands that depend on the value of the key. Pending invalidations go first."""
        if covering := self._pending.covering(name):
            await self.invalidate(covering)
        return await self.traced(commands[0][0], [name], self.write(commands, [name]))

    def new_write(self, names: Sequence[bytes], lifetime: Lifetime) -> Write:
        # The test of the connection may take as long as the write.
        deadline = monotonic() + 2 * self._patience
        return Write(self._pending.next_number(), names, lifetime.tags, self._runtime.scope, deadline)

    async def store(self, write: Write, values: Mapping[bytes, bytes | None], lifetime: Lifetime) -> None:
        """Removes the keys of the write that are not in `values`."""

        def is_needed(command: Command) -> bool:
            is_current = not self._pending.is_superseded(write, command[1])
            (write.sent.add if is_current else write.sent.discard)(command[1])
            return is_current

        commands = [(b"HOARD.SET", name, *lifetime.arguments(it)) for name, it in values.items()]
        removals = [(b"DEL", name) for name in values]
        try:
            self._pending.writes.add(write)
            self._pending.supersede(removals, write.number, write.scope)
            if rejected := [(b"DEL", name) for name in write.names if name not in values]:
                await self.invalidate(rejected, write.number)
            await self.traced(b"HOARD.SET", list(values), self.write(commands, list(values), is_needed))
        except Refused as error:
            # For example without memory.
            if not isinstance(error, PermissionDenied):
                with contextlib.suppress(Error):
                    await self.invalidate(removals, write.number)
            raise
        finally:
            superseded = self._pending.end(write)
            if (late := superseded & write.sent) and not write.is_stopped():
                # They were in flight. Only a change that follows on this connection is certainly executed after them.
                self.delete_later(list(late), None if write.is_unordered else write.number)
        for command in removals:
            if command[1] not in superseded:
                self._pending.confirm(command, write.number)

    def detach(self, write: Write) -> None:
        self._pending.detach(write)
        self.delete_later(write.names, write.number)

    async def invalidate(self, commands: Sequence[Command], number: int | None = None) -> list[Reply]:
        """Sends `DEL` of one key each, `HOARD.INVALIDATE`, `DELETE_MATCHING` or the release of a lock. Raises the first
        error; the commands without a confirmation are then retried in the background."""
        number = self._pending.next_number() if number is None else number
        unconfirmed = commands
        try:
            self._pending.supersede(commands, number, self._runtime.scope)
            replies = await self._execute(commands, self._send_invalidations)
            if self._pending.numbers:
                # Before a confirmation ends the hiding of near values.
                self._forget(commands)
            unconfirmed = self._confirm(commands, [number] * len(commands), replies)
        finally:
            self.invalidate_later(unconfirmed, number)
            self._forget(commands)
        return raise_errors(replies)

    def invalidate_later(self, commands: Sequence[Command], number: int | None = None) -> None:
        if self._pending.add(commands, number):
            clear = b"HOARD.INVALIDATE", b"PREFIX", self._settings.prefix
            if clear not in self._pending.numbers:
                log.error(
                    "cache %s: too many invalidations are pending, so it will be cleared; further tags do not reach "
                    "other caches",
                    self._settings.name,
                )
            self._pending.add([clear], extra_room=1)
            commands = [*commands, clear]
        self._forget(commands)
        self._start_retries()

    def delete_later(self, names: Sequence[bytes], number: int | None = None) -> None:
        """For the old values of failed writes. They leave half of the limit to invalidations."""
        room = max(0, self._settings.pending_max // 2 - len(self._pending.numbers))
        self.invalidate_later([(b"DEL", name) for name in names[:room]], number)

    async def scan(self, pattern: bytes, cursor: bytes) -> tuple[bytes | None, list[bytes]]:
        """Returns the next cursor, if any, and some keys. Raises an error."""
        command = b"SCAN", cursor, b"MATCH", pattern, b"COUNT", b"%d" % BATCH_COMMANDS_MAX
        ((cursor, names),) = raise_errors(await self.traced(b"SCAN", [pattern], self._call([command], self._patience)))
        return None if cursor == b"0" else cursor, names

    async def with_values(self, names: Sequence[bytes]) -> list[bytes]:
        """Leaves out markers, and keys whose removal is pending."""
        names = [name for name in names if not self._pending.covers(name)]
        commands = [(b"GETRANGE", name, b"0", b"%d" % len(MARKER_START)) for name in names]
        starts = raise_errors(await self.traced(b"GETRANGE", names, self._call(commands, self._patience)))
        return [name for name, start in zip(names, starts, strict=True) if start and not is_marker(start)]

    async def close(self) -> None:
        """Tries the pending invalidations once more. Raises an error if some remain."""
        self.is_closed = True
        try:
            while self._pending.numbers:
                if not await self._retry_oldest(held=()):
                    raise InDoubt(f"{len(self._pending.numbers)} invalidations were not confirmed")
        finally:
            # Nothing retries them any more, so they would hide the values of other caches forever.
            self._pending.withdraw()
            await self.link.leave(self.near)

    async def _send_invalidations(self, commands: list[Command]) -> list[Reply]:
        if not commands:
            return []
        # Keys, tags or prefixes.
        names = [it[3] if it[0] == b"EVAL" else it[-1] for it in commands]
        return await self.traced(commands[-1][0], names, self._call(commands, self._patience))

    async def _execute(
        self, invalidations: Sequence[Command], send: Callable[[list[Command]], Awaitable[list[Reply]]]
    ) -> list[Reply]:
        plain = [it for it in invalidations if it[0] != DELETE_MATCHING]
        replies = iter(await send(plain) if plain else [])
        return [
            await self._delete_matching(it[1]) if it[0] == DELETE_MATCHING else next(replies) for it in invalidations
        ]

    async def _delete_matching(self, pattern: bytes) -> int | Error:
        cursor: bytes | None = b"0"
        count, has_begun = 0, False
        try:
            while cursor:
                cursor, names = await self.scan(pattern, cursor)
                has_begun |= bool(names)
                count += sum(raise_errors(await self._send_invalidations([(b"DEL", name) for name in names])))
        except Error as error:
            return InDoubt(str(error)) if has_begun and isinstance(error, NotDone) else error
        return count

    def _read(self, commands: Sequence[Command], timeout: float, held: Grants | None) -> Awaitable[list[Reply]]:
        on_read = functools.partial(self._on_read, held)
        if has_had_any and self._pending.may_cover_any():
            return self._read_uncovered(commands, timeout, on_read)
        return self._call(commands, timeout, on_read=on_read)

    async def _read_uncovered(self, commands: Sequence[Command], timeout: float, on_read: OnReply) -> list[Reply]:
        """A key that a pending invalidation covers gets the reply `PENDING`."""
        self._start_retries()
        # The cluster may still have a value that is known to be old.
        sent = [command for command in commands if not self._pending.covers(command[1])]
        replies = dict(zip(sent, await self._call(sent, timeout, on_read=on_read), strict=True))
        return [replies.get(command, PENDING) for command in commands]

    async def _call(
        self,
        commands: Sequence[Command],
        timeout: float,
        *,
        on_read: OnReply | None = None,
        is_repeatable: bool = True,
        is_needed: IsNeeded | None = None,
    ) -> list[Reply]:
        """Returns a reply or an error for each command."""
        if not (self._has_joined or self.is_closed):
            self.link.join(self.near, self._settings.name.encode())
            self._has_joined = True
        if len(commands) == 1 and self._breaker.allows_call(now := monotonic()):
            return await self._retry(commands, now + timeout, on_read, is_repeatable, is_needed)
        replies: list[Reply] = []
        for start in range(0, len(commands), BATCH_COMMANDS_MAX):
            batch = commands[start : start + BATCH_COMMANDS_MAX]
            now = monotonic()
            if self._breaker.allows_call(now):
                replies += await self._retry(batch, now + timeout, on_read, is_repeatable, is_needed)
            else:
                replies += [NotDone("not sent: the cluster repeatedly did not respond")] * len(batch)
        return replies

    async def _retry(
        self,
        commands: Sequence[Command],
        deadline: float,
        on_read: OnReply | None,
        is_repeatable: bool,
        is_needed: IsNeeded | None,
    ) -> list[Reply]:
        replies = await self._channel.exchange(self._request(commands, on_read, is_needed), deadline)
        for reply in replies:
            if isinstance(reply, Error):
                break
        else:
            if self._breaker.failures_count:
                self._record_success()
            return replies
        retried = Unavailable if is_repeatable else NotDone
        latest = replies[0]
        pause = RETRY_SECONDS_MIN
        while failed := [index for index, reply in enumerate(replies) if isinstance(reply, retried)]:
            if monotonic() + pause >= deadline or (
                isinstance(latest, Unreachable) and not self._settings.waits_for_restart
            ):
                break
            await self._runtime.sleep(pause)
            pause = min(2 * pause, RETRY_SECONDS_MAX)
            request = self._request([commands[it] for it in failed], on_read, is_needed)
            again = await self._channel.exchange(request, deadline)
            latest = again[0]
            for index, reply in zip(failed, again, strict=True):
                if not (isinstance(reply, NotDone) and isinstance(replies[index], InDoubt)):
                    replies[index] = reply
        self._record_errors(replies, latest)
        if is_repeatable:
            self._warn_of_refusal(replies)
        return replies

    def _request(self, commands: Sequence[Command], on_read: OnReply | None, is_needed: IsNeeded | None) -> Request:
        if not on_read:
            return Request(commands, is_needed=is_needed)
        return Request(commands, on_read, self._release_late, self.near if self.near.bytes_max else None)

    def _record_success(self) -> None:
        if self._breaker.record_success():
            self._causes.clear()
            log.warning("cache %s: the cluster is available again", self._settings.name)

    def _record_errors(self, replies: list[Reply], latest: Reply) -> None:
        """`latest` is from the last attempt; `replies` keep the error of an earlier one that is in doubt."""
        if not all(isinstance(reply, Unavailable) for reply in replies):
            self._record_success()
            return
        is_first = self._breaker.record_failure(monotonic())
        # Another slot or port is not another cause.
        cause = re.sub(r"\d+", "", str(latest))
        if is_first or cause not in self._causes:
            self._causes.add(cause)
            state = "unavailable" if is_first else "still unavailable"
            log.warning("cache %s: the cluster is %s: %s", self._settings.name, state, latest)

    def _warn_of_refusal(self, replies: list[Reply]) -> None:
        """Calls with a loader do not raise it."""
        refusal = next((reply for reply in replies if isinstance(reply, Refused)), None)
        if refusal and not self._has_warned:
            self._has_warned = True
            log.warning("cache %s: the cluster refused a command: %s", self._settings.name, refusal)

    def _on_read(self, held: Grants | None, command: Command, reply: Reply, sent_at: float) -> None:
        if type(reply) is list:
            if len(reply) == 4 and is_marker(reply[1]):
                reply[:] = b"load", token_of(reply), reply[1]
            if reply[0] != b"value" and held is not None and (token := token_of(reply)):
                held[command[1]] = token
                held.first_sent_at = min(held.first_sent_at, sent_at)
        if self.near.bytes_max:
            self._keep(command, reply, sent_at)

    def _keep(self, command: Command, reply: Reply, sent_at: float) -> None:
        """Adds the reply of `HOARD.GET` to the near cache."""
        match reply:
            case [b"value", stored, fresh_ms, lives_ms]:
                seconds = min(_seconds(fresh_ms), _seconds(lives_ms))
            case [b"negative", lives_ms]:
                stored, seconds = None, _seconds(lives_ms)
            case [b"stale", stored, _, lives_ms]:
                seconds = min(STALE_SECONDS, _seconds(lives_ms))
            case _:
                self.near.remove([command[1]])
                return
        if not self._pending.covers(command[1]):
            self.near.put(command[1], stored, sent_at + seconds, is_stale=reply[0] == b"stale")

    def _release_late(self, commands: Sequence[Command], replies: list[Reply]) -> None:
        tokens = {command[1]: token_of(reply) for command, reply in zip(commands, replies, strict=True)}
        self.release_later({name: token for name, token in tokens.items() if token})

    def _forget(self, commands: Sequence[Command]) -> None:
        self.near.remove([command[1] for command in commands if command[0] == b"DEL"])
        if any(command[0] != b"DEL" for command in commands):
            self.near.distrust(monotonic())

    def _confirm(self, commands: Sequence[Command], numbers: Sequence[int], replies: list[Reply]) -> list[Command]:
        """Returns the invalidations that must be retried."""
        unconfirmed = []
        for command, number, reply in zip(commands, numbers, replies, strict=True):
            is_transient = isinstance(reply, Unavailable | Refused) and not isinstance(
                reply, PermissionDenied | TooLarge
            )
            # The caller of a pending one was promised a retry, and another address may still work.
            if is_transient or (isinstance(reply, WrongServer) and command in self._pending.numbers):
                unconfirmed.append(command)
            else:
                self._pending.confirm(command, number)
        return unconfirmed

    def _has_retries(self) -> bool:
        return bool(self._pending.numbers) and not self.is_closed

    def _start_retries(self) -> None:
        if self._has_retries():
            self._pending.publish()
            start_job(self._runtime, self._retrying, self._retry_pending, self._has_retries)
            if isinstance(loop := self._runtime.scope, asyncio.AbstractEventLoop):
                self._pending.loop = loop
                start_job(Threads(), self._pending.watching_loop, self._retry_while_stopped, self._has_retries)

    async def _retry_while_stopped(self) -> None:
        """A running loop retries on its own connection, which keeps the order with its later writes."""
        threads, pause = Threads(), PENDING_SECONDS_MIN
        other = Cluster(self._settings, threads, NearCache(0, self._settings.max_staleness, Stats()), self._pending)
        other.link.join(other.near, b"")
        while self._has_retries():
            if not (self._pending.loop and self._pending.loop.is_running()) and await other._retry_unheld():
                pause = PENDING_SECONDS_MIN
            else:
                await threads.sleep(pause)
                pause = min(2 * pause, PENDING_SECONDS_MAX)
        await other.link.leave(other.near)

    async def _retry_pending(self) -> None:
        pause = PENDING_SECONDS_MIN
        while self._pending.numbers:
            await self._runtime.sleep(pause)
            if self.is_closed:
                return
            pause = min(2 * pause, PENDING_SECONDS_MAX)
            while self._pending.numbers and await self._retry_unheld():
                pause = PENDING_SECONDS_MIN

    def _retry_unheld(self) -> Awaitable[bool]:
        return self._retry_oldest(self._pending.held(monotonic()))

    async def _retry_oldest(self, held: Container[Command]) -> bool:
        """Returns true if the cluster has confirmed any. The others move to the end, so that an unavailable partition
        does not delay the rest."""
        oldest = self._pending.oldest(BATCH_COMMANDS_MAX, held)
        commands = list(oldest)
        deadline = monotonic() + self._patience
        self._pending.supersede(commands, self._pending.next_number())
        # After a caller has confirmed a command, a repetition could remove its new value or lock.
        is_needed = self._pending.numbers.__contains__
        replies = await self._execute(
            commands, lambda it: self._retry(it, deadline, on_read=None, is_repeatable=True, is_needed=is_needed)
        )
        self._forget(commands)
        unconfirmed = self._confirm(commands, list(oldest.values()), replies)
        self._pending.add([command for command in unconfirmed if is_needed(command)], 0)
        return len(unconfirmed) < len(commands) or not (commands or held)


def _seconds(milliseconds: int) -> float:
    return math.inf if milliseconds < 0 else milliseconds / 1000
