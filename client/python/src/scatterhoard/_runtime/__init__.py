"""The I/O that the core needs. `_runtime.threads` implements it by blocking, and `_runtime.tasks` with asyncio.

The core consists of coroutines, so that it exists once. With `_runtime.threads` they need no event loop.
"""

import contextvars
import os
import threading
from collections.abc import Awaitable, Callable, Coroutine, Generator, Hashable, Sequence
from typing import Any, Protocol, Self, TypeAlias, TypeVar

from .._address import Address
from .._resp import Command, Reply
from .stacks import Stack

T = TypeVar("T")

# Returns the value for each name; None if the source has none. A name that it leaves out is None too, but not cached.
Loader: TypeAlias = Callable[[list[bytes]], Awaitable[dict[bytes, Any]]]

# Distinguishes a process from an ancestor that has ended, and whose id it has got.
_forks_count = 0


def _count_fork() -> None:
    global _forks_count
    _forks_count += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)


def process_identity() -> tuple[int, int]:
    """State under this key needs no lock that a fork could leave locked, and no hook that a server written in C could
    skip."""
    return os.getpid(), _forks_count


class LoaderCall:
    """The core awaits this, and the `run` of its runtime makes the call. So the frames of the core are not on the
    stack of a loader, where they would limit a recursive function to few levels."""

    def __init__(self, loader: Callable[[], Any]) -> None:
        self.loader = loader

    def __await__(self) -> Generator[Self, Any, Any]:
        return (yield self)


class Connection(Protocol):
    """Raises `Error` if it is broken. Only `wait` blocks, and an exception there loses no data."""

    def send(self, commands: Sequence[Command]) -> None:
        """All earlier commands must have their replies."""

    async def wait(self, timeout: float) -> bool:
        """Returns true as soon as `receive` can make progress."""

    def receive(self) -> list[Reply]:
        """Returns the replies and pushes that are complete."""

    def close(self) -> None: ...


class Signal(Protocol):
    """An event that is set once, for one waiter."""

    def set(self) -> None: ...

    async def wait(self, timeout: float) -> bool: ...


class Semaphore(Protocol):
    async def acquire(self, timeout: float) -> bool: ...

    def release(self) -> None: ...


class Runtime(Protocol):
    @property
    def scope(self) -> Hashable:
        """Runtimes with the same scope can share a connection."""

    def sibling(self) -> Self:
        """Returns a runtime with the same scope, and its own work in the background."""

    def gets_signals(self) -> bool:
        """Returns true if a signal handler may end the running call at any point."""

    def stack(self) -> Stack:
        """Returns that of the running call."""

    async def connect(self, address: Address, timeout: float) -> Connection:
        """Raises `NotDone` or `WrongServer`."""

    def signal(self) -> Signal: ...

    def semaphore(self, count: int) -> Semaphore: ...

    async def sleep(self, seconds: float) -> None: ...

    async def shield(self, work: Coroutine[Any, Any, T], on_lost: Callable[[], None] = lambda: None) -> T:
        """Runs work that continues if the calling task is cancelled. Calls `on_lost` as soon as the caller is
        cancelled or the work is interrupted, unless the work has succeeded."""

    def run_apart(self, work: Callable[[], Awaitable[Any]], context: contextvars.Context) -> Any:
        """For a `LoaderCall`. Runs a loader of the core in a new thread or task with this context, and waits for it."""

    def spawn(self, work: Coroutine[Any, Any, None]) -> bool:
        """Runs work of the library in the background. Returns false if it cannot."""

    def spawn_reload(self, work: Coroutine[Any, Any, None]) -> bool:
        """Like `spawn`, with the context variables of the caller."""

    def spawn_load(self, work: Coroutine[Any, Any, None]) -> bool:
        """Like `spawn_reload`, but neither `stop` nor the end of the program waits for it."""

    async def stop(self, timeout: float) -> None:
        """Waits for shielded work and reloads, and then cancels all tasks."""


def start_job(
    runtime: Runtime, running: threading.Lock, job: Callable[[], Awaitable[None]], has_work: Callable[[], bool]
) -> None:
    """Runs a job in the background while it has work, unless it is running."""

    async def run() -> None:
        # The job takes the lock, because its starter could be interrupted while it holds it. The loop finds work that
        # was added after the last check of the job.
        while has_work() and running.acquire(blocking=False):
            try:
                await job()
            finally:
                running.release()

    if not running.locked():
        runtime.spawn(run())
