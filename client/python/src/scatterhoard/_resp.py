"""RESP3, as far as a cache needs it.

The public interface of redis-py can neither deliver pushes in all its versions, nor continue an interrupted read.
"""

import re
from collections.abc import Sequence
from typing import Any, TypeAlias

from .errors import Error, Full, InDoubt, NotDone, PermissionDenied, Refused

Command: TypeAlias = tuple[bytes, ...]
# A value of RESP3, or an instance of `Error`.
Reply: TypeAlias = Any

TRANSIENT_CODES = ("CLUSTERDOWN", "TRYAGAIN", "NOREPLICAS", "BUSY", "LOADING")
BULK, INTEGER, ARRAY, PUSH, MAP, TEXT, NULL, ERROR = KINDS = b"$:*>%+_-"
# The most frequent commands. This is faster than a loop over their arguments.
PEEK = b"*2\r\n$9\r\nHOARD.GET\r\n$%d\r\n%b\r\n"
LOOKUP = b"*5\r\n$9\r\nHOARD.GET\r\n$%d\r\n%b\r\n$5\r\nLEASE\r\n$%d\r\n%b\r\n$5\r\nSTALE\r\n"
# The reply of `HOARD.GET` for a hit, before and after the value. They are faster than `_parse`.
HIT_START = re.compile(rb"\*4\r\n\$5\r\nvalue\r\n\$(\d{1,10})\r\n")
HIT_END = re.compile(rb"\r\n:(-?\d+)\r\n:(-?\d+)\r\n")


class Push(list[Reply]):
    """A message that answers no command."""


class Malformed(InDoubt):
    """The server uses another protocol."""


class NotLoggedIn(NotDone):
    """The server does not accept the credentials."""


class TooLarge(Refused):
    """An argument exceeds `--max-value`. The node executes no later command of this connection."""


class NotMerged(Refused):
    """An operation does not fit the pending ones of its column."""


class Outdated(Refused):
    """A batch was written after the selection of a row."""


class TimedOut(Refused):
    """A queue is not written yet."""


REFUSALS = {"FULL": Full, "OVERFLOW": NotMerged, "INVALID": NotMerged, "OUTDATED": Outdated, "TIMEOUT": TimedOut}


class _Incomplete(Exception):
    """Its argument is the minimum length of the data."""


def pack(commands: Sequence[Command]) -> bytes:
    parts = []
    for command in commands:
        match command:
            case (b"HOARD.GET", name, b"LEASE", lease_ms, b"STALE"):
                parts.append(LOOKUP % (len(name), name, len(lease_ms), lease_ms))
            case (b"HOARD.GET", name):
                parts.append(PEEK % (len(name), name))
            case _:
                parts.append(b"*%d\r\n" % len(command))
                for argument in command:
                    parts += b"$%d\r\n" % len(argument), argument, b"\r\n"
    return b"".join(parts)


class Parser:
    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._missing_bytes = 0

    def feed(self, data: bytes) -> list[Reply]:
        """Returns the replies and pushes that the data completes."""
        if self._pieces:
            self._pieces.append(data)
            self._missing_bytes -= len(data)
            if self._missing_bytes > 0:
                return []
            data, self._pieces = b"".join(self._pieces), []
        replies: list[Reply] = []
        start = 0
        try:
            while start < len(data):
                if (head := HIT_START.match(data, start)) and (tail := HIT_END.match(data, head.end() + int(head[1]))):
                    replies.append([b"value", data[head.end() : tail.start()], int(tail[1]), int(tail[2])])
                    start = tail.end()
                else:
                    start = _parse(data, start, 1, replies)
        except _Incomplete as incomplete:
            self._pieces, self._missing_bytes = [data[start:]], incomplete.args[0] - len(data)
        return replies


def _parse(data: bytes, start: int, count: int, values: list[Reply]) -> int:
    """Appends `count` values, and returns the position after them."""
    for _ in range(count):
        end = data.find(b"\r\n", start)
        if end < 0 and data[start : start + 1] in KINDS:
            raise _Incomplete(len(data) + 1)
        kind, line, start = data[start], data[start + 1 : end], end + 2
        if kind == BULK and line.isdigit():
            end = start + int(line)
            if end + 2 > len(data):
                raise _Incomplete(end + 2)
            values.append(data[start:end])
            start = end + 2
        elif kind == INTEGER and line.removeprefix(b"-").isdigit():
            values.append(int(line))
        elif kind in (ARRAY, PUSH, MAP) and line.isdigit():
            parts = Push() if kind == PUSH else []
            start = _parse(data, start, int(line) * (2 if kind == MAP else 1), parts)
            values.append(dict(zip(parts[::2], parts[1::2], strict=True)) if kind == MAP else parts)
        elif kind == TEXT:
            values.append(line)
        elif kind == NULL:
            values.append(None)
        elif kind == ERROR:
            values.append(_error(line.decode(errors="replace")))
        else:
            raise Malformed("a reply does not follow the Redis protocol")
    return start


def _error(text: str) -> Error:
    code, _, rest = text.partition(" ")
    if code == "INDOUBT":
        return InDoubt(text)
    if code in ("NOAUTH", "WRONGPASS"):
        return NotLoggedIn(rest)
    if code in TRANSIENT_CODES or rest.startswith("max number of clients"):
        return NotDone(text)
    if rest.startswith("Protocol error: invalid bulk length: an argument has at most"):
        return TooLarge(rest)
    return PermissionDenied(rest) if code == "NOPERM" else REFUSALS.get(code, Refused)(rest if code == "ERR" else text)
