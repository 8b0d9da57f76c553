"""Encodes values so that readers get them back as they were, or rejects them."""

import contextlib
import dataclasses
import pickle
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from typing import Any, Literal, Protocol, Self, TypeAlias

import msgspec
import msgspec.inspect

from ._interruption import raise_interruption
from ._values import exact, models
from ._values.format import LZ4, VALUE_BYTES_MAX, ZSTD, Compression, absence, order_frame, raw_start, unwrap, wrap

CodecName: TypeAlias = Literal["msgpack", "json", "pickle"]

HEADERS = {"msgpack": 0x80, "json": 0x81, "pickle": 0x84}
# By the low bits of a header, including those of other libraries.
CODEC_NAMES = {0: "msgpack", 1: "json", 2: "bincode", 3: "raw", 4: "pickle"}
# The first number that the format leaves to applications.
CUSTOM_HEADER = 0x88
# A comparison by columns is slower for a few rows.
TABLE_BYTES_MIN = 512
# A program mostly has few orders of dicts, which are in its source.
ORDERS_COUNT_MAX = 1024
OTHER_CODEC = "or use codec='pickle' or your own codec"


class CustomCodec(Protocol):
    """Your own encoding of values. The cache does not compare the result of `decode` with the value."""

    def encode(self, value: Any, /) -> bytes: ...

    def decode(self, data: bytes, /) -> Any:
        """An exception makes the read a miss."""


class Unreadable(Exception):
    """Stored bytes are not a value of this codec and type. A cache treats them as a miss."""


class Codec:
    """Converts between values of one type and stored bytes."""

    def __init__(
        self,
        choice: CodecName | CustomCodec,
        value_type: Any = Any,
        subject: str = "a value",
        *,
        compression: Compression = "zstd",
    ) -> None:
        self.header = header_of(choice)
        self.order = b""
        """The frame that its entries have. See `OrderedCodec`."""
        self.subject = subject
        """For warnings."""
        self._type = value_type
        self._needs_type = needs_type(choice)
        self._choice = choice
        self._compression = compression
        self._compile()

    def __getstate__(self) -> dict[str, Any]:
        return {name: it for name, it in vars(self).items() if name not in ("_dump", "_load")}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self.order = b""
        # At the first use, because the type may be a class that is still being unpickled.
        self._dump: Callable[[Any], bytes] = lambda value: self._compile()._dump(value)
        self._load: Callable[[bytes], Any] = lambda body: self._compile()._load(body)

    def _compile(self) -> Self:
        choice = self._choice
        if not isinstance(choice, str):
            self._dump, self._load = choice.encode, choice.decode
        elif choice == "pickle":
            # Not the highest protocol, which a process with an older Python might not know.
            self._dump, self._load = partial(pickle.dumps, protocol=5), pickle.loads
        else:
            module: Any = msgspec.json if choice == "json" else msgspec.msgpack
            self._dump, self._load = module.Encoder(enc_hook=models.to_plain).encode, _decoder(module, self._type)
            _keep_picklable(self._type)
        return self

    def encode_optional(self, value: Any) -> bytes | None:
        return None if value is None else self.encode(value)

    def encode(self, value: Any) -> bytes:
        """Raises `Altered` for a value that readers would get changed, and another error for one that does not fit the
        codec or the type."""
        return self._encode(value, b"")

    def _encode(self, value: Any, order: bytes) -> bytes:
        body, patch = self._dump_checked(value) if self._needs_type else (self._dump(value), b"")
        if not isinstance(body, bytes):
            raise TypeError(f"a codec must return bytes, not {type(body).__qualname__}")
        if len(body) > VALUE_BYTES_MAX:
            raise ValueError(f"a value of {len(body)} bytes exceeds the maximum of {VALUE_BYTES_MAX}; cache its parts")
        stored = wrap(self.header, body, patch, self._compression, order)
        if patch and len(stored) > VALUE_BYTES_MAX:
            raise exact.Altered(f"with its exact types it exceeds {VALUE_BYTES_MAX} bytes; cache its parts")
        return stored

    def decode(self, stored: bytes) -> Any:
        """Returns a new object. Raises `Unreadable`."""
        try:
            return self._load(stored[1:]) if stored[0] == self.header else self._decode_framed(stored, b"")
        # Unpickling and `__post_init__` can raise anything.
        except Exception as error:
            raise_interruption(error)
            raise Unreadable(str(error)) from error

    def _decode_framed(self, stored: bytes, order: bytes) -> Any:
        body, patch = unwrap(self.header, stored, order)
        decoded = self._load(body)
        return exact.apply(msgspec.msgpack.decode(patch), decoded, self._body(body)) if patch else decoded

    def _dump_checked(self, value: Any) -> tuple[bytes, bytes]:
        """Returns the body and the patch."""
        try:
            body = self._dump(value)
        except (TypeError, OverflowError, msgspec.MsgspecError) as error:
            raise_interruption(error)
            advice = "store the number as text" if isinstance(error, OverflowError) else "convert it to plain data"
            raise _rejection(value, error, advice) from error
        try:
            decoded = self._load(body)
        except (TypeError, OverflowError, msgspec.MsgspecError) as error:
            raise_interruption(error)
            raise _rejection(value, error, self._advice()) from error
        if _is_same_table(value, decoded, len(body)):
            return body, b""
        if decoded != value:
            _check_types(value, decoded, self._advice())
        return body, _patch(value, decoded, self._body(body))

    def _body(self, body: bytes) -> exact.Body:
        return exact.Body(body, msgspec.json.decode if self._choice == "json" else msgspec.msgpack.decode)

    def _advice(self) -> str:
        if self._type is Any:
            return "name its type with `type=` or a return annotation"
        declared = self._type.__qualname__ if isinstance(self._type, type) else self._type
        return f"make the value and its declared type, {declared}, agree"


class OrderedCodec(Codec):
    """For the results of calls whose dicts have this order. It reads no entry of another order."""

    def __init__(self, codec: Codec, order: object) -> None:
        self.header, self.subject, self.order = codec.header, codec.subject, order_frame(order)
        self._codec = codec

    def encode_optional(self, value: Any) -> bytes:
        return absence(self.header, self.order) if value is None else self.encode(value)

    def encode(self, value: Any) -> bytes:
        return self._codec._encode(value, self.order)

    def decode(self, stored: bytes) -> Any:
        try:
            if stored.endswith(self.order):
                # A shortcut for near hits, which have the 17 bytes of `raw_start`, the body, and the 20 of the order.
                if stored.startswith(raw_start(self.header, len(stored) - 37)):
                    return self._codec._load(stored[17:-20])
                if stored == absence(self.header, self.order):
                    return None
            return self._codec._decode_framed(stored, self.order)
        except Exception as error:
            raise_interruption(error)
            raise Unreadable(str(error)) from error


@lru_cache(ORDERS_COUNT_MAX)
def ordered(codec: Codec, *order: object) -> Codec:
    return OrderedCodec(codec, order)


def header_of(choice: CodecName | CustomCodec) -> int:
    if isinstance(choice, str) and choice in HEADERS:
        return HEADERS[choice]
    if all(callable(getattr(choice, name, None)) for name in ("encode", "decode")):
        return CUSTOM_HEADER
    raise ValueError(f"codec must be one of {', '.join(HEADERS)}, or have `encode` and `decode`, not {choice!r}")


def needs_type(choice: CodecName | CustomCodec) -> bool:
    return choice in ("msgpack", "json")


def _decoder(module: Any, value_type: Any) -> Callable[[bytes], Any]:
    # For `object`, msgspec would call the hook at each read.
    value_type = Any if value_type is object else value_type
    try:
        decode: Callable[[bytes], Any] = module.Decoder(value_type, dec_hook=models.from_plain).decode
    except TypeError:
        if not models.has_model(value_type):
            raise
        validate = models.validator(value_type)
        return lambda body: validate(module.decode(body))
    return decode


def _keep_picklable(value_type: Any) -> None:
    """cloudpickle sends the classes that it cannot import with their attributes, and fails at one that msgspec adds. A
    complete decoder does not need it."""
    try:
        parts: list[Any] = [msgspec.inspect.type_info(value_type)]
    except Exception as error:
        # A union of models, which pydantic decodes, may have parts that msgspec rejects.
        raise_interruption(error)
        return
    seen = set()
    for it in parts:
        if isinstance(it, tuple):
            parts += it
        elif isinstance(it, msgspec.inspect.Type | msgspec.inspect.Field) and id(it) not in seen:
            seen.add(id(it))
            parts += msgspec.structs.astuple(it)
        elif isinstance(it, type):
            # Most classes lack it, and another thread may be first.
            with contextlib.suppress(AttributeError, TypeError):
                delattr(it, "__msgspec_cache__")


def _is_same_table(value: Any, decoded: Any, size_bytes: int) -> bool:
    """A shortcut for large values. After false, the comparison of each part decides, and reports errors."""
    try:
        return size_bytes >= TABLE_BYTES_MIN and exact.need_no_patch([value], [decoded])
    except Exception as error:
        raise_interruption(error)
        return False


def _patch(value: Any, decoded: Any, body: exact.Body) -> bytes:
    try:
        if not (difference := exact.difference(value, decoded, exact.Mode.PARTIAL)):
            return b""
        patch = msgspec.msgpack.encode(difference)
        restored = exact.apply(msgspec.msgpack.decode(patch), decoded, body)
        if not _is_same_table(value, restored, len(patch)) and exact.difference(value, restored):
            raise exact.Altered("decoding would change it; convert it to plain data")
    # Comparisons and properties can raise anything.
    except Exception as error:
        raise_interruption(error)
        raise exact.Altered(f"cannot cache this {type(value).__qualname__}: {error}, {OTHER_CODEC}") from error
    return patch


def codec_of(stored: bytes) -> str:
    """Returns the name of the codec in the header, for messages."""
    if not stored or not 0x80 <= stored[0] < 0x80 | ZSTD | LZ4:
        return "unknown"
    number = stored[0] & 0x0F
    return CODEC_NAMES.get(number, f"number {number}")


def _rejection(value: Any, cause: object, advice: str) -> TypeError:
    return TypeError(f"cannot cache this {type(value).__qualname__}: {cause}; {advice}, {OTHER_CODEC}")


def _check_types(value: Any, decoded: Any, advice: str) -> None:
    """Rejects a value with a part that has lost its type, such as a dataclass that became a dict. A patch restores
    tuples."""
    if exact.are_rows(value, decoded):
        return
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
