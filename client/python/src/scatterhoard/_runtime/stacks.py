"""Finds out from its stack whether a thread, greenlet or task waits for a pool.

Pools have no common interface, but they are built on the queues, semaphores and conditions of the standard library.
"""

import asyncio
import gc
import sys
import threading
from collections.abc import Iterator
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType
from typing import Any

POOL_WAITS = (".acquire", "Queue.get", "Condition.wait")
# These use the same primitives, but wait for the progress of other work.
OTHER_WAITS = ("Event.wait", "Future.result", "Future.exception", "._wait", ".join", ".next", ".run_until_future")
# The prefixes of their attributes, and the attribute for the object that they await.
SUSPENDED = {CoroutineType: ("cr", "await"), GeneratorType: ("gi", "yieldfrom"), AsyncGeneratorType: ("ag", "await")}
# A loader may await any number of tasks.
AWAITABLES_MAX = 1000


class Stack:
    """That of a task, or else of the running thread or greenlet."""

    def __init__(self, task: "asyncio.Task[Any] | None" = None) -> None:
        self._task = task
        self._thread = threading.get_ident()
        current = getattr(sys.modules.get("greenlet"), "getcurrent", None)
        self._greenlet = current and current()

    def pool_wait(self) -> FrameType | None:
        """Returns the waiting frame. Each wait has another one."""
        if self._task:
            return next(filter(_is_pool_wait, _suspended_frames(self._task)), None)
        frame = getattr(self._greenlet, "gr_frame", None) or sys._current_frames().get(self._thread)
        while frame and frame.f_globals.get("__name__", "").startswith("gevent."):
            frame = frame.f_back
        return frame if frame and _is_pool_wait(frame) else None


def _is_pool_wait(frame: FrameType) -> bool:
    caller = frame.f_back
    is_other = caller is not None and caller.f_code.co_qualname.endswith(OTHER_WAITS)
    return frame.f_code.co_qualname.endswith(POOL_WAITS) and not is_other


def _suspended_frames(task: "asyncio.Task[Any]") -> Iterator[FrameType]:
    """Includes those of the tasks that it awaits."""
    awaited: list[Any] = [task]
    for _ in range(AWAITABLES_MAX):
        if not awaited:
            return
        it = awaited.pop()
        if isinstance(it, asyncio.Future):
            # The result of `gather` has children.
            awaited += [it.get_coro()] if isinstance(it, asyncio.Task) else getattr(it, "_children", ())
        elif type(it) not in SUSPENDED:
            # The iterators of `__await__` and `anext` have no attribute for their object.
            awaited += [part for part in gc.get_referents(it) if isinstance(part, (asyncio.Future, *SUSPENDED))]
        else:
            prefix, link = SUSPENDED[type(it)]
            if frame := getattr(it, f"{prefix}_frame"):
                yield frame
                # Before Python 3.12, `wait_for` awaits its task indirectly.
                is_indirect = frame.f_code.co_qualname == "wait_for" and "fut" in frame.f_locals
                awaited.append(frame.f_locals["fut"] if is_indirect else getattr(it, f"{prefix}_{link}"))
