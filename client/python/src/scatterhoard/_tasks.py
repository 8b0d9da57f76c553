"""The runtime of `AsyncCache` in one event loop: streams and tasks of asyncio."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Coroutine, Sequence
from typing import Any, TypeVar

import redis.asyncio.connection
from redis import exceptions

from . import _redis
from ._runtime import Command, PushHandler, Reply
from ._settings import Address
from .errors import InDoubt

T = TypeVar("T")

TIMEOUT_SLICES = 10


class Connection:
    def __init__(self, connection: Any, label: str) -> None:
        self._connection = connection
        self._writer: asyncio.StreamWriter = connection._writer
        self._label = label
        # A loop closes its suspended generators before it ends. Later, the connection could not be closed any more.
        self.guard = _close_at_end(connection)

    async def send(self, commands: Sequence[Command], timeout: float) -> None:
        # Needs no `drain`: the next commands are sent after the replies to these.
        self._writer.write(_redis.pack(commands))

    async def read(self, timeout: float) -> Reply:
        try:
            return await _within(self._connection.read_response(disconnect_on_error=False), timeout)
        except exceptions.ResponseError as error:
            return _redis.reply_error(error)
        except TimeoutError:
            raise
        except _redis.FAILURES as error:
            raise InDoubt(f"lost the connection to {self._label}: {error}") from error

    def close(self) -> None:
        _close(self._connection)


def _close(connection: Any) -> None:
    writer, connection._writer, connection._reader = connection._writer, None, None
    if writer:
        # Fails if the loop is closed.
        with contextlib.suppress(RuntimeError):
            writer.transport.abort()


async def _close_at_end(connection: Any) -> AsyncGenerator[None, None]:
    try:
        yield
    finally:
        _close(connection)


async def _within(work: Awaitable[T], timeout: float) -> T:
    """Counts the timeout in slices. A blocked event loop uses up only one, so it is not mistaken for a silent node."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def count(slices_left: int) -> None:
        nonlocal timer
        if slices_left:
            timer = loop.call_later(timeout / TIMEOUT_SLICES, count, slices_left - 1)
        else:
            scope.reschedule(loop.time())

    async with asyncio.timeout(None) as scope:
        timer = loop.call_later(timeout / TIMEOUT_SLICES, count, TIMEOUT_SLICES - 1)
        try:
            return await work
        finally:
            timer.cancel()


async def _is_in_time(work: Awaitable[object], timeout: float) -> bool:
    try:
        async with asyncio.timeout(timeout):
            await work
    except TimeoutError:
        return False
    return True


class Signal:
    def __init__(self) -> None:
        self._event = asyncio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float) -> bool:
        return await _is_in_time(self._event.wait(), timeout)


class Semaphore:
    def __init__(self, count: int) -> None:
        self._semaphore = asyncio.Semaphore(count)

    async def acquire(self, timeout: float) -> bool:
        return await _is_in_time(self._semaphore.acquire(), timeout)

    def release(self) -> None:
        self._semaphore.release()


class Tasks:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        # The loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[Any]] = set()

    async def connect(self, address: Address, timeout: float, on_push: PushHandler) -> Connection:
        async def handle(push: list[Any]) -> None:
            on_push(push[1])

        connection = _redis.new_connection(redis.asyncio.connection, address, None)
        try:
            await _within(connection.connect(), timeout)
        except BaseException as error:
            _close(connection)
            if isinstance(error, _redis.FAILURES):
                raise _redis.connect_error(address, error) from error
            raise
        connection._parser.set_invalidation_push_handler(handle)
        result = Connection(connection, address.label)
        await anext(result.guard)
        return result

    def signal(self) -> Signal:
        return Signal()

    def semaphore(self, count: int) -> Semaphore:
        return Semaphore(count)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> bool:
        if self.loop.is_closed():
            work.close()
            return False
        self._keep(self.loop.create_task(work))
        return True

    async def shield(self, work: Coroutine[Any, Any, T], grace: float) -> T:
        """Runs work in its own task. If the caller is cancelled, the task continues for at most `grace` seconds: other
        callers may depend on its load, or on its turn at the connection."""
        task = self.loop.create_task(work)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            timer = self.loop.call_later(grace, task.cancel)
            task.add_done_callback(lambda _: timer.cancel())
            task.add_done_callback(lambda _: task.cancelled() or task.exception())
            self._keep(task)
            raise

    async def cancel_all(self) -> None:
        tasks = self._tasks - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _keep(self, task: asyncio.Task[Any]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
