"""The parts of both runtimes that depend on redis-py: its connections and its errors."""

import ssl
from collections.abc import Sequence
from types import ModuleType
from typing import Any

from redis import exceptions

from ._runtime import Command
from ._settings import Address
from .errors import Error, InDoubt, NotDone, PermissionDenied, Refused, WrongServer

FAILURES = (exceptions.RedisError, OSError)

# redis-py removes the codes for which it has a class, and its versions differ in these.
TRANSIENT_CLASSES = (exceptions.ClusterDownError, exceptions.TryAgainError)
TRANSIENT_CODES = ("CLUSTERDOWN", "TRYAGAIN", "NOREPLICAS", "BUSY")
# The errors of OpenSSL for an answer in plain text.
NO_TLS_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")


def new_connection(module: ModuleType, address: Address, timeout: float | None) -> Any:
    """`module` is `redis.connection` or `redis.asyncio.connection`."""
    if "path" in address.arguments:
        kind = module.UnixDomainSocketConnection
    else:
        kind = module.SSLConnection if address.is_tls else module.Connection
    return kind(**address.arguments, protocol=3, socket_timeout=timeout, socket_connect_timeout=timeout)


def pack(commands: Sequence[Command]) -> bytes:
    """Several times as fast as the function of redis-py, because all arguments are bytes."""
    parts = []
    for command in commands:
        parts.append(b"*%d\r\n" % len(command))
        parts += [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in command]
    return b"".join(parts)


def reply_error(error: exceptions.ResponseError) -> Error:
    text = str(error)
    code = text.partition(" ")[0]
    if code == "INDOUBT":
        return InDoubt(text)
    if isinstance(error, TRANSIENT_CLASSES) or code in TRANSIENT_CODES:
        return NotDone(text)
    return PermissionDenied(text) if isinstance(error, exceptions.NoPermissionError) else Refused(text)


def connect_error(address: Address, error: Exception) -> Error:
    cause = error.__cause__ or error.__context__
    if isinstance(error, exceptions.AuthenticationError):
        return WrongServer(f"{address.label} does not accept the user and password of the URL: {error}")
    if isinstance(cause, ssl.SSLCertVerificationError):
        return WrongServer(f"the certificate of {address.label} is not accepted: {cause}")
    if isinstance(cause, ssl.SSLError) and cause.reason in NO_TLS_REASONS:
        return WrongServer(f"{address.label} does not use TLS: {cause}")
    if isinstance(error, exceptions.ResponseError):
        return WrongServer(f"{address.label} rejects the connection: {error}")
    if isinstance(error, exceptions.InvalidResponse):
        return WrongServer(f"{address.label} does not speak the Redis protocol; use the any-key port of a node")
    return NotDone(f"cannot connect to {address.label}: {str(error) or 'timeout'}")
