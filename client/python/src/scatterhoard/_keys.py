"""Names of keys in the cluster. They equal those of the Rust library."""

from binascii import crc_hqx
from typing import TypeAlias
from uuid import UUID

Key: TypeAlias = "int | str | bytes | UUID | tuple[Key, ...]"

SLOTS_COUNT = 16384


def encode_key(key: Key) -> bytes:
    """Returns the name of a key, without the prefix of its cache."""
    if type(key) is int:
        return b"%d" % key
    if isinstance(key, str):
        return key.encode("utf-8", "surrogatepass")
    if isinstance(key, bytes):
        return key
    if isinstance(key, bool):
        return b"true" if key else b"false"
    if isinstance(key, int):
        return b"%d" % key
    if isinstance(key, tuple):
        return b":".join([escape(encode_key(part)) for part in key])
    if isinstance(key, UUID):
        return str(key).encode()
    raise TypeError(f"a key must be an int, str, bytes, UUID or a tuple of them, not {type(key).__qualname__}")


def escape(part: bytes) -> bytes:
    return part.replace(b"\\", b"\\\\").replace(b":", b"\\:")


def slot_of(name: bytes) -> int:
    """Redis Cluster specification, "Key distribution model" and "Hash tags"."""
    start = name.find(b"{") + 1
    if start and (end := name.find(b"}", start)) > start:
        name = name[start:end]
    return crc_hqx(name, 0) % SLOTS_COUNT
