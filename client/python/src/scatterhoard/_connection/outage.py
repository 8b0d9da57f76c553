"""State for outages of the cluster: a circuit breaker, and the invalidations to retry. Time is an argument.

A write whose caller is cancelled is *detached*. It continues, because its values may have no source. The removal of its
keys is pending at once, in case it never ends; its confirmation also confirms that. A later change *supersedes* it:
the write no longer sends those keys. It cannot wait for the write, whose loop may be stopped or blocked.
"""

import itertools
import os
import threading
import weakref
from asyncio import AbstractEventLoop
from collections import Counter
from collections.abc import Container, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from .._glob import literal_start, matches
from .._resp import Command

BREAKER_FAILURES = 5
BREAKER_PAUSE_SECONDS = 1.0
# An invalidation with a pattern. The library executes it with `SCAN` and `DEL`.
DELETE_MATCHING = b"delete matching"
# More pending patterns with the same start hide all keys that have it. Each read would have to try them all.
PATTERNS_COUNT_MAX = 16

# The pending invalidations of all open caches of this process that have any.
_published: set["weakref.ref[PendingInvalidations]"] = set()
# Empty until an invalidation of any cache of this process fails. It saves each read a call.
has_had_any: set[bool] = set()


class Breaker:
    """Opens after consecutive failures. Then it allows one call per pause, until one succeeds.

    It has no lock: a race only allows another call.
    """

    def __init__(self) -> None:
        self.failures_count = 0
        self._open_until = 0.0

    def allows_call(self, now: float) -> bool:
        if self.failures_count < BREAKER_FAILURES:
            return True
        if now < self._open_until:
            return False
        self._open_until = now + BREAKER_PAUSE_SECONDS
        return True

    def record_success(self) -> bool:
        """Returns true if this ends a series of failures."""
        failures, self.failures_count = self.failures_count, 0
        return failures > 0

    def record_failure(self, now: float) -> bool:
        """Returns true if this begins a series of failures."""
        self.failures_count += 1
        self._open_until = now + BREAKER_PAUSE_SECONDS
        return self.failures_count == 1


@dataclass(slots=True, eq=False)
class Write:
    """One call that stores values."""

    number: int
    names: Sequence[bytes]
    tags: Container[bytes]
    scope: Hashable
    deadline: float
    """Until then, the pending removals of its keys are not retried: they could remove the new values."""
    sent: set[bytes] = field(default_factory=set)
    is_detached: bool = False
    is_unordered: bool = False
    """True if a change on the connection of another scope has superseded it."""

    def is_stopped(self) -> bool:
        return isinstance(self.scope, AbstractEventLoop) and not self.scope.is_running()


class Coverage:
    """Finds the commands that may remove a key, in a time that is independent of their number.

    Readers take no lock. Writers need one.
    """

    def __init__(self) -> None:
        self.count = 0
        self._tags: set[Command] = set()
        self._by_name: dict[bytes, set[Command]] = {}
        # Prefixes and patterns, by the start that all their keys have.
        self._by_start: dict[bytes, set[Command]] = {}
        self._start_lengths = Counter[int]()

    def add(self, command: Command) -> None:
        self.count += 1
        if (place := self._place(command)) is None:
            self._tags.add(command)
            return
        index, key = place
        if index is self._by_start:
            self._start_lengths[len(key)] += 1
        index.setdefault(key, set()).add(command)

    def remove(self, command: Command) -> None:
        if (place := self._place(command)) is None:
            self._tags.discard(command)
        else:
            index, key = place
            index.get(key, set()).discard(command)
            if not index.get(key):
                index.pop(key, None)
            if index is self._by_start:
                self._start_lengths[len(key)] -= 1
                if not self._start_lengths[len(key)]:
                    del self._start_lengths[len(key)]
        self.count -= 1

    def covers(self, name: bytes) -> bool:
        if self._tags or name in self._by_name:
            return True
        groups = self._groups(name)
        return any(len(group) > PATTERNS_COUNT_MAX or any(_covers(it, name) for it in list(group)) for group in groups)

    def covering(self, name: bytes) -> list[Command]:
        broad = [it for group in self._groups(name) for it in list(group) if _covers(it, name)]
        return [*self._tags.copy(), *broad, *list(self._by_name.get(name, ()))]

    def _groups(self, name: bytes) -> list[set[Command]]:
        starts = (name[:length] for length in list(self._start_lengths) if length <= len(name))
        return [group for start in starts if (group := self._by_start.get(start))]

    def _place(self, command: Command) -> tuple[dict[bytes, set[Command]], bytes] | None:
        """Returns None for a tag. Only the cluster knows the tags of a value, so a tag covers all keys."""
        if command[0] == b"DEL":
            return self._by_name, command[1]
        if command[0] == b"EVAL":
            # The release of a lock.
            return self._by_name, command[3]
        if command[0] == DELETE_MATCHING:
            return self._by_start, literal_start(command[1])
        return None if command[1] == b"TAG" else (self._by_start, command[2])


class PendingInvalidations:
    """Commands that the cluster has not confirmed, the oldest first."""

    def __init__(self, count_max: int, databases: frozenset[tuple[str, int]] = frozenset()) -> None:
        self.numbers: dict[Command, int] = {}
        """The number of the last change that needs each command. An attempt with a lower one may precede it."""
        self.next_number = itertools.count().__next__
        self.writes: set[Write] = set()
        """Those that are running."""
        self._detached: dict[bytes, Write] = {}
        self.loop: AbstractEventLoop | None = None
        """The last one that has started to retry. One thread watches it."""
        self.watching_loop = threading.Lock()
        # For readers, which take no lock: a command that moves to the end is briefly missing from `numbers`.
        self._coverage = Coverage()
        self._databases = databases
        self._pid = os.getpid()
        self._reference = weakref.ref(self)
        self._count_max = count_max
        # A signal handler may add commands.
        self._lock = threading.RLock()

    def add(self, commands: Iterable[Command], number: int | None = None, extra_room: int = 0) -> int:
        """Adds the commands, or moves them to the end. Returns the count of those that exceed the limit."""
        dropped, number = 0, self.next_number() if number is None else number
        with self._lock:
            for command in commands:
                has_had_any.add(True)
                if (earlier := self.numbers.pop(command, None)) is None:
                    if len(self.numbers) >= self._count_max + extra_room:
                        dropped += 1
                        continue
                    self._coverage.add(command)
                self.numbers[command] = max(number, earlier or 0)
        return dropped

    def oldest(self, count: int, held: Container[Command] = ()) -> dict[Command, int]:
        with self._lock:
            return dict(itertools.islice((it for it in self.numbers.items() if it[0] not in held), count))

    def held(self, now: float) -> set[Command]:
        """Returns the removals that running writes would make unnecessary."""
        writes = [it for it in self.writes.copy() if now < it.deadline and not it.is_stopped()]
        return {(b"DEL", name) for write in writes for name in write.names}

    def confirm(self, command: Command, number: int) -> None:
        """Removes a command, unless a change with a higher number than the confirmed attempt needs it."""
        with self._lock:
            if self.numbers.get(command, number + 1) <= number:
                del self.numbers[command]
                self._coverage.remove(command)
                if not (self.numbers or self._detached):
                    self.withdraw()

    def detach(self, write: Write) -> None:
        """A write that is not running may send nothing."""
        with self._lock:
            for name in write.names if write in self.writes else ():
                if self._detached.get(name, write).number <= write.number:
                    self._detached[name] = write
            write.is_detached = True
            self.publish()

    def is_superseded(self, write: Write, name: bytes) -> bool:
        return write.is_detached and self._detached.get(name) is not write

    def end(self, write: Write) -> set[bytes]:
        """Returns the names for which it is superseded."""
        with self._lock:
            self.writes.discard(write)
            if not write.is_detached:
                return set()
            superseded = {name for name in write.names if self.is_superseded(write, name)}
            for name in set(write.names) - superseded:
                del self._detached[name]
            if not (self.numbers or self._detached):
                self.withdraw()
            return superseded

    def supersede(self, commands: Sequence[Command], number: int, scope: Hashable = None) -> None:
        """Supersedes the earlier detached writes of this process whose values the commands would remove."""
        for pending in self._related() if _published else ():
            with pending._lock:
                for command in commands if pending._detached else ():
                    for name in command[1:] if command[0] == b"DEL" else list(pending._detached):
                        write = pending._detached.get(name)
                        if write and (pending is not self or write.number < number) and _removes(command, write, name):
                            write.is_unordered |= scope not in (None, write.scope)
                            del pending._detached[name]

    def publish(self) -> None:
        """Lets the commands also hide the values of the other caches in this process."""
        with self._lock:
            if self.numbers or self._detached:
                _published.add(self._reference)

    def withdraw(self) -> None:
        _published.discard(self._reference)

    def may_cover_any(self) -> bool:
        return bool(self._coverage.count or _published)

    def covers(self, name: bytes) -> bool:
        """Returns true if a command of this process may remove the value of a key."""
        return self.may_cover_any() and any(pending._coverage.covers(name) for pending in self._related())

    def covering(self, name: bytes) -> list[Command]:
        """Returns those commands."""
        if not self.may_cover_any():
            return []
        return [command for pending in self._related() for command in pending._coverage.covering(name)]

    def _related(self) -> Iterator["PendingInvalidations"]:
        yield self
        for reference in _published.copy():
            other = reference()
            if other is None or other._pid != os.getpid():
                _published.discard(reference)
            elif other is not self and other._databases & self._databases:
                yield other


def _removes(command: Command, write: Write, name: bytes) -> bool:
    return command[0] == b"DEL" or (command[2] in write.tags if command[1] == b"TAG" else _covers(command, name))


def _covers(command: Command, name: bytes) -> bool:
    if command[0] == DELETE_MATCHING:
        return matches(command[1], name)
    if command[0] == b"EVAL":
        # The release of a lock.
        return command[3] == name
    return name.startswith(command[2])
