"""The runtime of `Cache`: blocking sockets, and threads."""

import contextvars
import threading
import time
from collections.abc import Coroutine, Sequence
from typing import Any, TypeVar

import redis.connection
from redis import exceptions

from . import _redis
from ._runtime import Command, PushHandler, Reply
from ._settings import Address
from .errors import InDoubt

T = TypeVar("T")

# So much fits into the empty buffer of a socket, so it needs no system call for another timeout.
UNBLOCKED_BYTES_MAX = 4096


def run(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of the core in this thread."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the core awaits only its runtime, which never suspends")


class Connection:
    def __init__(self, connection: Any, label: str) -> None:
        self._connection = connection
        self._socket = connection._sock
        self._label = label
        self._timeout = 0.0

    async def send(self, commands: Sequence[Command], timeout: float) -> None:
        data = _redis.pack(commands)
        try:
            if len(data) > UNBLOCKED_BYTES_MAX:
                self._set_timeout(timeout)
            # Not `send_packed_command`, which would silently replace a closed connection by one without tracking.
            self._socket.sendall(data)
        except OSError as error:
            raise InDoubt(f"lost the connection to {self._label}: {error}") from error

    async def read(self, timeout: float) -> Reply:
        try:
            if timeout != self._timeout:
                self._set_timeout(timeout)
            return self._connection.read_response(disconnect_on_error=False)
        except exceptions.ResponseError as error:
            return _redis.reply_error(error)
        except exceptions.TimeoutError:
            raise TimeoutError from None
        except _redis.FAILURES as error:
            raise InDoubt(f"lost the connection to {self._label}: {error}") from error

    def close(self) -> None:
        self._connection.disconnect()

    def _set_timeout(self, timeout: float) -> None:
        self._socket.settimeout(timeout)
        self._timeout = timeout


class Signal:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float) -> bool:
        return self._event.wait(timeout)


class Semaphore:
    def __init__(self, count: int) -> None:
        self._semaphore = threading.Semaphore(count)

    async def acquire(self, timeout: float) -> bool:
        return self._semaphore.acquire(timeout=timeout)

    def release(self) -> None:
        self._semaphore.release()


class Threads:
    async def connect(self, address: Address, timeout: float, on_push: PushHandler) -> Connection:
        connection = _redis.new_connection(redis.connection, address, timeout)
        try:
            connection.connect()
        except _redis.FAILURES as error:
            connection.disconnect()
            raise _redis.connect_error(address, error) from error
        connection._parser.set_invalidation_push_handler(lambda push: on_push(push[1]))
        return Connection(connection, address.label)

    def signal(self) -> Signal:
        return Signal()

    def semaphore(self, count: int) -> Semaphore:
        return Semaphore(count)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> bool:
        context = contextvars.copy_context()
        try:
            threading.Thread(target=context.run, args=(run, work), name="scatterhoard", daemon=True).start()
        except RuntimeError:
            # The interpreter is exiting, or has no more threads.
            work.close()
            return False
        return True
