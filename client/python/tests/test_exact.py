"""A cached function returns what the plain one returns: examples, and generated values and signatures."""

import contextlib
import enum
import functools
import importlib
import inspect
import itertools
import json
import os
import subprocess
import sys
import threading
import types
from collections import Counter, OrderedDict, defaultdict
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, NamedTuple
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from dateutil import tz
from freezegun import freeze_time
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from servers import ROOT

from scatterhoard import Cache
from scatterhoard._codec import TABLE_BYTES_MIN, Codec, Unreadable
from scatterhoard._values import exact
from scatterhoard._values.format import marker, stamped, wrap

# The second 2:30 of that night.
MOMENT = datetime(2031, 10, 26, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1)
# With this variable, each run has other examples.
EXAMPLES = int(os.environ.get("HOARD_TEST_EXAMPLES", "0"))
generated = settings(
    max_examples=EXAMPLES or 150,
    derandomize=not EXAMPLES,
    deadline=None,
    database=None,
    print_blob=True,
    suppress_health_check=list(HealthCheck),
)


class Level(enum.IntEnum):
    HIGH = 2


class Access(enum.IntFlag):
    READ, WRITE = 1, 2


class Id(UUID):
    pass


class Names(list):
    pass


@dataclass(frozen=True, slots=True)
class Offer:
    cents: int
    more: Any = None

    def __post_init__(self):
        object.__setattr__(self, "cents", self.cents * 6 // 5)


@dataclass
class Guarded:
    def __post_init__(self):
        self.lock = threading.Lock()


@dataclass
class Trail:
    steps: list[str] = field(compare=False)

    def __post_init__(self):
        self.steps.append("made")


@dataclass
class Query:
    text: InitVar[str]


class Event(msgspec.Struct, frozen=True):
    at: datetime


class Span(NamedTuple):
    start: datetime
    hours: float


class Book(pydantic.BaseModel, strict=True, frozen=True, extra="allow"):
    title: str = pydantic.Field("", validation_alias="in", serialization_alias="out")
    at: datetime | None = None
    cover: bytes = b""
    id: UUID = pydantic.Field(default_factory=uuid4)
    _note: UUID = pydantic.PrivateAttr(default_factory=uuid4)

    @pydantic.field_validator("title")
    def mark(cls, title):
        return title + "!"

    @pydantic.computed_field
    def state(self) -> str:
        return f"{sorted(self.model_fields_set)} {self._note}"


class Novel(Book):
    pass


class Login(pydantic.BaseModel):
    site: pydantic.HttpUrl
    password: pydantic.SecretStr | None = None


@dataclass
class Shelf:
    books: dict[int, Book]


RESTORED = [
    (datetime, MOMENT),
    (datetime, MOMENT.astimezone(timezone(timedelta(hours=-3), "BRT"))),
    (time, time(7, tzinfo=timezone(timedelta(hours=9), "JST"))),
    (dict[datetime, list[Event]], {MOMENT: [Event(MOMENT)] * 300}),
    (frozenset[datetime], frozenset([MOMENT])),
    (Span, Span(MOMENT, 1)),
    (list[Offer], [Offer(1000, Level.HIGH)]),
    (Trail, Trail([])),
    (Any, [Counter("aab"), OrderedDict(b=1, a=2), defaultdict(list, a=[1]), Access(3)]),
    (dict[str, Offer], defaultdict(None, a=Offer(5))),
    (UUID, Id(int=1)),
]
MODELS = [
    (Counter[int], Counter([1, 1])),
    (OrderedDict[str, Decimal], OrderedDict(a=Decimal("1.0"))),
    (defaultdict[str, set[int]], defaultdict(set, a={1})),
    (list[Book] | None, [Book(**{"in": "Atlas", "other": 1}, at=MOMENT), Book(at=MOMENT.astimezone(UTC))]),
    (Book, Book(cover=b"\xff")),
    (Shelf, Shelf({1: Book()})),
    (Login | pydantic.RootModel[list[int]], Login(site="http://a.example")),
]


def call_twice(kind, value, codec="msgpack"):
    """Returns both results, and true if the second was cached."""
    cache = Cache("memory://", uuid4().hex)
    function = cache.cached(name="f", type=kind, codec=codec)(lambda: value)
    return function(), function(), cache.stats().cluster_hits == 1


@pytest.mark.parametrize("codec", ["msgpack", "json"])
@pytest.mark.parametrize(("kind", "value"), RESTORED + MODELS)
def test_a_value_comes_back_as_it_was(kind, value, codec):
    assert repr(call_twice(kind, value, codec)) == repr((value, value, True))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        *[(Any, it) for it in (Names(), defaultdict(lambda: 1), enum.IntEnum("Local", "A").A, iter([]), "\ud800")],
        *[(type(it), it) for it in (Guarded(), Query("a"), Login(site="http://a.example", password="secret"))],
        (datetime, MOMENT.replace(tzinfo=tz.gettz("Europe/Berlin"))),
        (Book, Novel()),
        (Any, Book()),
        (Offer | Trail, Offer(1)),
        (int, "text"),
    ],
)
def test_any_other_value_is_not_cached_and_the_warning_names_a_way_out(kind, value, caplog):
    first, second, is_cached = call_twice(kind, value)
    (message,) = caplog.messages
    assert first is second is value and not is_cached
    assert "a result of f is not cached" in message and "your own codec" in message


def test_the_dates_of_frozen_time_are_cached():
    with freeze_time("2030-01-01"):
        now = datetime.now(MOMENT.tzinfo)
        for kind, value in (Any, now), (type(MOMENT), datetime.now()), (datetime, now), (type(now.date()), now.date()):
            _, second, is_cached = call_twice(kind, value)
            assert (str(second), is_cached) == (str(value), True)


def test_a_program_can_supply_a_codec():
    codec = types.SimpleNamespace(encode=lambda it: json.dumps(it).encode(), decode=lambda it: Names(json.loads(it)))
    _, second, is_cached = call_twice(Any, Names("a" * 3000), codec)
    assert (type(second), len(second), is_cached) == (Names, 3000, True)
    with pytest.raises(TypeError, match="must return bytes"):
        Cache("memory://", "a", codec=types.SimpleNamespace(encode=str, decode=str)).set(1, 1)


def test_a_reader_may_have_another_type_than_the_writer():
    assert repr(Codec("msgpack").decode(Codec("msgpack", Event).encode(Event(MOMENT)))) == repr({"at": MOMENT})
    assert repr(Codec("msgpack", Event).decode(Codec("msgpack").encode({"at": MOMENT}))) == repr(Event(MOMENT))


@pytest.mark.parametrize(
    "patch",
    [
        ["instance", "builtins", "len", ["str", "", None], "int"],
        ["list", None, 2**40, {}, "int"],
        ["fields", {}],
        ["bytes", 2**40, "int"],
        ["same", b""],
        7,
    ],
)
def test_a_patch_that_does_not_fit_is_a_miss(patch):
    with pytest.raises(Unreadable):
        Codec("msgpack").decode(wrap(0x80, b"\x01", msgspec.msgpack.encode(patch)))


@pytest.mark.parametrize("codec", ["msgpack", "json", "pickle"])
def test_a_stamp_keeps_the_value_and_a_marker_is_no_value(codec):
    for kind, value in RESTORED:
        typed = Codec(codec, kind)
        assert repr(typed.decode(stamped(typed.encode(value), [b"tag"]))) == repr(value)
    with pytest.raises(Unreadable):
        typed.decode(marker(typed.header, []))


zones = st.sampled_from([None, UTC, MOMENT.tzinfo, ZoneInfo("Asia/Tokyo"), timezone(timedelta(seconds=-1))])
leaves = st.one_of(
    *(st.none(), st.booleans(), st.integers(), st.floats(), st.text(), st.binary(), st.uuids(), st.timedeltas()),
    *(st.decimals(allow_nan=False), st.dates(), st.datetimes(timezones=zones), st.times(timezones=zones)),
    st.sampled_from([Level.HIGH, Access(3)]),
)
typed_leaves = leaves.flatmap(lambda it: st.tuples(st.sampled_from([type(it), Any]), st.just(it)))
mappings = st.sampled_from([dict, Counter, OrderedDict, lambda it: defaultdict(int, it)])


def containers(parts):
    """Pairs of an annotation and a value."""
    return st.one_of(
        parts.map(lambda it: (list[it[0]], [it[1]] * 2)),
        st.lists(parts, max_size=3).map(lambda its: (tuple[*[it[0] for it in its]], tuple(it[1] for it in its))),
        typed_leaves.map(lambda it: (set[it[0]], {it[1]})),
        st.builds(lambda kind, key, it: (dict[key[0], it[0]], kind({key[1]: it[1]})), mappings, typed_leaves, parts),
        st.tuples(st.just(Offer), st.builds(Offer, st.integers(), leaves)),
        st.tuples(st.just(Book), st.builds(lambda at, it: Book(at=at, it=it), st.datetimes(timezones=zones), leaves)),
    )


@generated
@given(st.recursive(typed_leaves, containers, max_leaves=6), st.sampled_from(["msgpack", "json"]))
def test_generated_values_come_back_as_they_were(typed, codec):
    table = tuple[list[typed[0]], str], ([typed[1]] * 3, "a" * TABLE_BYTES_MIN)
    for kind, value in typed, table:
        assert list(map(repr, call_twice(kind, value, codec)[:2])) == [repr(value)] * 2


@dataclass
class Row:
    cell: Any = field(compare=False)


ROWS = [lambda it: {"id": 1, "cell": it}, lambda it: [1, it], lambda it: Span(1, it), Row, Event]
# Many are equal, but all can be told apart.
CELLS = [
    *(None, 0, False, 0.0, -0.0, 2, Level.HIGH, Decimal(2), Decimal("2.0"), b"a", bytearray(b"a"), [], [[]], Names()),
    *(
        {0},
        {False},
        frozenset({0}),
        {0: 1, 1: 1},
        {1: 1, 0: 1},
        {False: 1, 1: 1},
        Counter([0, 1]),
        UUID(int=1),
        Id(int=1),
    ),
    *(datetime(2031, 1, 1, tzinfo=it) for it in (UTC, ZoneInfo("UTC"), timezone(timedelta(0), "GMT"))),
    *(time(1), time(1, fold=1)),
]


@pytest.mark.parametrize("row", ROWS)
def test_the_comparison_by_columns_finds_a_difference_in_one_cell(row):
    for one, other in itertools.permutations(CELLS, 2):
        for rest in one, other, "text":
            assert not exact.need_no_patch(*([[row(rest), row(rest), row(it)]] for it in (one, other)))


@pytest.mark.parametrize("row", [ROWS[0], ROWS[1], Row])
def test_plain_rows_are_not_compared_one_by_one(row, monkeypatch):
    monkeypatch.delattr(exact, "difference")
    rows = [row(it) for it in (None, 1000, 1.5, "text", ["a"], MOMENT.astimezone(UTC))] * 50
    assert call_twice(list[type(rows[0])], rows) == (rows, rows, True)


@st.composite
def signatures(draw):
    parameter = inspect.Parameter
    named = parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY
    kinds, required = sorted(draw(st.lists(st.sampled_from(named), max_size=3))), draw(st.integers(0, 3))
    parameters = [
        parameter("abc"[at], it, default=at if at >= required else parameter.empty) for at, it in enumerate(kinds)
    ]
    variadic = parameter("rest", parameter.VAR_POSITIONAL), parameter("more", parameter.VAR_KEYWORD)
    parameters += [it for it in variadic if draw(st.booleans())]
    return str(inspect.Signature(sorted(parameters, key=lambda it: it.kind)))[1:-1]


arguments = st.sampled_from(
    [0, 1, True, 1.0, "1", "1:1", None, (1,), [1], Level.HIGH, 2, MOMENT, MOMENT.astimezone(UTC)]
)
calls = st.tuples(st.lists(arguments, max_size=3), st.dictionaries(st.sampled_from("abcz"), arguments, max_size=2))


@generated
@given(signatures(), st.lists(calls, min_size=4, max_size=12))
def test_generated_calls_have_the_results_of_the_plain_function(signature, calls):
    cache = Cache("memory://", uuid4().hex)
    names = {"__name__": "generated", "show": lambda it: json.dumps(it, default=repr), "cache": cache}
    body = "return show({name: it if name == 'more' else repr(it) for name, it in locals().items() if name != 'self'})"
    exec(f"def plain({signature}): {body}\nclass Shop:\n @cache.cached\n def f(self, {signature}): {body}", names)
    plain = names["plain"]
    names["Shop"].__module__ = __name__
    for cached, (args, kwargs) in itertools.product([cache.cached(plain), dataclass(names["Shop"])().f], calls):
        try:
            expected = plain(*args, **kwargs)
        except TypeError:
            with pytest.raises(TypeError):
                cached(*args, **kwargs)
            continue
        assert cached(*args, **kwargs) == expected and cached.invalidate(*args, **kwargs)
        loads = cache.stats().loads
        assert cached(*args, **kwargs) == cached(*args, **kwargs) == expected and cache.stats().loads == loads + 1


@pytest.mark.parametrize("codec", ["msgpack", "json"])
@pytest.mark.parametrize("writer", [list, reversed])
@pytest.mark.parametrize(
    "parts", [list("abc"), [Access.READ, Access.WRITE], [Span(MOMENT, it) for it in (1.0, 2.5, 3.0)]]
)
def test_code_that_has_another_result_for_the_reader_changes_no_field(codec, writer, parts):
    order, now, kind = writer, 1, list[type(parts[0])]

    @dataclass(unsafe_hash=True)
    class Record:
        parts: kind = field(hash=False)
        at: int = 0

        def __post_init__(self):
            self.parts, self.at = list(order(self.parts)), now

    class Model(pydantic.BaseModel):
        parts: Annotated[kind, pydantic.AfterValidator(lambda it: list(order(it)))]
        at: Annotated[int, pydantic.AfterValidator(lambda _: now)]

    codec = Codec(codec, tuple[Record, Model, set[Record]])
    value = Record(parts), Model(parts=parts, at=0), {Record(parts)}
    stored = codec.encode(value)
    order, now = lambda it: it[1:] + it[:1], 2
    assert repr(codec.decode(stored)) == repr(value)


def test_a_patch_never_overrides_the_type_of_the_reader():
    def read(**namespace):
        old, new = (make_dataclass("Price", [("p", it)], namespace=namespace) for it in (float, Decimal))
        return Codec("msgpack", new).decode(Codec("msgpack", old).encode(old(10)))

    assert repr(read().p) == "Decimal('10')"
    with pytest.raises(Unreadable, match="float is read as Decimal"):
        read(__post_init__=lambda _: None)


def test_an_enum_that_is_not_imported_is_plain_data_with_a_warning(monkeypatch, caplog):
    stored = Codec("msgpack").encode({"s": Level.HIGH})
    monkeypatch.delitem(sys.modules, __name__)
    assert repr(Codec("msgpack").decode(stored)) == "{'s': 2}" and f"import {__name__}" in caplog.text


def test_a_model_whose_hidden_data_is_stored_causes_one_warning(caplog):
    class Excluded(pydantic.BaseModel):
        password: str = pydantic.Field("", exclude=True)

    class Private(pydantic.BaseModel):
        _token: str = ""

    class Masked(pydantic.BaseModel):
        card: Annotated[str, pydantic.PlainSerializer(lambda it: it[-2:])] = ""

    class Filtered(pydantic.BaseModel):
        pin: str = ""

        @pydantic.model_serializer
        def nothing(self):
            return {}

    for kind, hidden in (Excluded, "password"), (Private, "_token"), (Masked, "card"), (Filtered, "pin"):
        codec, value = Codec("msgpack", list[kind]), kind()
        caplog.clear()
        assert codec.encode([value]) and not caplog.messages
        setattr(value, hidden, "s3cret")
        assert codec.decode(codec.encode([value] * 200)) == [value] * 200
        (message,) = caplog.messages
        assert kind.__name__ in message and hidden in message and "s3cret" not in message


@pytest.mark.parametrize("removed", ["text", None, MOMENT, Offer(5)])
@pytest.mark.parametrize("is_excluded", [False, True])
def test_a_field_that_the_reader_has_removed_stays_removed(removed, is_excluded):
    class New(pydantic.BaseModel):
        id: int

    class Old(New):
        gone: type(removed) | None = pydantic.Field(None, exclude=is_excluded and not isinstance(removed, Offer))
        _note: str = "private"

    read = Codec("msgpack", New).decode(Codec("msgpack", Old).encode(Old(id=1, gone=removed)))
    assert read.__getstate__() == New(id=1).__getstate__()
    code = {"__post_init__": lambda _: None}
    old, new = (make_dataclass("Row", [("id", int), *it], namespace=code) for it in ([("gone", type(removed))], []))
    row = old(1, removed)
    row.later = None
    assert vars(Codec("msgpack", new).decode(Codec("msgpack", old).encode(row))) == {"id": 1, "later": None}


def test_a_field_that_is_excluded_in_an_inner_dataclass_causes_the_warning(caplog):
    @dataclass
    class Inner:
        password: Annotated[str, pydantic.Field(exclude=True)] = ""

    class Outer(pydantic.BaseModel):
        logins: list[Inner]

    codec = Codec("msgpack", Outer)
    assert codec.encode(Outer(logins=[Inner()])) and not caplog.messages
    assert codec.encode(Outer(logins=[Inner("s3cret")]))
    (message,) = caplog.messages
    assert "Outer" in message and "logins" in message


@pytest.fixture(scope="module")
def released_codec(tmp_path_factory):
    """The class `Codec` of release 0.1.3."""
    folder, package = tmp_path_factory.mktemp("release"), types.ModuleType("release_0_1_3")
    archive = subprocess.check_output(["git", "archive", "b163d1a2:client/python/src/scatterhoard"], cwd=ROOT)
    subprocess.run(["tar", "x"], input=archive, cwd=folder, check=True)
    package.__path__, sys.modules[package.__name__] = [str(folder)], package
    return importlib.import_module("release_0_1_3._codec").Codec


@dataclass
class Report:
    meta: dict

    @functools.cached_property
    def parent(self):
        return None


@dataclass
class CheckedReport(Report):
    def __post_init__(self):
        pass


@pytest.mark.parametrize("later", [None, 2])
def test_an_attribute_that_was_set_later_is_no_removed_field(released_codec, later):
    class Model(pydantic.BaseModel):
        id: int

    reports = [kind({"error": 1, "parent": 1}) for kind in (Report, CheckedReport)]
    for report in reports:
        report.error = report.parent or later
    for value in *reports, Model(id=1).model_copy(update={"other": later}):
        old, new = released_codec("msgpack", type(value)), Codec("msgpack", type(value))
        assert vars(new.decode(new.encode(value))) == vars(value)
        # The values of the release do not always tell. Then they are a miss.
        with contextlib.suppress(*[] if type(value) is Report else [Unreadable]):
            assert vars(new.decode(old.encode(value))) == vars(value)


@pytest.mark.parametrize("codec", ["msgpack", "json"])
@pytest.mark.parametrize("count", [1, 500])
@pytest.mark.parametrize(
    "row", [("banned",), (), (1, [2, (3,)]), (1, Level.HIGH), {"a": (1, 2)}, [(1, "a"), [1, "a"]], ((1,), (2,))]
)
def test_tuples_stay_tuples(codec, count, row):
    codec = Codec(codec)
    for value in row, [row] * count, (row,) * count, {"rows": [row] * count}:
        assert repr(codec.decode(codec.encode(value))) == repr(value)


def test_the_rows_of_a_table_have_one_patch_that_fits_any_reader():
    rows = [(number, 0.5) for number in range(1000)]
    codec, pair = Codec("msgpack", compression="none"), NamedTuple("Pair", [("id", int), ("share", float)])
    assert len(stored := codec.encode(rows)) < len(codec.encode([*map(list, rows)])) + 64
    assert type(Codec("msgpack", list[pair]).decode(stored)[0]) is pair
