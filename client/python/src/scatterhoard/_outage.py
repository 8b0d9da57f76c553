"""State for outages of the cluster: a circuit breaker, and the invalidations to retry. Time is an argument."""

import itertools
import threading
from collections.abc import Iterable

from ._runtime import Command

BREAKER_FAILURES = 5
BREAKER_PAUSE_SECONDS = 1.0


class Breaker:
    """Opens after consecutive failures. Then it allows one call per pause, until one succeeds.

    It has no lock: a race only allows another call.
    """

    def __init__(self) -> None:
        self._failures = 0
        self._open_until = 0.0

    def allows_call(self, now: float) -> bool:
        if self._failures < BREAKER_FAILURES:
            return True
        if now < self._open_until:
            return False
        self._open_until = now + BREAKER_PAUSE_SECONDS
        return True

    def record_success(self) -> bool:
        """Returns true if this ends a series of failures."""
        failures, self._failures = self._failures, 0
        return failures > 0

    def record_failure(self, now: float) -> bool:
        """Returns true if this begins a series of failures."""
        self._failures += 1
        self._open_until = now + BREAKER_PAUSE_SECONDS
        return self._failures == 1


class PendingInvalidations:
    """Commands that the cluster has not confirmed, the oldest first."""

    def __init__(self, count_max: int) -> None:
        self.numbers: dict[Command, int] = {}
        """A command gets a new number when it is added again: an attempt in flight may precede that change."""
        self._count_max = count_max
        self._next_number = itertools.count()
        self._lock = threading.Lock()

    def add(self, commands: Iterable[Command]) -> int:
        """Adds the commands, or moves them to the end. Returns the number of those that exceed the limit."""
        dropped = 0
        with self._lock:
            for command in commands:
                if self.numbers.pop(command, None) is None and len(self.numbers) >= self._count_max:
                    dropped += 1
                else:
                    self.numbers[command] = next(self._next_number)
        return dropped

    def oldest(self, count: int) -> dict[Command, int]:
        with self._lock:
            return dict(itertools.islice(self.numbers.items(), count))

    def confirm(self, command: Command, number: int | None) -> None:
        """Removes a command, if it has the number that it had when the confirmed attempt began."""
        with self._lock:
            if number is not None and self.numbers.get(command) == number:
                del self.numbers[command]
