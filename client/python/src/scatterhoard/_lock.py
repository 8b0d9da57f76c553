"""A lock with the interface and the errors of that of redis-py, which django-redis returns."""

import threading
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, Self

from redis import exceptions

from ._clock import monotonic
from ._format import is_marker
from ._resp import Command, Reply
from ._scripts import EXPIRE_IF_EQUAL
from ._settings import milliseconds

# Their constructors have no annotations.
LockError: Any = exceptions.LockError
LockNotOwnedError: Any = exceptions.LockNotOwnedError


@dataclass(eq=False)
class Lock:
    """It never uses the near cache, and ignores no error. Times are seconds."""

    name: bytes
    _execute: Callable[[Command], Reply]
    _add: Callable[..., bool]
    _encode: Callable[[object], bytes]
    timeout: float | None
    sleep: float
    blocking: bool
    blocking_timeout: float | None
    thread_local: bool

    def __post_init__(self) -> None:
        if self.timeout is not None and self.timeout < 0:
            raise ValueError(f"the timeout of a lock must not be negative, but is {self.timeout}")
        self.local = threading.local() if self.thread_local else SimpleNamespace()

    def __enter__(self) -> Self:
        if not self.acquire():
            raise LockError("another owner holds the lock")
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """After `InDoubt`, the lock may be taken until its timeout."""
        # Only once: a codec that encrypts returns other bytes each time.
        token = self._encode(token or uuid.uuid4().hex)
        sleep = self.sleep if sleep is None else sleep
        blocking = self.blocking if blocking is None else blocking
        patience = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        expiry, start = (b"PX", milliseconds(self.timeout)) if self.timeout else (), monotonic()
        while not self._add(token, *expiry):
            if not blocking or (patience is not None and monotonic() + sleep > start + patience):
                return False
            time.sleep(sleep)
        self.local.token = token
        return True

    def release(self) -> None:
        # First, because another thread may acquire this object as soon as the key is removed.
        token, self.local.token = self._token, None
        self._expire(token, b"0", b"set")

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        if not self.timeout:
            raise LockError("the lock has no timeout")
        self._expire(self._token, milliseconds(additional_time), b"set" if replace_ttl else b"add")
        return True

    def reacquire(self) -> bool:
        return self.extend(self.timeout or 0, replace_ttl=True)

    def locked(self) -> bool:
        stored = self._execute((b"GET", self.name))
        return stored is not None and not is_marker(stored)

    def owned(self) -> bool:
        return self._token is not None and self._execute((b"GET", self.name)) == self._token

    @property
    def _token(self) -> bytes | None:
        return getattr(self.local, "token", None)

    def _expire(self, token: bytes | None, time_ms: bytes, mode: bytes) -> None:
        if token is None:
            raise LockError("the lock was not acquired")
        if not self._execute((b"EVAL", EXPIRE_IF_EQUAL, b"1", self.name, token, time_ms, mode)):
            raise LockNotOwnedError("the lock has expired or was removed")
