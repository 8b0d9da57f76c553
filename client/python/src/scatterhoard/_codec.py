"""The stored format of values: `docs/use/extensions.md`, "Writing a library"."""

import dataclasses
import pickle
import sys
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Literal, TypeAlias

import lz4.block
import msgspec

from ._interruption import raise_interruption

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

CodecName: TypeAlias = Literal["msgpack", "json", "pickle"]

HEADERS = {"msgpack": 0x80, "json": 0x81, "pickle": 0x84}
# By the low bits of a header, including those of other libraries.
CODEC_NAMES = {0: "msgpack", 1: "json", 2: "bincode", 3: "raw", 4: "pickle"}
ZSTD, LZ4 = 0x10, 0x20
COMPRESSED_BYTES_MIN = 2048
# Before compression. It is also the default limit of the nodes.
VALUE_BYTES_MAX = 64 << 20


class Unreadable(Exception):
    """Stored bytes are not a value of this codec and type. A cache treats them as a miss."""


class Codec:
    """Converts between values of one type and stored bytes."""

    def __init__(self, name: CodecName, value_type: Any = Any) -> None:
        if name not in HEADERS:
            raise ValueError(f"codec must be one of {', '.join(HEADERS)}, not {name!r}")
        self._header = HEADERS[name]
        self._type = value_type
        self._keeps_types = name == "pickle"
        self._dump: Callable[[Any], bytes]
        self._load: Callable[[bytes], Any]
        if name == "pickle":
            # Not the highest protocol, which a process with an older Python might not know.
            self._dump, self._load = partial(pickle.dumps, protocol=5), pickle.loads
        elif name == "json":
            self._dump, self._load = msgspec.json.Encoder().encode, msgspec.json.Decoder(value_type).decode
        else:
            self._dump, self._load = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(value_type).decode

    def encode_optional(self, value: Any) -> bytes | None:
        return None if value is None else self.encode(value)

    def encode(self, value: Any) -> bytes:
        """Raises an error for a value that readers would not get back."""
        body = self._dump(value) if self._keeps_types else self._dump_checked(value)
        if len(body) > VALUE_BYTES_MAX:
            raise ValueError(f"a value of {len(body)} bytes exceeds the maximum of {VALUE_BYTES_MAX}")
        if len(body) >= COMPRESSED_BYTES_MIN:
            compressed = len(body).to_bytes(4, "little") + zstd.compress(body, level=1)
            if len(compressed) < len(body):
                return bytes([self._header | ZSTD]) + compressed
        return bytes([self._header]) + body

    def decode(self, stored: bytes) -> Any:
        """Returns a new object. Raises `Unreadable`."""
        try:
            return self._load(stored[1:] if stored[0] == self._header else self._decompress(stored))
        # Unpickling and `__post_init__` can raise anything.
        except Exception as error:
            raise_interruption(error)
            raise Unreadable(str(error)) from error

    def _dump_checked(self, value: Any) -> bytes:
        try:
            body = self._dump(value)
        except (TypeError, OverflowError, msgspec.MsgspecError) as error:
            advice = "store the number as text" if isinstance(error, OverflowError) else "convert it to plain data"
            raise _rejection(value, error, advice) from error
        try:
            decoded = self._load(body)
        except (TypeError, OverflowError, msgspec.MsgspecError) as error:
            raise _rejection(value, error, self._advice()) from error
        if decoded != value:
            _check_types(value, decoded, self._advice())
        return body

    def _advice(self) -> str:
        if self._type is Any:
            return "name its type with `type=` or a return annotation"
        declared = self._type.__qualname__ if isinstance(self._type, type) else self._type
        return f"make the value and its declared type, {declared}, agree"

    def _decompress(self, stored: bytes) -> bytes:
        length = int.from_bytes(stored[1:5], "little")
        if stored[0] not in (self._header | ZSTD, self._header | LZ4) or not 0 < length <= VALUE_BYTES_MAX:
            raise ValueError("unknown format")
        if stored[0] & ZSTD:
            body = zstd.ZstdDecompressor().decompress(stored[5:], max_length=length + 1)
        else:
            body = lz4.block.decompress(stored[5:], uncompressed_size=length)
        if len(body) != length:
            raise ValueError("wrong length")
        return body


def codec_of(stored: bytes) -> str:
    """Returns the name of the codec in the header, for messages."""
    if not stored or not 0x80 <= stored[0] < 0x80 | ZSTD | LZ4:
        return "unknown"
    number = stored[0] & 0x0F
    return CODEC_NAMES.get(number, f"number {number}")


def _rejection(value: Any, cause: object, advice: str) -> TypeError:
    return TypeError(f"cannot cache this {type(value).__qualname__}: {cause}; {advice}, or use codec='pickle'")


def _check_types(value: Any, decoded: Any, advice: str) -> None:
    """Rejects a value with a part that has lost its type, such as a dataclass that became a dict. Tuples may become
    lists, as in JSON."""
    if type(value) in (list, tuple) and isinstance(decoded, list | tuple):
        for part, decoded_part in zip(value, decoded, strict=False):
            _check_types(part, decoded_part, advice)
    elif isinstance(value, dict) and isinstance(decoded, dict):
        _check_types(list(value.items()), list(decoded.items()), advice)
    elif type(value) is not type(decoded) and value != decoded:
        raise _rejection(value, f"it would be read as {type(decoded).__qualname__}", advice)
    elif type(value) is type(decoded):
        for name in _field_names(value):
            _check_types(getattr(value, name, None), getattr(decoded, name, None), advice)


def _field_names(value: Any) -> Iterable[str]:
    """Those of a dataclass, a `Struct` or a named tuple."""
    if dataclasses.is_dataclass(value):
        return [field.name for field in dataclasses.fields(value)]
    return value.__struct_fields__ if isinstance(value, msgspec.Struct) else getattr(value, "_fields", ())
