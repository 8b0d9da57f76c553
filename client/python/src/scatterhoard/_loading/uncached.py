"""The keys whose last loaded value could not be cached. Their callers would wait for each other's loads in vain."""

from collections import OrderedDict
from collections.abc import Container, Iterable
from enum import Enum, auto

from .._clock import monotonic

REMEMBERED_SECONDS = 60
KEYS_COUNT_MAX = 1024


class Reason(Enum):
    UNENCODED = auto()
    """No other caller can get a copy."""
    REFUSED = auto()
    """By the cluster. The callers in this process can get a copy."""


class UncachedKeys:
    """It has no lock: a race only costs a wait or a load."""

    def __init__(self) -> None:
        # By hash, because names can be large.
        self._reasons = OrderedDict[int, tuple[Reason, float]]()

    def reason(self, name: bytes) -> Reason | None:
        entry = self._reasons.get(hash(name))
        return entry[0] if entry and monotonic() < entry[1] else None

    def record(self, names: Iterable[bytes], passed: Container[bytes], reason: Reason) -> None:
        """Records the outcome of a step: the reason applies to the names that have not passed it."""
        for name in names:
            if name not in passed:
                self.forget(name)
                self._reasons[hash(name)] = reason, monotonic() + REMEMBERED_SECONDS
                if len(self._reasons) > KEYS_COUNT_MAX:
                    self._reasons.popitem(last=False)
            elif self.reason(name) is reason:
                self.forget(name)

    def forget(self, name: bytes) -> None:
        self._reasons.pop(hash(name), None)
