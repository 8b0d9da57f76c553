"""A lock with the interface and the errors of that of redis-py, which django-redis returns.

As in redis-py, a token is text in bytes. The key has it as a value of the codec, so that `get` can read it.
"""

import contextlib
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, Self

from redis import exceptions

from .._clock import monotonic
from .._codec import Codec, Unreadable
from .._connection.scripts import EXPIRE_IF_EQUAL
from .._interruption import interruption, raise_interruption
from .._resp import Command, Reply
from .._settings import milliseconds
from .._values.format import is_marker
from ..errors import InDoubt

# Their constructors have no annotations.
LockError: Any = exceptions.LockError
LockNotOwnedError: Any = exceptions.LockNotOwnedError


class ThreadLocal(threading.local):
    token: Any = None


@dataclass(eq=False)
class Lock:
    """It never uses the near cache, and ignores no error. Times are seconds.

    Another process can release it with `do_release(token)`. A failed release is retried in the background, so give
    each acquisition its own token, as the default does.
    """

    name: bytes
    _execute: Callable[[Command], Reply]
    _add: Callable[..., bool]
    _execute_later: Callable[[Sequence[Command]], None]
    _codec: Codec
    timeout: float | None
    sleep: float
    blocking: bool
    blocking_timeout: float | None
    thread_local: bool

    def __post_init__(self) -> None:
        if self.timeout is not None and self.timeout < 0:
            raise ValueError(f"the timeout of a lock must not be negative, but is {self.timeout}")
        self.local = ThreadLocal() if self.thread_local else SimpleNamespace(token=None)
        # The stored bytes of the last token that has acquired it: a codec that encrypts returns others each time.
        self._acquired: dict[bytes, bytes] = {}
        # The token whose release continues in the background.
        self._releasing: bytes | None = None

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
        """After `InDoubt` or an interruption, the lock is released in the background. With a given token it is not,
        because an earlier owner may have the same one."""
        is_unique = not token
        token = token or uuid.uuid4().hex
        stored = self._codec.encode(token)
        sleep = self.sleep if sleep is None else sleep
        blocking = self.blocking if blocking is None else blocking
        patience = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        start = monotonic()
        try:
            while not self._try_acquire(token, stored):
                if not blocking or (patience is not None and monotonic() + sleep > start + patience):
                    return False
                time.sleep(sleep)
            self.local.token = _as_bytes(token)
        except BaseException as error:
            if is_unique and (isinstance(error, InDoubt) or interruption(error) is not None):
                self._execute_later([self._expiry(stored)])
            raise
        return True

    def do_acquire(self, token: str | bytes) -> bool:
        return self._try_acquire(token, self._codec.encode(token))

    def release(self) -> None:
        """After an error or an interruption, the release continues in the background, and may be repeated."""
        token = self._token()
        try:
            # First, because another thread may acquire this object as soon as the key is removed.
            self.local.token = None
            self.do_release(token)
        except LockNotOwnedError:
            raise
        except BaseException:
            self.local.token = self.local.token or token
            raise

    def do_release(self, expected_token: str | bytes) -> None:
        token, stored = _as_bytes(expected_token), None
        try:
            stored = self._stored(token)
            is_released = stored is not None and self._execute(self._expiry(stored))
        except BaseException:
            self._execute_later([self._expiry(it) for it in ([stored] if stored else self._encodings(token))])
            self._releasing = token
            raise
        if self._releasing == token:
            self._releasing = None
        elif not is_released:
            raise LockNotOwnedError("the lock has expired or was removed")

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        if not self.timeout:
            raise LockError("the lock has no timeout")
        return self.do_extend(additional_time, replace_ttl)

    def do_extend(self, additional_time: float, replace_ttl: bool) -> bool:
        stored, mode = self._stored(self._token()), b"set" if replace_ttl else b"add"
        if stored is None or not self._execute(self._expiry(stored, milliseconds(additional_time), mode)):
            raise LockNotOwnedError("the lock has expired or was removed")
        return True

    def reacquire(self) -> bool:
        return self.extend(self.timeout or 0, replace_ttl=True)

    do_reacquire = reacquire

    def locked(self) -> bool:
        stored = self._execute((b"GET", self.name))
        return stored is not None and not is_marker(stored)

    def owned(self) -> bool:
        token = getattr(self.local, "token", None)
        return token is not None and self._read_if_owned(_as_bytes(token)) is not None

    def _token(self) -> bytes:
        if (token := getattr(self.local, "token", None)) is None:
            raise LockError("the lock was not acquired")
        return _as_bytes(token)

    def _try_acquire(self, token: str | bytes, stored: bytes) -> bool:
        if not self._add(stored, *((b"PX", milliseconds(self.timeout)) if self.timeout else ())):
            return False
        self._acquired = {_as_bytes(token): stored}
        if self._releasing in self._acquired:
            self._releasing = None
        return True

    def _stored(self, token: bytes) -> bytes | None:
        return self._acquired.get(token) or self._read_if_owned(token)

    def _read_if_owned(self, token: bytes) -> bytes | None:
        stored: bytes | None = self._execute((b"GET", self.name))
        if stored is None or stored == self._acquired.get(token):
            return stored
        with contextlib.suppress(Unreadable):
            if _as_bytes(self._codec.decode(stored)) == token:
                return stored
        return None

    def _encodings(self, token: bytes) -> list[bytes]:
        """Returns the bytes that the key may have, for a release that cannot read it."""
        encodings = []
        for form in token, token.decode(errors="replace"):
            try:
                encodings.append(self._codec.encode(form))
            except Exception as error:
                raise_interruption(error)
        return encodings

    def _expiry(self, stored: bytes, time_ms: bytes = b"0", mode: bytes = b"set") -> Command:
        return b"EVAL", EXPIRE_IF_EQUAL, b"1", self.name, stored, time_ms, mode


def _as_bytes(token: object) -> bytes:
    return token if isinstance(token, bytes) else str(token).encode()
