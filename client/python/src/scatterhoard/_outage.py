"""State for outages of the cluster: a circuit breaker, and the invalidations to retry. Time is an argument."""

import itertools
import os
import threading
import weakref
from asyncio import AbstractEventLoop
from collections.abc import Iterable

from ._glob import matches
from ._resp import Command

BREAKER_FAILURES = 5
BREAKER_PAUSE_SECONDS = 1.0
# An invalidation with a pattern. The library executes it with `SCAN` and `DEL`.
DELETE_MATCHING = b"delete matching"

# The pending invalidations of all open caches of this process that have any.
_published: set["weakref.ref[PendingInvalidations]"] = set()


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


class PendingInvalidations:
    """Commands that the cluster has not confirmed, the oldest first."""

    has_had_any = False
    """False until an invalidation of any cache of this process fails. It saves each read a call."""

    def __init__(self, count_max: int, databases: frozenset[tuple[str, int]] = frozenset()) -> None:
        self.numbers: dict[Command, int] = {}
        """A command gets a new number when it is added again: an attempt in flight may precede that change."""
        self.loop: AbstractEventLoop | None = None
        """The last one that has started to retry. One thread watches it."""
        self.watching_loop = threading.Lock()
        # For readers, which take no lock: a command that moves to the end is briefly missing from `numbers`.
        self._deletes: set[Command] = set()
        self._broad: set[Command] = set()
        self._databases = databases
        self._pid = os.getpid()
        self._reference = weakref.ref(self)
        self._count_max = count_max
        self._next_number = itertools.count()
        # A signal handler may add commands.
        self._lock = threading.RLock()

    def add(self, commands: Iterable[Command]) -> int:
        """Adds the commands, or moves them to the end. Returns the number of those that exceed the limit."""
        dropped = 0
        with self._lock:
            for command in commands:
                PendingInvalidations.has_had_any = True
                if self.numbers.pop(command, None) is None and len(self.numbers) >= self._count_max:
                    dropped += 1
                else:
                    self.numbers[command] = next(self._next_number)
                    (self._deletes if command[0] == b"DEL" else self._broad).add(command)
        return dropped

    def oldest(self, count: int) -> dict[Command, int]:
        with self._lock:
            return dict(itertools.islice(self.numbers.items(), count))

    def confirm(self, command: Command, number: int | None) -> None:
        """Removes a command, if it has the number that it had when the confirmed attempt began."""
        with self._lock:
            if number is not None and self.numbers.get(command) == number:
                del self.numbers[command]
                self._deletes.discard(command)
                self._broad.discard(command)
                if not self.numbers:
                    self.withdraw()

    def publish(self) -> None:
        """Lets the commands also hide the values of the other caches in this process."""
        with self._lock:
            if self.numbers:
                _published.add(self._reference)

    def withdraw(self) -> None:
        _published.discard(self._reference)

    def may_cover_any(self) -> bool:
        return bool(self._deletes or self._broad or _published)

    def covering(self, name: bytes) -> list[Command]:
        """Returns the commands of this process that may remove the value of a key."""
        if not (self._deletes or self._broad or _published):
            return []
        commands = self._covering(name)
        for reference in _published.copy():
            other = reference()
            if other is None or other._pid != os.getpid():
                _published.discard(reference)
            elif other is not self and other._databases & self._databases:
                commands += other._covering(name)
        return commands

    def _covering(self, name: bytes) -> list[Command]:
        commands = [it for it in self._broad.copy() if _covers(it, name)]
        return [*commands, (b"DEL", name)] if (b"DEL", name) in self._deletes else commands


def _covers(command: Command, name: bytes) -> bool:
    if command[0] == DELETE_MATCHING:
        return matches(command[1], name)
    if command[0] == b"EVAL":
        # The release of a lock.
        return command[3] == name
    # Only the cluster knows the tags of a value, so a tag covers all keys.
    return command[1] == b"TAG" or name.startswith(command[2])
