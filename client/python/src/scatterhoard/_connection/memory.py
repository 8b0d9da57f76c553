"""The URL `memory://`: the commands that caches send, on a dict in this process.

It replaces only the connection, so all other code runs as with a cluster. Values expire by `time.time`, which a test
can set. Leases expire by the real clock, so that frozen time blocks no caller. Nothing is evicted.
"""

import itertools
import math
import operator
import re
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from .._address import Address
from .._clock import monotonic
from .._glob import matches
from .._keys import SLOTS_COUNT
from .._near import Entry, NearCache
from .._resp import Command, Push, Reply
from .._runtime import process_identity
from ..errors import Refused
from .scripts import EXPIRE_IF_EQUAL, INCREMENT

# Expired items are removed whenever the number of items has doubled, and is at least this.
SWEEP_COUNT_MIN = 1024
# A smaller change of the time is not noticed by near caches.
JUMP_SECONDS_MIN = 0.01

_databases: dict[Hashable, "Database"] = {}


@dataclass(slots=True)
class Item:
    stored: bytes | None
    expires: float = math.inf
    stale_at: float = math.inf
    tags: frozenset[bytes] = frozenset()


@dataclass(slots=True)
class Lease:
    token: bytes
    until: float
    invalidated_tags: set[bytes] = field(default_factory=set)


class Connection:
    def __init__(self, address: Address) -> None:
        self._database = _databases.setdefault((process_identity(), address.label, address.database), Database())
        self._tracked: set[bytes] | None = None
        self._output: deque[Reply] = deque()

    def send(self, commands: Sequence[Command]) -> None:
        with self._database.lock:
            for command in commands:
                if command[:2] == (b"CLIENT", b"TRACKING"):
                    self._tracked = set()
                    self._database.trackers.add(self)
                self._output.append(self._database.execute(command))
                if command[0] == b"HOARD.GET" and self._tracked is not None:
                    self._tracked.add(command[1])

    async def wait(self, timeout: float) -> bool:
        return True

    def receive(self) -> list[Reply]:
        return [self._output.popleft() for _ in range(len(self._output))]

    def close(self) -> None:
        with self._database.lock:
            self._database.trackers.discard(self)

    def notify(self, name: bytes) -> None:
        if self._tracked and name in self._tracked:
            self._tracked.discard(name)
            self._output.append(Push([b"invalidate", [name]]))


class Database:
    def __init__(self) -> None:
        # A signal handler may send commands.
        self.lock = threading.RLock()
        self.trackers: weakref.WeakSet[Connection] = weakref.WeakSet()
        self._items: dict[bytes, Item] = {}
        self._leases: dict[bytes, Lease] = {}
        self._tokens = itertools.count()
        self._sweep_count = SWEEP_COUNT_MIN

    def execute(self, command: Command) -> Reply:
        match command:
            case [b"HELLO", *_]:
                return {}
            case [b"CLIENT" | b"SELECT" | b"PING" | b"TOUCH", *_]:
                return b"OK"
            case [b"HOARD.PROBE"]:
                return [[0, SLOTS_COUNT - 1, 0, 0, 0]]
            case [b"HOARD.GET", name, *options]:
                return self._get(name, int(options[1]) if options else None)
            case [b"HOARD.SET", name, *arguments]:
                item, is_expected = _parse(arguments)
                if not is_expected(self._stored(name)):
                    return None
                self._write(name, item)
                return b"OK"
            case [b"HOARD.FILL", name, token, *arguments]:
                (item, _), lease = _parse(arguments), self._end_lease(name, token)
                if lease is None or lease.invalidated_tags & item.tags:
                    return 0
                self._write(name, item)
                return 1
            case [b"HOARD.RELEASE", name, token]:
                return int(self._end_lease(name, token) is not None)
            case [b"DEL", name]:
                return self._delete([name])
            case [b"HOARD.INVALIDATE", b"PREFIX", prefix]:
                return self._delete([name for name in {*self._items, *self._leases} if name.startswith(prefix)])
            case [b"HOARD.INVALIDATE", b"TAG", tag]:
                for other in list(self._leases.values()):
                    other.invalidated_tags.add(tag)
                self._delete([name for name, item in self._items.copy().items() if tag in item.tags])
                return b"OK"
        return self._execute_for_django(command)

    def _execute_for_django(self, command: Command) -> Reply:
        match command:
            case [b"GET", name]:
                return self._stored(name)
            case [b"GETRANGE", name, first, last]:
                return (self._stored(name) or b"")[int(first) : int(last) + 1]
            case [b"EXISTS", name]:
                return int(self._stored(name) is not None)
            case [b"PERSIST", name]:
                return self._expire(name, math.inf)
            case [b"PEXPIRE", name, time_ms]:
                return self._expire(name, _deadline(time_ms))
            case [b"SCAN", _, b"MATCH", pattern, *_]:
                return [b"0", [name for name in list(self._items) if matches(pattern, name) and self._stored(name)]]
            case [b"EVAL", script, _, name, delta] if script == INCREMENT:
                return self._increment(name, delta)
            case [b"EVAL", script, _, name, stored, time_ms, mode] if script == EXPIRE_IF_EQUAL:
                if self._stored(name) != stored:
                    return 0
                start = self._items[name].expires if mode == b"add" else time.time()
                return self._expire(name, start + int(time_ms) / 1000) if int(time_ms) else self._delete([name])
        return Refused(f"memory:// lacks the command {command[0].decode()}")

    def _item(self, name: bytes) -> Item | None:
        item = self._items.get(name)
        if item and item.expires <= time.time():
            self._items.pop(name, None)
            return None
        return item

    def _stored(self, name: bytes) -> bytes | None:
        item = self._item(name)
        return item.stored if item else None

    def _get(self, name: bytes, lease_ms: int | None) -> Reply:
        item, lease, token = self._item(name), self._leases.get(name), None
        if item and item.stored is None:
            return [b"negative", _left_ms(item.expires)]
        if item and time.time() < item.stale_at:
            return [b"value", item.stored, _left_ms(item.stale_at), _left_ms(item.expires)]
        left = lease.until - monotonic() if lease else 0
        if lease_ms and left <= 0:
            token = b"%d" % next(self._tokens)
            self._leases[name] = Lease(token, monotonic() + lease_ms / 1000)
        if item:
            return [b"stale", item.stored, token, _left_ms(item.expires)]
        return [b"load", token, lease_ms] if token else [b"wait", int(1000 * left)] if left > 0 else [b"miss"]

    def _end_lease(self, name: bytes, token: bytes) -> Lease | None:
        """Returns it if it was valid."""
        lease = self._leases.get(name)
        if lease is None or lease.token != token:
            return None
        self._leases.pop(name, None)
        return lease if monotonic() < lease.until else None

    def _write(self, name: bytes, item: Item) -> None:
        self._delete([name])
        self._items[name] = item
        if len(self._items) > self._sweep_count:
            self._sweep_count = max(SWEEP_COUNT_MIN, 2 * sum(bool(self._item(it)) for it in list(self._items)))

    def _delete(self, names: Iterable[bytes]) -> int:
        count = 0
        for name in names:
            count += self._stored(name) is not None
            for tracker in list(self.trackers):
                tracker.notify(name)
            self._leases.pop(name, None)
            self._items.pop(name, None)
        return count

    def _expire(self, name: bytes, deadline: float) -> int:
        item = self._item(name)
        if item is None or item.stored is None or item.expires == deadline == math.inf:
            return 0
        item.expires = deadline
        self._write(name, item)
        return 1

    def _increment(self, name: bytes, delta: bytes) -> Reply:
        item = self._item(name)
        if item is None or item.stored is None:
            return None
        if not all(re.fullmatch(rb"-?\d{1,19}", it) and _fits(int(it)) for it in (item.stored, delta)):
            return Refused("value is not an integer or out of range")
        if not _fits(total := int(item.stored) + int(delta)):
            return Refused("increment or decrement would overflow")
        item.stored = b"%d" % total
        self._write(name, item)
        return item.stored


class NearMemory(NearCache):
    """Drops its entries when a test sets the time, because they may have expired."""

    _offset = 0.0

    def get(self, name: bytes, now: float) -> Entry | None:
        offset = time.time() - now
        if offset > self._offset + JUMP_SECONDS_MIN:
            self.clear()
        self._offset = offset
        return super().get(name, now)


def _parse(arguments: list[bytes]) -> tuple[Item, Callable[[bytes | None], bool]]:
    """Returns the item of a write, and its condition for the present value."""
    rest = iter(arguments)
    item = Item(next(rest))
    is_expected: Callable[[bytes | None], bool] = partial(operator.ne, ...)
    for option in rest:
        match option:
            case b"NEGATIVE":
                item.stored = None
            case b"PX":
                item.expires = _deadline(next(rest))
            case b"SOFT":
                item.stale_at = _deadline(next(rest))
            case b"TAGS":
                item.tags = frozenset(itertools.islice(rest, int(next(rest))))
            case b"NX":
                is_expected = partial(operator.eq, None)
            case b"XX":
                is_expected = partial(operator.ne, None)
            case b"IFEQ":
                is_expected = partial(operator.eq, next(rest))
    return item, is_expected


def _fits(number: int) -> bool:
    return -(2**63) <= number < 2**63


def _deadline(time_ms: bytes) -> float:
    return time.time() + int(time_ms) / 1000


def _left_ms(deadline: float) -> int:
    return -1 if deadline == math.inf else max(1, round(1000 * (deadline - time.time())))
