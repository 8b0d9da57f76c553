"""The bytes around an encoded value: `docs/use/extensions.md`, "Writing a library".

A value may have a *patch* (see `_values.exact`), an *order* (see `_functions`) and a *stamp* (see `_loading.late`).
They follow its zstd frame as skippable frames (RFC 8878), which other libraries and earlier releases ignore.
"""

import functools
import hashlib
import os
import sys
from collections.abc import Callable, Iterable
from typing import Literal, TypeAlias

import lz4.block

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

Compression: TypeAlias = Literal["zstd", "none"]

ZSTD, LZ4 = 0x10, 0x20
COMPRESSED_BYTES_MIN = 2048
# RFC 8878, "Blocks".
BLOCK_BYTES_MAX = 128 << 10
# Before compression. It is also the default limit of the nodes.
VALUE_BYTES_MAX = 64 << 20

# The magic number, and the descriptor of a single segment whose length has four bytes.
RAW_FRAME_START = b"\x28\xb5\x2f\xfd\xa0"
PATCH_MAGIC = b"\x50\x2a\x4d\x18"
# The magic number and the length. 12 random bytes follow, and a digest of the tags.
STAMP_START = b"\x51\x2a\x4d\x18\x18\x00\x00\x00"
STAMP_BYTES, DIGEST_BYTES = 32, 12
MARKER_START = bytes(4) + STAMP_START
# The magic number and the length. A digest follows.
ORDER_START = b"\x53\x2a\x4d\x18\x0c\x00\x00\x00"
ABSENCE_START = bytes(4) + ORDER_START


def wrap(header: int, body: bytes, patch: bytes, compression: Compression = "zstd", order: bytes = b"") -> bytes:
    """`order` is a whole frame, or empty."""
    compresses = compression == "zstd" and len(body) >= COMPRESSED_BYTES_MIN
    if patch or order:
        framed = _framed(header, body, _compressed_frame if compresses else _raw_frame)
        return framed + (patch and PATCH_MAGIC + len(patch).to_bytes(4, "little") + patch) + order
    if compresses and len(framed := _framed(header, body, _compressed_frame)) <= len(body):
        return framed
    return bytes([header]) + body


def unwrap(header: int, stored: bytes, order: bytes = b"") -> tuple[bytes, bytes]:
    """Returns the body and the patch of a value whose header names a compression, and which has this order."""
    length = int.from_bytes(stored[1:5], "little")
    if stored.startswith(raw_start(header, length)):
        # Creating a decompressor takes longer than a near hit.
        body, rest = stored[17 : 17 + length], stored[17 + length :]
    else:
        body, rest = _decompress(header, stored, length)
    if len(body) != length:
        raise ValueError("wrong length")
    if rest == order:
        return body, b""
    end = 8 + int.from_bytes(rest[4:8], "little") if rest.startswith(PATCH_MAGIC) else 0
    if not rest.startswith(order, end) if order else rest.startswith(ORDER_START, end):
        raise ValueError("it is the result for another order of a dict")
    return body, rest[8:end]


@functools.lru_cache(maxsize=4096)
def raw_start(header: int, length: int) -> bytes | tuple[()]:
    """For `startswith`: the 17 bytes before a body of this length in a `_raw_frame` with one block, if it fits."""
    if not 0 <= length <= BLOCK_BYTES_MAX:
        return ()
    size = length.to_bytes(4, "little")
    return bytes([header | ZSTD]) + size + RAW_FRAME_START + size + (length << 3 | 1).to_bytes(3, "little")


def _decompress(header: int, stored: bytes, length: int) -> tuple[bytes, bytes]:
    """Returns the body and the frames after it."""
    if stored[0] not in (header | ZSTD, header | LZ4) or not 0 < length <= VALUE_BYTES_MAX:
        raise ValueError("unknown format")
    if stored[0] & LZ4:
        return lz4.block.decompress(stored[5:], uncompressed_size=length), b""
    decompressor = zstd.ZstdDecompressor()
    return decompressor.decompress(stored[5:], max_length=length + 1), decompressor.unused_data


def order_frame(order: object) -> bytes:
    return ORDER_START + hashlib.sha256(repr(order).encode()).digest()[:DIGEST_BYTES]


def absence(header: int, order: bytes) -> bytes:
    """Returns None with an order, for which a negative entry has no room."""
    return bytes([header | ZSTD]) + bytes(4) + order


def is_absence(stored: bytes) -> bool:
    return stored.startswith(ABSENCE_START, 1) and bool(stored[0] & ZSTD)


def stamped(stored: bytes, tags: Iterable[bytes]) -> bytes:
    """Returns the same value, in bytes that no other write has. Django's counters and empty values cannot have that."""
    if stored[0] < 0x80 or len(stored) == 1:
        return stored
    # A value that `wrap` has left plain stays so.
    return (stored if stored[0] & ZSTD else _framed(stored[0], stored[1:], _raw_frame)) + _stamp(tags)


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


def _framed(header: int, body: bytes, frame_of: Callable[[bytes], bytes]) -> bytes:
    return bytes([header | ZSTD]) + len(body).to_bytes(4, "little") + frame_of(body)


def _compressed_frame(body: bytes) -> bytes:
    return zstd.compress(body, level=1)


def _raw_frame(body: bytes) -> bytes:
    """Returns a zstd frame whose blocks are not compressed."""
    parts = [RAW_FRAME_START, len(body).to_bytes(4, "little")]
    # An empty body has a block too.
    for start in range(0, len(body) or 1, BLOCK_BYTES_MAX):
        block = body[start : start + BLOCK_BYTES_MAX]
        is_last = start + len(block) == len(body)
        parts += (len(block) << 3 | is_last).to_bytes(3, "little"), block
    return b"".join(parts)
