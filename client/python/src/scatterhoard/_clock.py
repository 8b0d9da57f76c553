"""A monotonic clock that keeps running in tests that freeze time. Otherwise no timeout and no proof would end."""

import time
from collections.abc import Callable
from functools import partial
from types import BuiltinFunctionType

# freezegun replaces `time.monotonic`, and each global variable that refers to it.
monotonic: Callable[[], float] = (
    partial(time.clock_gettime, time.CLOCK_MONOTONIC) if hasattr(time, "clock_gettime") else partial(time.monotonic)
)


def may_be_frozen() -> bool:
    """Returns true if the clock of event loops is replaced."""
    return not isinstance(time.monotonic, BuiltinFunctionType)
