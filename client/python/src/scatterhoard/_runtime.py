"""The I/O that the core needs. `_threads` implements it by blocking, and `_tasks` with asyncio.

The core consists of coroutines, so that it exists once. With `_threads` they never suspend, and need no event loop.
"""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol, TypeAlias

from ._settings import Address

Command: TypeAlias = tuple[bytes, ...]
# A value of RESP3, or an instance of `Error`.
Reply: TypeAlias = Any
# Receives the changed keys, or None for all keys.
PushHandler: TypeAlias = Callable[[list[bytes] | None], None]


class Connection(Protocol):
    """Raises `Error` if it is broken."""

    async def send(self, commands: Sequence[Command], timeout: float) -> None: ...

    async def read(self, timeout: float) -> Reply:
        """Handles pushes until the next reply. After `TimeoutError`, it can be called again."""

    def close(self) -> None: ...


class Signal(Protocol):
    """An event that is set once."""

    def set(self) -> None: ...

    async def wait(self, timeout: float) -> bool: ...


class Semaphore(Protocol):
    async def acquire(self, timeout: float) -> bool: ...

    def release(self) -> None: ...


class Runtime(Protocol):
    async def connect(self, address: Address, timeout: float, on_push: PushHandler) -> Connection:
        """Returns an authenticated connection with RESP3. Raises `NotDone` or `WrongServer`."""

    def signal(self) -> Signal: ...

    def semaphore(self, count: int) -> Semaphore: ...

    async def sleep(self, seconds: float) -> None: ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> bool:
        """Runs work in the background, with the context variables of the caller. Returns false if it cannot."""
