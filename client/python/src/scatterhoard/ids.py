"""Ids of 63 bits that are unique in the cluster, ordered by time, and need no request each.

Generators with one name never create the same id, also in Rust and JavaScript. The guide is `docs/library/ids.md`.
"""

import asyncio
import contextlib
import re
import reprlib
import threading
import time
import weakref
from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple, Self, TypedDict, Unpack

from ._address import Address
from ._clock import monotonic
from ._connection.channel import Channel
from ._connection.cluster import PATIENT_TIMEOUTS, log
from ._ids.lease import Config, Lease
from ._ids.sequence import SEQUENCE_MAX, TIME_SHIFT, WORKER_ID_SHIFT, WORKER_IDS_COUNT
from ._ids.sequence import AllTaken as AllTaken
from ._ids.sequence import ClockBack as ClockBack
from ._ids.sequence import IdError as IdError
from ._ids.sequence import NoNumber as NoNumber
from ._ids.sequence import NotInEpoch as NotInEpoch
from ._runtime import process_identity, start_job, tasks
from ._runtime.threads import Threads
from ._settings import Route, Seconds, _seconds
from .errors import Error, Unavailable

# 2024-01-01T00:00:00Z: ids last until September 2093.
DEFAULT_EPOCH_MS = 1_704_067_200_000
LEASE_SECONDS_MAX = 24 * 3600
# A caller that waits doubles its pause within this range.
PAUSE_SECONDS_MIN = 0.001
PAUSE_SECONDS_MAX = 0.02
# After an outage, and after other errors, which may have cost a read of all keys.
RETRY_SECONDS = 0.1
SLOW_RETRY_SECONDS = 1.0


class IdsConfig(TypedDict, total=False):
    """The options of a generator."""

    epoch_ms: int
    preferred: int | None
    lease: Seconds
    first_use: Literal["wait", "use_at_once"]
    timeout: Seconds


class IdParts(NamedTuple):
    unix_millis: int
    number: int
    """The worker id."""
    sequence: int


def parse(id: int, epoch_ms: int = DEFAULT_EPOCH_MS) -> IdParts:
    """Splits an id into its parts."""
    created = epoch_ms + (_below("an id", id, 1 << 63) >> TIME_SHIFT)
    return IdParts(created, (id >> WORKER_ID_SHIFT) % WORKER_IDS_COUNT, id & SEQUENCE_MAX)


def with_prefix(id: int, prefix: str) -> str:
    """Returns a text like `feed_0394718221504020480`. Such texts are ordered like their ids."""
    return f"{prefix}_{_below('an id', id, 1 << 63):019}"


def from_prefixed(text: str, prefix: str) -> int:
    """Parses a text of `with_prefix`, or raises `ValueError`."""
    if not (parts := re.fullmatch(re.escape(prefix) + "_([0-9]{1,19})", text)):
        raise ValueError(f"{reprlib.repr(text)} is not an id with the prefix {prefix!r}")
    return _below("an id", int(parts[1]), 1 << 63)


class _Keeper:
    """Keeps the lease of one process, in a thread. So a blocked event loop does not lose it."""

    def __init__(self, config: Config, route: Route) -> None:
        self._config = config
        self._patience = PATIENT_TIMEOUTS * route.timeout
        self._runtime = Threads()
        self._channel = Channel(route, self._runtime)
        self._lease = Lease(config, self._channel)
        self._running = threading.Lock()
        self._woken = self._runtime.signal()
        self._is_stopped = False
        self._error: Error | None = None

    def try_next(self) -> int | None:
        if (id := self._lease.sequence.next()) is None:
            self._wake()
        return id

    def _wake(self) -> None:
        """Starts the thread, or ends its pause after a suspension or a step of the clock. Raises a lasting error."""
        start_job(self._runtime, self._running, self._keep, self._is_wanted)
        if (leased := self._lease.sequence.range) and not leased.has_ended(self._config.now()):
            return
        if (error := self._error) and not isinstance(error, Unavailable):
            raise type(error)(*error.args)
        if leased and not error:
            self._woken.set()

    def pauses(self) -> Iterator[float]:
        """Yields the pauses of a caller without an id. Their sum is limited, so a suspension is no timeout."""
        waited, limit, pause = 0.0, self._patience, PAUSE_SECONDS_MIN
        while waited < limit:
            yield pause
            if not self._is_wanted():
                raise NoNumber(f"the generator of {self._config.name!r} was closed, or the call began before a fork")
            waited, pause = waited + pause, min(2 * pause, PAUSE_SECONDS_MAX)
            if self._lease.awaits_start:
                limit = self._patience + self._config.first_wait_ms() / 1000
        cause = self._error or "its lease has not begun in time"
        raise NoNumber(f"no worker id of {self._config.name!r} is leased: {cause}")

    def stop(self) -> None:
        self._is_stopped = True
        self._woken.set()

    def close(self) -> None:
        self.stop()
        deadline = monotonic() + self._patience
        while self._running.locked() and monotonic() < deadline:
            time.sleep(PAUSE_SECONDS_MIN)

    def _is_wanted(self) -> bool:
        # Unlike a thread, a greenlet continues in a child.
        return not self._is_stopped and self._channel.process == process_identity()

    async def _keep(self) -> None:
        while self._is_wanted():
            try:
                pause, self._error = await self._lease.step(), None
            except Error as error:
                if not self._error:
                    log.warning("ids %r: cannot lease a worker id: %s", self._config.name, error)
                pause, self._error = RETRY_SECONDS if isinstance(error, Unavailable) else SLOW_RETRY_SECONDS, error
            await self._woken.wait(pause)
        with contextlib.suppress(Error):
            await self._lease.release()
        await self._channel.close()


class _Generator:
    def __init__(
        self,
        urls: str | Sequence[str],
        name: str,
        *,
        epoch_ms: int = DEFAULT_EPOCH_MS,
        preferred: int | None = None,
        lease: Seconds = 10,
        first_use: Literal["wait", "use_at_once"] = "wait",
        timeout: Seconds = 1,
    ) -> None:
        addresses = [Address.parse(url) for url in ([urls] if isinstance(urls, str) else urls)]
        if len({(address.database, address.is_memory) for address in addresses}) != 1:
            raise ValueError("a generator needs at least one address, and the same database in all")
        if not (isinstance(name, str) and name.encode()):
            raise ValueError(f"a generator needs a name, not {name!r}")
        if not 1 <= (seconds := _seconds("lease", lease)) <= LEASE_SECONDS_MAX:
            raise ValueError(f"lease must be from a second to a day, not {lease!r}")
        if first_use not in ("wait", "use_at_once"):
            raise ValueError(f"first_use must be 'wait' or 'use_at_once', not {first_use!r}")
        self._config = Config(
            name,
            _below("epoch_ms", epoch_ms, 1 << 63),
            None if preferred is None else _below("preferred", preferred, WORKER_IDS_COUNT),
            round(1000 * seconds),
            waits_for_lost_keys=first_use == "wait" and not addresses[0].is_memory,
        )
        self._route = Route(addresses, _seconds("timeout", timeout), is_tracked=False)
        # A child leases its own worker id, and leaves that of its parent untouched.
        self._keepers: dict[tuple[int, int], _Keeper] = {}

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_keepers": {}}

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._config.name}>"

    def try_next(self) -> int | None:
        """Returns None where `next` would wait."""
        return self._keeper().try_next()

    def _keeper(self) -> _Keeper:
        if not (keeper := self._keepers.get(process := process_identity())):
            keeper = self._keepers.setdefault(process, _Keeper(self._config, self._route))
            # The handlers of `atexit` may still need ids.
            weakref.finalize(self, keeper.stop).atexit = False
        return keeper

    def _close(self) -> None:
        if keeper := self._keepers.pop(process_identity(), None):
            keeper.close()


class IdGenerator(_Generator):
    """Leases one of 1024 worker ids at its first use in each process. It works in all threads and after `fork`.

    `urls` and `timeout` are as for `Cache`. All generators of a name need the same database, `epoch_ms` and `lease`,
    which is the longest time without the cluster. `preferred` is the worker id to try first.

    The first generator of a name waits for `lease` and a second, because its keys may have been lost while others
    still create ids. With `first_use="use_at_once"` it does not, and such a loss can repeat ids.
    """

    @classmethod
    def lease(cls, urls: str | Sequence[str], name: str, **config: Unpack[IdsConfig]) -> Self:
        """Creates a generator, and waits for its worker id."""
        generator = cls(urls, name, **config)
        generator.next()
        return generator

    def next(self) -> int:
        """Returns an id that is greater than the earlier ones of this process. Without a lease, it waits for five
        timeouts, and then raises `NoNumber`."""
        keeper, pauses = self._keeper(), None
        while (id := keeper.try_next()) is None:
            time.sleep(next(pauses := pauses or keeper.pauses()))
        return id

    def close(self) -> None:
        """Releases the worker id; a later call leases another."""
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncIdGenerator(_Generator):
    """Like `IdGenerator`, which documents the methods. All event loops of a process share its worker id."""

    @classmethod
    async def lease(cls, urls: str | Sequence[str], name: str, **config: Unpack[IdsConfig]) -> Self:
        generator = cls(urls, name, **config)
        await generator.next()
        return generator

    async def next(self) -> int:
        keeper, pauses = self._keeper(), None
        while (id := keeper.try_next()) is None:
            await tasks.Tasks().sleep(next(pauses := pauses or keeper.pauses()))
        return id

    async def aclose(self) -> None:
        await asyncio.to_thread(self._close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


def _below(subject: str, number: int, end: int) -> int:
    if not isinstance(number, int) or isinstance(number, bool):
        raise TypeError(f"{subject} must be an integer, not {type(number).__qualname__}")
    if not 0 <= number < end:
        raise ValueError(f"{subject} must be from 0 to {end - 1}")
    return number
