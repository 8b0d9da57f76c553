"""The runtime of `AsyncCache` in one event loop: transports and tasks of asyncio."""

import asyncio
import contextlib
import contextvars
import threading
import types
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator, Sequence
from typing import Any, Self, TypeVar

from .._address import Address
from .._clock import may_be_frozen
from .._interruption import raise_interruption
from .._resp import Command, Parser, Reply, pack
from ..errors import InDoubt, WrongServer
from . import LoaderCall
from .stacks import Stack

T = TypeVar("T")

TIMEOUT_SLICES = 10


@types.coroutine
def run(work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    """Runs a coroutine of the core, and its loaders, in this task."""
    resume: Callable[[Any], Any] = work.send
    outcome: Any = None
    try:
        while True:
            step = resume(outcome)
            try:
                outcome = (yield from _await(step.loader).__await__()) if isinstance(step, LoaderCall) else (yield step)
                resume = work.send
            except BaseException as error:
                resume, outcome = work.throw, error
    except StopIteration as end:
        result: T = end.value
        return result
    finally:
        # The traceback of an exception refers to this frame.
        del outcome


async def _await(call: Callable[[], Awaitable[T]]) -> T:
    return await call()


class Inbox(asyncio.Protocol):
    """It needs no limit: a node sends one reply for each command, and one push for each key that was read."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []
        self.end: object = None
        self.changed = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self.pieces.append(data)
        self.changed.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.end = exc or "closed by the server"
        self.changed.set()


class Connection:
    def __init__(self, transport: asyncio.Transport, inbox: Inbox, label: str) -> None:
        self._transport = transport
        self._inbox = inbox
        self._label = label
        self._parser = Parser()
        # A loop closes its suspended generators before it ends. Later, the connection could not be closed any more.
        self.guard = _close_at_end(transport)

    def send(self, commands: Sequence[Command]) -> None:
        if not self._transport.is_closing():
            self._transport.write(pack(commands))

    async def wait(self, timeout: float) -> bool:
        return bool(self._inbox.end) or await _is_in_time(self._inbox.changed.wait(), timeout, TIMEOUT_SLICES)

    def receive(self) -> list[Reply]:
        inbox = self._inbox
        if inbox.end and not inbox.pieces:
            raise InDoubt(f"lost the connection to {self._label}: {inbox.end}")
        pieces, inbox.pieces = inbox.pieces, []
        inbox.changed.clear()
        return self._parser.feed(b"".join(pieces))

    def close(self) -> None:
        _close(self._transport)


def _close(transport: asyncio.Transport) -> None:
    # Fails if the loop is closed.
    with contextlib.suppress(RuntimeError):
        transport.abort()


async def _close_at_end(transport: asyncio.Transport) -> AsyncGenerator[None, None]:
    try:
        yield
    finally:
        _close(transport)


def _call_later(seconds: float, callback: Callable[[], object]) -> asyncio.TimerHandle | threading.Timer:
    loop = asyncio.get_running_loop()
    if not may_be_frozen():
        return loop.call_later(seconds, callback)

    def wake() -> None:
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback)

    timer = threading.Timer(seconds, wake)
    timer.daemon = True
    timer.start()
    return timer


async def _is_in_time(work: Awaitable[object], timeout: float, slices: int = 1) -> bool:
    """Counts the timeout in slices. A blocked event loop uses up only one, so it is not mistaken for a silent node."""
    seconds, scope = timeout / slices, asyncio.timeout(None)
    timer: asyncio.TimerHandle | threading.Timer

    def count() -> None:
        nonlocal timer, slices
        slices -= 1
        if slices > 0:
            timer = _call_later(seconds, count)
        elif slices == 0:
            scope.reschedule(0)

    timer = _call_later(seconds, count)
    try:
        async with scope:
            await work
    except TimeoutError:
        if not scope.expired():
            raise
        return False
    finally:
        slices = 0
        timer.cancel()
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
        self.scope = asyncio.get_running_loop()
        # The loop has only weak references to its tasks.
        self._jobs: set[asyncio.Task[Any]] = set()
        self._promised: set[asyncio.Task[Any]] = set()

    def sibling(self) -> Self:
        return type(self)()

    def gets_signals(self) -> bool:
        return False

    def stack(self) -> Stack:
        return Stack(asyncio.current_task())

    async def connect(self, address: Address, timeout: float) -> Connection:
        options, opened = address.options, []
        if options.get("ssl_validate_ocsp"):
            raise WrongServer("AsyncCache does not support ssl_validate_ocsp")

        async def open_transport() -> None:
            if "path" in options:
                opened.append(await self.scope.create_unix_connection(Inbox, options["path"]))
            else:
                context = address.tls_context() if address.is_tls else None
                opened.append(await self.scope.create_connection(Inbox, options["host"], options["port"], ssl=context))

        try:
            if not await _is_in_time(open_transport(), timeout, TIMEOUT_SLICES):
                raise TimeoutError
        except OSError as error:
            raise_interruption(error)
            raise address.connect_error(error) from error
        connection = Connection(*opened[0], address.label)
        await anext(connection.guard)
        return connection

    def signal(self) -> Signal:
        return Signal()

    def semaphore(self, count: int) -> Semaphore:
        return Semaphore(count)

    async def sleep(self, seconds: float) -> None:
        await Signal().wait(seconds)

    async def shield(self, work: Coroutine[Any, Any, T], on_lost: Callable[[], None] = lambda: None) -> T:
        def check(task: asyncio.Task[T]) -> None:
            if not task.done() or task.cancelled() or task.exception():
                on_lost()

        return await self._run_in_task(work, check)

    async def shield_load(self, work: Coroutine[Any, Any, T], grace_seconds: float) -> T:
        """Like `run`, in a task that outlives a cancelled caller by at most this time."""

        def limit(task: asyncio.Task[T]) -> None:
            timer = _call_later(grace_seconds, task.cancel)
            task.add_done_callback(lambda _: timer.cancel())

        return await self._run_in_task(_await(lambda: run(work)), limit)

    async def _run_in_task(self, work: Coroutine[Any, Any, T], on_cancel: Callable[[asyncio.Task[T]], None]) -> T:
        task = _keep(self.scope.create_task(work), self._promised)
        # After a cancellation, nobody else retrieves the exception.
        task.add_done_callback(lambda it: it.cancelled() or it.exception())
        try:
            await asyncio.wait([task])
            return task.result()
        except asyncio.CancelledError:
            on_cancel(task)
            raise

    def run_apart(self, work: Callable[[], Awaitable[T]], context: contextvars.Context) -> Awaitable[T]:
        return self.scope.create_task(_await(lambda: run(_await(work))), context=context)

    def spawn(self, work: Coroutine[Any, Any, None]) -> bool:
        if self.scope.is_closed():
            work.close()
            return False
        _keep(contextvars.Context().run(self.scope.create_task, work), self._jobs)
        return True

    def spawn_reload(self, work: Coroutine[Any, Any, None]) -> bool:
        _keep(self.scope.create_task(_await(lambda: run(work))), self._promised)
        return True

    def spawn_load(self, work: Coroutine[Any, Any, None]) -> bool:
        task = _keep(self.scope.create_task(_await(lambda: run(work))), self._jobs)
        # It may be cancelled before it starts.
        task.add_done_callback(lambda _: work.close())
        return True

    async def stop(self, timeout: float) -> None:
        if promised := self._promised - {asyncio.current_task()}:
            await _is_in_time(asyncio.wait(promised), timeout)
        tasks = self._jobs | promised
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _keep(task: asyncio.Task[T], tasks: set[asyncio.Task[Any]]) -> asyncio.Task[T]:
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task
