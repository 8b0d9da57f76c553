"""The format of values and keys, which the Rust library shares."""

import enum
import http
import itertools
import os
import subprocess
from collections import namedtuple
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import msgspec
import pytest
from conftest import PATIENT
from servers import PATIENCE, ROOT

from scatterhoard import Cache
from scatterhoard._codec import Codec, Unreadable
from scatterhoard._connection.cluster import token_of
from scatterhoard._keys import encode_key, slot_of

LINES = (ROOT / "client/tests/shared_values.txt").read_text().splitlines()[1:]
SHARED = {name: bytes.fromhex(digits) for name, digits in map(str.split, LINES)}


class State(enum.Enum):
    DRAFT = "Draft"


@dataclass
class Offer:
    title: str
    stock: int
    price: float
    tags: list[str]
    state: State
    note: str | None


OFFER = Offer("Zoë", 2**64 - 1, -1.5, ["a", "b"], State.DRAFT, None)


def test_values_and_keys_equal_those_of_the_rust_library():
    for name, codec, value in [
        ("offer", Codec("msgpack", Offer), OFFER),
        ("offer-json", Codec("json", Offer), OFFER),
        ("bytes", Codec("msgpack"), b"\x00\xff"),
        ("pickle", Codec("pickle"), "a"),
    ]:
        assert (codec.encode(value), codec.decode(SHARED[name])) == (SHARED[name], value)
    codec, long = Codec("msgpack"), "la " * 1000
    assert [codec.decode(it) for it in (SHARED["long-zstd"], SHARED["long-lz4"], codec.encode(long))] == [long] * 3
    assert codec.encode(long)[:5] == SHARED["long-zstd"][:5]
    assert encode_key((-1, True, "a:b\\", ("ü", 7))) == SHARED["key"]


def test_a_rust_program_and_python_read_each_others_values(node):
    def run_rust():
        program = os.environ.get("HOARD_EXAMPLE_BIN", ROOT / "target/debug/examples/cached")
        return subprocess.check_output([program, f"127.0.0.1:{node.cluster_port}"], text=True, timeout=PATIENCE)

    with Cache(node.url(), "user", **PATIENT) as users:
        users.delete(17)
        assert "loading" in run_rust()
        assert users.get(17) == "Ada"
        # With a stamp, and with a patch.
        for value, soft_ttl in itertools.product(["Grace", "la " * 1000, http.HTTPMethod.GET], [None, 500]):
            users.set(17, value, soft_ttl=soft_ttl)
            assert run_rust() == f'Some("{value}")\n'
        users.set(17, None)
        assert run_rust() == "None\n"


def test_slots_equal_those_of_the_server(node, client):
    for name in b"user:17", b"a{b}c", b"a{}b{c}", b"a}{b", b"{{a}}", b"":
        assert slot_of(name) == client.execute_command("HOARD.INSPECT", name)[b"slot"]


def test_a_token_is_opaque():
    replies = [[b"load", 2**64 - 1, 9], [b"stale", b"v", b"18446744073709551615", 9], [b"stale", b"v", None, 9]]
    assert list(map(token_of, replies)) == [b"18446744073709551615", b"18446744073709551615", None]


@pytest.mark.parametrize("name", ["offer", "long-zstd", "long-lz4"])
def test_a_truncated_or_foreign_value_is_unreadable(name):
    stored = SHARED[name]
    foreign = [bytes([header]) + stored[1:] for header in range(256) if header != stored[0]]
    wrong_lengths = [stored[:1] + length.to_bytes(4, "little") + stored[5:] for length in (0, 9, 3004, 2**32 - 1)]
    for broken in [stored[:end] for end in range(len(stored))] + foreign + wrong_lengths:
        with pytest.raises(Unreadable):
            Codec("msgpack").decode(broken)


def test_pickle_is_read_only_on_request():
    with pytest.raises(Unreadable):
        Codec("msgpack").decode(SHARED["pickle"])


@pytest.mark.parametrize(
    "value", [OFFER, [Decimal(1)], {"id": UUID(int=1)}, {1}, datetime(2020, 1, 1), object(), 2**64, State.DRAFT]
)
def test_a_value_that_would_lose_its_type_is_an_error(value):
    with pytest.raises(TypeError, match="cannot cache"):
        Codec("msgpack").encode(value)


def test_plain_data_needs_no_type():
    codec, time = Codec("msgpack"), datetime(2020, 1, 1, tzinfo=UTC)
    assert codec.decode(codec.encode({1: (time, b"", None), (1, 2): 0.5})) == {1: (time, b"", None), (1, 2): 0.5}
    assert str(codec.decode(codec.encode([float("nan")]))) == "[nan]"
    with pytest.raises(TypeError, match="Row"):
        codec.encode(namedtuple("Row", "id")(1))


@dataclass
class Order:
    details: dict[str, Any]


class OrderStruct(msgspec.Struct):
    details: dict[str, Any]


class OrderTuple(NamedTuple):
    details: dict[str, Any]


@pytest.mark.parametrize("kind", [Order, OrderStruct, OrderTuple])
def test_a_field_that_would_lose_its_type_is_an_error(kind):
    codec = Codec("msgpack", kind)
    assert codec.decode(codec.encode(kind({"sizes": (1, 2)}))) == kind({"sizes": (1, 2)})
    with pytest.raises(TypeError, match="Decimal: it would be read as str"):
        codec.encode(kind({"price": Decimal(1)}))


@pytest.mark.parametrize(
    ("kind", "value", "advice"),
    [
        (Any, OFFER, "name its type"),
        (Order, {"details": {}}, "declared type, Order, agree"),
        (Order | None, {"other": 1}, r"declared type, .*Order \| None, agree"),
        (Any, 2**70, "store the number as text"),
        (Any, [object()], "convert it to plain data"),
    ],
)
def test_the_advice_for_a_rejected_value_fits_its_cause(kind, value, advice):
    with pytest.raises(TypeError, match=advice):
        Codec("msgpack", kind).encode(value)
