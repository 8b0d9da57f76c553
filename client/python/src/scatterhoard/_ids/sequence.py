"""The layout of ids, their errors, and their sequence within a leased range. Times are milliseconds since the epoch."""

import threading
from collections.abc import Callable
from typing import NamedTuple

from .._clock import monotonic
from ..errors import Error

SEQUENCE_MAX = (1 << 12) - 1
WORKER_ID_SHIFT = 12
WORKER_IDS_COUNT = 1 << 10
TIME_SHIFT = 22
TIME_COUNT = 1 << 41
# A shorter step back of the clock is waited for.
CLOCK_BACK_MS_MAX = 10


class IdError(Error):
    """No id was issued."""


class NoNumber(IdError):
    """No worker id is leased. The generator keeps trying, so retry later."""


class ClockBack(IdError):
    """The clock is behind the last id. Ids are available again when it has caught up."""


class AllTaken(IdError):
    """All 1024 worker ids are in use."""


class NotInEpoch(IdError):
    """The clock is before the epoch, or more than 69 years after it."""


class Range(NamedTuple):
    """The ids of one worker id with times in `[start, until)`."""

    worker_id: int
    start: int
    until: int
    stops_at: float
    """By the monotonic clock, which also limits a generator whose wall clock is wrong."""

    def has_ended(self, now: int) -> bool:
        return now >= self.until or monotonic() >= self.stops_at


class Sequence:
    def __init__(self, clock: Callable[[], int]) -> None:
        self.range: Range | None = None
        """Another worker id must not start before the result of `stop`."""
        self._clock = clock
        self._last = -1
        # It only makes a compare-and-set atomic, so a signal handler can take an id while its thread does.
        self._lock = threading.RLock()

    def next(self) -> int | None:
        """Returns None if the caller must wait."""
        while True:
            # The clock is read last: otherwise the id of another thread would look like a step back.
            last, leased, now = self._last, self.range, self._clock()
            if (behind := (last >> TIME_SHIFT) - now) > CLOCK_BACK_MS_MAX:
                raise ClockBack(f"the clock is {behind} ms behind the last id")
            if leased is None or now < leased.start or leased.has_ended(now):
                return None
            if behind > 0 or (behind == 0 and last & SEQUENCE_MAX == SEQUENCE_MAX):
                return None
            new = last + 1 if behind == 0 else now << TIME_SHIFT | leased.worker_id << WORKER_ID_SHIFT
            with self._lock:
                if self._last is last and self.range is leased:
                    self._last = new
                    return new

    def stop(self) -> int:
        """Withdraws the range. Returns the time after all issued ids."""
        with self._lock:
            self.range = None
            return (self._last >> TIME_SHIFT) + 1
