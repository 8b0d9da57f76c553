"""The patterns of `SCAN`."""

import functools
import re

PART = re.compile(rb"\*+|\[(?:\\.|[^]])*\]?|\\.|.", re.DOTALL)
CLASS_PART = re.compile(rb"\\(.)|(.)-(.)|(.)", re.DOTALL)
LITERAL = re.compile(rb"(?:\\.|[^*?[\\])*", re.DOTALL)
PREFIX = re.compile(LITERAL.pattern + rb"\*+", re.DOTALL)


def escape(text: str) -> str:
    return re.sub(r"[*?[\\]", r"\\\g<0>", text)


def as_prefix(pattern: bytes) -> bytes | None:
    """Returns the prefix if the pattern matches exactly the keys that start with it."""
    return literal_start(pattern) if PREFIX.fullmatch(pattern) else None


def literal_start(pattern: bytes) -> bytes:
    """Returns the bytes with which each matching key starts."""
    return re.sub(rb"(?s)\\(.)", rb"\1", next(LITERAL.finditer(pattern))[0])


def matches(pattern: bytes, name: bytes) -> bool:
    return _compile(pattern).fullmatch(name) is not None


@functools.lru_cache
def _compile(pattern: bytes) -> re.Pattern[bytes]:
    return re.compile(b"".join(map(_translate, PART.findall(pattern))), re.DOTALL)


def _translate(part: bytes) -> bytes:
    if not part.startswith(b"["):
        return {b"*": b".*", b"?": b"."}.get(part[:1], re.escape(part[-1:]))
    members: set[int] = set()
    for ends in map(b"".join, CLASS_PART.findall(part[1:].removeprefix(b"^").removesuffix(b"]"))):
        members.update(range(min(ends), max(ends) + 1))
    accepted = bytes(it for it in range(256) if (it in members) != part.startswith(b"[^"))
    return b"[%b]" % re.escape(accepted) if accepted else b"(?!)"
