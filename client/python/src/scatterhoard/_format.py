"""The bytes around an encoded value: `docs/use/extensions.md`, "Writing a library".

A value may have a *patch* (see `_exact`) and a *stamp* (see `_late`). They follow its zstd frame as skippable frames
(RFC 8878), which other libraries and earlier releases ignore.
"""

import hashlib
import os
import sys
from collections.abc import Iterable

import lz4.block

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

ZSTD, LZ4 = 0x10, 0x20
COMPRESSED_BYTES_MIN = 2048
# Before compression. It is also the default limit of the nodes.
VALUE_BYTES_MAX = 64 << 20

PATCH_MAGIC = b"\x50\x2a\x4d\x18"
# The magic number and the length. 12 random bytes follow, and a digest of the tags.
STAMP_START = b"\x51\x2a\x4d\x18\x18\x00\x00\x00"
STAMP_BYTES, DIGEST_BYTES = 32, 12
MARKER_START = bytes(4) + STAMP_START


def wrap(header: int, body: bytes, patch: bytes) -> bytes:
    if patch:
        return _framed(header, body) + PATCH_MAGIC + len(patch).to_bytes(4, "little") + patch
    if len(body) >= COMPRESSED_BYTES_MIN and len(framed := _framed(header, body)) <= len(body):
        return framed
    return bytes([header]) + body


def unwrap(header: int, stored: bytes) -> tuple[bytes, bytes]:
    """Returns the body and the patch of a value whose header names a compression."""
    length, rest = int.from_bytes(stored[1:5], "little"), b""
    if stored[0] not in (header | ZSTD, header | LZ4) or not 0 < length <= VALUE_BYTES_MAX:
        raise ValueError("unknown format")
    if stored[0] & LZ4:
        body = lz4.block.decompress(stored[5:], uncompressed_size=length)
    elif length < COMPRESSED_BYTES_MIN and stored[5:17] == _raw_frame_start(length):
        # Creating a decompressor takes longer than a near hit.
        body, rest = stored[17 : 17 + length], stored[17 + length :]
    else:
        decompressor = zstd.ZstdDecompressor()
        body, rest = decompressor.decompress(stored[5:], max_length=length + 1), decompressor.unused_data
    if len(body) != length:
        raise ValueError("wrong length")
    return body, rest[8 : 8 + int.from_bytes(rest[4:8], "little")] if rest.startswith(PATCH_MAGIC) else b""


def stamped(stored: bytes, tags: Iterable[bytes]) -> bytes:
    """Returns the same value, in bytes that no other write has. Django's counters and empty values cannot have that."""
    if stored[0] < 0x80 or len(stored) == 1:
        return stored
    return (stored if stored[0] & ZSTD else _framed(stored[0], stored[1:])) + _stamp(tags)


def has_stamp(stored: bytes, tags: Iterable[bytes]) -> bool:
    """Returns true if the bytes are those of one write, with exactly these tags."""
    return stored[-STAMP_BYTES:].startswith(STAMP_START) and bool(stored[0] & ZSTD) and stored.endswith(_digest(tags))


def marker(header: int, tags: Iterable[bytes]) -> bytes:
    """Returns a stamp without a value."""
    return bytes([header | ZSTD]) + bytes(4) + _stamp(tags)


def is_marker(stored: bytes) -> bool:
    return stored[1:13] == MARKER_START and bool(stored[0] & ZSTD)


def _stamp(tags: Iterable[bytes]) -> bytes:
    return STAMP_START + os.urandom(12) + _digest(tags)


def _digest(tags: Iterable[bytes]) -> bytes:
    return hashlib.sha256(b"".join(b"%d:%b" % (len(it), it) for it in sorted(set(tags)))).digest()[:DIGEST_BYTES]


def _framed(header: int, body: bytes) -> bytes:
    frame = _raw_frame_start(len(body)) + body if len(body) < COMPRESSED_BYTES_MIN else zstd.compress(body, level=1)
    return bytes([header | ZSTD]) + len(body).to_bytes(4, "little") + frame


def _raw_frame_start(length: int) -> bytes:
    """The magic number, the header of a single segment, and that of its only block, which is not compressed."""
    return b"\x28\xb5\x2f\xfd\xa0" + length.to_bytes(4, "little") + (length << 3 | 1).to_bytes(3, "little")
