"""Distinguishes the interruption of a caller from the failure of the code that it runs.

A signal handler can raise any type at any point, for example `TimeoutError` in a read from a socket. So each `except`
clause that would hide or share an exception asks this module.
"""

import asyncio
import inspect
import signal
import traceback
from types import FrameType


def interruption(error: BaseException) -> BaseException | None:
    """Returns the error, or its cause, if that concerns only the running caller: a cancellation, the timeout of a
    greenlet, or an exception of a signal handler."""
    if not isinstance(error, Exception):
        return error
    # msgspec wraps some exceptions of the code that it calls.
    return next((it for it in (error, error.__cause__) if it is not None and _is_from_handler(it)), None)


def raise_interruption(error: BaseException) -> None:
    if (cause := interruption(error)) is not None:
        raise cause


def is_cancellation(error: BaseException) -> bool:
    """Returns true if the caller of a loader was certainly interrupted. A `gevent.Timeout` may be that of the source,
    and so may a `CancelledError` in a task that was not cancelled."""
    if isinstance(error, asyncio.CancelledError):
        task = asyncio._get_running_loop() and asyncio.current_task()
        return bool(task and task.cancelling())
    if isinstance(error, Exception):
        return interruption(error) is not None
    return isinstance(error, KeyboardInterrupt | SystemExit | GeneratorExit) or type(error).__name__ == "GreenletExit"


def _is_from_handler(error: BaseException) -> bool:
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(map(_is_handler, frames[1:]))


def _is_handler(frame: FrameType) -> bool:
    """A handler gets the interrupted frame as an argument. That also identifies one that is no longer installed."""
    names, rest, _, values = inspect.getargvalues(frame)
    if any(name not in values for name in [*names, rest] if name):
        # It has deleted its arguments.
        return any(getattr(signal.getsignal(it), "__code__", None) is frame.f_code for it in signal.valid_signals())
    arguments = [values[name] for name in names]
    if rest and type(values[rest]) is tuple:
        arguments += values[rest]
    return frame.f_back is not None and any(it is frame.f_back for it in arguments)
