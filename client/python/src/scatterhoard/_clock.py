"""The real clock and the real classes of dates, also in tests that freeze time."""

import time
from collections.abc import Callable
from functools import partial
from types import BuiltinFunctionType
from typing import Any

# freezegun replaces `time.monotonic`, and each global variable that refers to it. No timeout would end.
monotonic: Callable[[], float] = (
    partial(time.clock_gettime, time.CLOCK_MONOTONIC) if hasattr(time, "clock_gettime") else partial(time.monotonic)
)
# It also counts the time for which the machine was suspended, which `monotonic` omits on Linux.
boottime: Callable[[], float] = (
    partial(time.clock_gettime, time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else monotonic
)


def may_be_frozen() -> bool:
    """Returns true if the clock of event loops is replaced."""
    return not isinstance(time.monotonic, BuiltinFunctionType)


def real_class(kind: Any) -> Any:
    """freezegun replaces `date` and `datetime` by subclasses."""
    return kind.__base__ if getattr(kind, "__module__", None) == "freezegun.api" else kind
