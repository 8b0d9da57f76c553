"""The runtime of `Cache`: sockets and threads. It also works with the patches of gevent."""

import _thread
import contextvars
import os
import select
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from concurrent.futures import Future
from typing import Any, Self, TypeVar

from redis import RedisError

from .._address import Address
from .._clock import monotonic
from .._interruption import interruption, raise_interruption
from .._resp import Command, Parser, Reply, pack
from ..errors import InDoubt
from . import LoaderCall
from .stacks import Stack

T = TypeVar("T")

# More than a TLS record, so no decrypted bytes remain that `poll` would not report.
RECEIVE_BYTES_MAX = 1 << 16

# The calls that this thread has begun and that are not in a loader. A call that finds one comes from a signal handler
# or a finalizer, and must not wait for the locks, the turn or the loads of the interrupted call.
depth = contextvars.ContextVar("depth", default=0)
# Set if this thread works for a task. It is cancelled when that task is.
caller = contextvars.ContextVar[Future[None] | None]("caller", default=None)


def run(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of the core, and its loaders, in this thread."""
    outer = depth.get()
    resume: Callable[[Any], LoaderCall] = work.send
    outcome: Any = None
    try:
        depth.set(outer + 1)
        while True:
            call = resume(outcome)
            try:
                depth.set(outer)
                resume, outcome = work.send, call.loader()
            except BaseException as error:
                resume, outcome = work.throw, error
            depth.set(outer + 1)
    except StopIteration as end:
        result: T = end.value
        return result
    except BaseException as error:
        work.close()
        # Coroutines turn the `StopIteration` of a loader into a `RuntimeError`.
        if isinstance(outcome, StopIteration) and error.__cause__ is outcome:
            raise outcome from None
        raise
    finally:
        depth.set(outer)
        # The traceback of an exception refers to this frame.
        del outcome


class Connection:
    def __init__(self, link: socket.socket, label: str) -> None:
        link.setblocking(False)
        self._socket = link
        self._label = label
        self._pid = os.getpid()
        self._parser = Parser()
        self._unsent: bytes | memoryview = b""
        self._finalizer = weakref.finalize(self, link.close)
        # The handlers of `atexit` may still use their caches.
        self._finalizer.atexit = False

    def send(self, commands: Sequence[Command]) -> None:
        self._unsent = pack(commands)
        self._flush()

    async def wait(self, timeout: float) -> bool:
        # A thread that has taken the turn of this caller may have closed it.
        if (number := self._socket.fileno()) < 0:
            return True
        if not hasattr(select, "poll"):
            return any(select.select([number], [number] if self._unsent else [], [], timeout))
        poll = select.poll()
        poll.register(number, select.POLLIN | select.POLLOUT if self._unsent else select.POLLIN)
        return bool(poll.poll(1000 * timeout))

    def receive(self) -> list[Reply]:
        # Unlike threads, waiting greenlets continue in a child.
        if self._pid != os.getpid():
            raise InDoubt("the call began before a fork")
        try:
            data = self._socket.recv(RECEIVE_BYTES_MAX)
        except OSError as error:
            self._raise_unless_blocked(error)
            self._flush()
            return []
        if not data:
            raise InDoubt(f"lost the connection to {self._label}: closed by the server")
        return self._parser.feed(data)

    def close(self) -> None:
        # Python would ignore the exception of a signal that arrives in the finalizer.
        self._finalizer.detach()
        # Ends the connection also if a child has inherited the socket.
        try:
            if self._pid == os.getpid():
                self._socket.shutdown(socket.SHUT_RDWR)
        except OSError as error:
            raise_interruption(error)
        finally:
            self._socket.close()

    def _flush(self) -> None:
        try:
            while self._unsent and (count := self._socket.send(self._unsent)):
                self._unsent = memoryview(self._unsent)[count:] if count < len(self._unsent) else b""
        except OSError as error:
            self._raise_unless_blocked(error)

    def _raise_unless_blocked(self, error: OSError) -> None:
        if not isinstance(error, BlockingIOError | ssl.SSLWantReadError | ssl.SSLWantWriteError):
            raise_interruption(error)
            raise InDoubt(f"lost the connection to {self._label}: {error}") from error


def _open(address: Address, timeout: float) -> socket.socket:
    """Not `create_connection`, which hides the `TimeoutError` of a signal handler if a host has several addresses."""
    options = address.options
    targets: list[tuple[int, Any]]
    if "path" in options:
        targets = [(socket.AF_UNIX, options["path"])]
    else:
        targets = [(it[0], it[4]) for it in socket.getaddrinfo(options["host"], options["port"], 0, socket.SOCK_STREAM)]
    for family, target in targets[:-1]:
        try:
            return _open_target(address, family, target, timeout)
        except ssl.SSLError:
            raise
        except OSError as error:
            raise_interruption(error)
    return _open_target(address, *targets[-1], timeout)


def _open_target(address: Address, family: int, target: Any, timeout: float) -> socket.socket:
    options, link = address.options, socket.socket(family)
    try:
        link.settimeout(timeout)
        link.connect(target)
        if "path" not in options:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if address.is_tls:
            link = address.tls_context().wrap_socket(link, server_hostname=options["host"])
        if options.get("ssl_validate_ocsp"):
            # It needs the optional dependencies of redis-py.
            from redis import ocsp

            verifier: Any = ocsp.OCSPVerifier
            if not verifier(link, options["host"], options["port"], options.get("ssl_ca_certs")).is_valid():
                raise ssl.SSLCertVerificationError("OCSP does not confirm it")
    except BaseException:
        link.close()
        raise
    return link


class Signal:
    """Not an `Event`, which an exception from a signal handler can leave locked."""

    def __init__(self) -> None:
        self._unset = threading.Lock()
        self._unset.acquire()

    def set(self) -> None:
        try:
            self._unset.release()
        except RuntimeError as error:
            raise_interruption(error)

    async def wait(self, timeout: float) -> bool:
        return self._unset.acquire(timeout=max(timeout, 0))


class Semaphore:
    def __init__(self, count: int) -> None:
        self._semaphore = threading.Semaphore(count)

    async def acquire(self, timeout: float) -> bool:
        return self._semaphore.acquire(timeout=timeout)

    def release(self) -> None:
        self._semaphore.release()


class Threads:
    def __init__(self, depth: int = 0) -> None:
        self.scope = depth
        self._main_thread = threading.main_thread().ident
        self._reloads: set[threading.Thread] = set()

    def sibling(self) -> Self:
        return type(self)(self.scope)

    def gets_signals(self) -> bool:
        return threading.get_ident() == self._main_thread

    def stack(self) -> Stack:
        return Stack()

    async def connect(self, address: Address, timeout: float) -> Connection:
        try:
            return Connection(_open(address, timeout), address.label)
        except (OSError, RedisError) as error:
            raise_interruption(error)
            raise address.connect_error(error) from error

    def signal(self) -> Signal:
        return Signal()

    def semaphore(self, count: int) -> Semaphore:
        return Semaphore(count)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def shield(self, work: Coroutine[Any, Any, T], on_lost: Callable[[], None] = lambda: None) -> T:
        has_succeeded = False
        try:
            if task := caller.get():
                task.add_done_callback(lambda _: None if has_succeeded else on_lost())
            result = await work
            has_succeeded = True
            return result
        except BaseException as error:
            if interruption(error) is not None:
                on_lost()
            raise

    def run_apart(self, work: Callable[[], Awaitable[T]], context: contextvars.Context) -> T:
        # Not `result` alone, whose lock a signal could leave locked.
        outcome, running = Future[T](), threading.Lock()

        def load() -> None:
            try:
                outcome.set_result(run(_await(work)))
            except BaseException as error:
                outcome.set_exception(error)
            running.release()

        running.acquire()
        _thread.start_new_thread(context.run, (load,))
        running.acquire()
        return outcome.result()

    def spawn(self, work: Coroutine[Any, Any, None]) -> bool:
        # `Thread.start` waits, so the timeout of a greenlet could end it in the middle of a turn.
        return _start(work, lambda: _thread.start_new_thread(run, (work,)))

    def spawn_reload(self, work: Coroutine[Any, Any, None]) -> bool:
        def reload() -> None:
            depth.set(0)
            try:
                run(work)
            finally:
                self._reloads.discard(thread)

        # No daemon: a short program would never complete a reload.
        thread = threading.Thread(
            target=contextvars.copy_context().run, args=[reload], name="scatterhoard", daemon=False
        )
        self._reloads.add(thread)
        return _start(work, thread.start)

    def spawn_load(self, work: Coroutine[Any, Any, None]) -> bool:
        context = contextvars.copy_context()
        return _start(work, lambda: _thread.start_new_thread(context.run, (run, work)))

    async def stop(self, timeout: float) -> None:
        deadline = monotonic() + timeout
        for thread in self._reloads.copy():
            if thread.is_alive() and thread is not threading.current_thread():
                thread.join(deadline - monotonic())


async def _await(work: Callable[[], Awaitable[T]]) -> T:
    return await work()


def _start(work: Coroutine[Any, Any, None], start: Callable[[], object]) -> bool:
    try:
        start()
    except RuntimeError as error:
        raise_interruption(error)
        # The interpreter is exiting, or has no more threads.
        work.close()
        return False
    return True
