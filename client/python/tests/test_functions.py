"""Decorated functions."""

import asyncio
import contextvars
import enum
import functools
import inspect
import pickle
import threading
import time
from collections import namedtuple
from dataclasses import InitVar, dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import TYPE_CHECKING
from uuid import UUID

import pydantic
import pytest
from conftest import PATIENT
from django.utils.safestring import SafeString
from freezegun import freeze_time
from loads import in_thread, near_hit, waiters_count
from servers import PATIENCE, until

from scatterhoard import AsyncCache, Cache
from scatterhoard._functions import FunctionKeys, describe

if TYPE_CHECKING:
    from fractions import Fraction


class Colour(enum.IntEnum):
    RED = 1


@dataclass
class Point:
    x: int
    y: int = 0


class Point3(Point):
    def __init__(self, x, z):
        super().__init__(x)
        self.z = z


@dataclass
class Query:
    text: InitVar[str]

    def __post_init__(self, text):
        self.words = text.split()


@dataclass
class Repository:
    def __post_init__(self):
        self.tenant = "acme"


class Slotted(Point):
    __slots__ = ("tenant",)


@Cache("localhost", "unused").cached()
def at_the_top(number):
    """Text."""


def test_all_spellings_of_a_call_are_one_key(cache):
    calls = []

    @cache.cached()
    def user(id, language="en"):
        calls.append(id)
        return id

    assert {user(17), user(id=17), user(17, "en"), user(language="en", id=17)} == {17}
    assert (user.invalidate(id=17), user(17), calls) == (True, 17, [17, 17])
    for args, kwargs in [((), {}), ((1, 2, 3), {}), ((17,), {"id": 17}), ((17,), {"other": 1})]:
        with pytest.raises(TypeError):
            user(*args, **kwargs)


def test_different_arguments_are_different_keys():
    keys = FunctionKeys(b"", lambda *args, **kwargs: None, None)
    values = [1, "1", 1.0, True, "True", None, "None", b"1", Decimal(1), Colour.RED, UUID(int=1), Point(1), Point(0, 1)]
    values += [(1,), [1], {1}, {1: 1}, ("a", "b"), ('a","b',), "a:b", "\\", date(2020, 1, 1), datetime(2020, 1, 1)]
    values += [datetime(2020, 1, 1, tzinfo=UTC), (), "", "\ud800", SafeString("1")]
    values += [namedtuple("Row", "id")(1), namedtuple("Row", "age")(1)]
    calls = [((one,), {}) for one in values] + [((one, other), {}) for one in values for other in values]
    calls += [((), {"a": one}) for one in values]
    assert len({keys.name(*call) for call in calls}) == len(calls)
    assert keys.name(({"x", "y", 1},), {"a": 1, "b": 2}) == keys.name(({1, "y", "x"},), {"b": 2, "a": 1})
    assert FunctionKeys(b"f:", lambda a, b: None, None).name((17, "en"), {}) == b'f:17:"en"'


@pytest.mark.parametrize(
    "argument",
    [object(), [len], {"a": iter(())}, Point(object()), Point3(1, 2), Query("a"), Repository(), Slotted(1)],
)
def test_an_argument_without_a_stable_key_is_an_error(argument):
    with pytest.raises(TypeError, match="no stable key"):
        at_the_top(argument)


def test_a_cached_property_is_no_part_of_a_key():
    @dataclass
    class Shop:
        id: int
        label = functools.cached_property(lambda self: str(self.id))

    shop = Shop(1)
    assert shop.label and describe(shop) == describe(Shop(1))


AB, BA = {"a": 1, "b": 2}, {"b": 2, "a": 1}


@pytest.mark.parametrize("codec", ["msgpack", "pickle"])
@pytest.mark.parametrize("soft_ttl", [None, 500])
@pytest.mark.parametrize("result", [repr, lambda it: (repr(it) * 999,), lambda it: repr(it).index("'a'") % 2 or None])
def test_each_order_of_dicts_has_its_own_result_and_one_key(cache, codec, soft_ttl, result):
    arguments = [[AB, AB], [AB, BA], [BA, AB], [BA, BA], [AB, AB]]
    select = cache.cached(name="f", codec=codec, soft_ttl=soft_ttl)(lambda it: result(it))
    for loads_count, it in enumerate(arguments, 1):
        assert select(it) == near_hit(cache, lambda it=it: select(it)) == result(it)
        assert cache.stats().loads == loads_count
    select([BA, AB])
    assert select.invalidate([AB, BA]) and not select.invalidate([BA, AB])


def test_an_entry_without_an_order_is_a_miss_for_the_sorted_one(cache):
    """As those of 0.1.5, which may be for any order."""
    cache.set('f:dict("a"=1,"b"=2)', "b")
    assert cache.cached(name="f")(lambda it: next(iter(it)))(AB) == "a"


def test_none_is_not_the_result_for_another_order_and_has_its_time_to_live(cache, client, name):
    first = cache.cached(name="f", ttl=9000)(lambda **columns: None if next(iter(columns)) == wanted else "row")
    for wanted, one, other in [("a", AB, BA), ("b", BA, AB)]:  # noqa: B007
        first.invalidate(**one)
        assert first(**one) is near_hit(cache, lambda one=one: first(**one)) is None
        assert 0 < client.execute_command("HOARD.GET", f'{name}:f:dict("a"=1,"b"=2)')[-1] <= 60_000
        assert first(**other) == "row"


@pytest.mark.parametrize("fails", [False, True])
def test_a_caller_does_not_get_the_running_load_of_another_order(cache, fails):
    @cache.cached
    def first(columns):
        name = may_end.wait(PATIENCE) and next(iter(columns))
        return 1 / 0 if fails and name == "a" else name

    may_end = threading.Event()
    running = in_thread(first, AB)
    until(lambda: cache.stats().loads)
    waiting = in_thread(first, BA)
    until(lambda: waiters_count(cache))
    may_end.set()
    assert waiting.result(PATIENCE) == "b" and (running.exception() if fails else running.result() == "a")


def test_two_functions_never_share_a_key(cache):
    def times(factor, **options):
        @cache.cached(**options)
        def multiply(number):
            return factor * number

        return multiply

    assert (times(2)(1), times(3, name="triple")(1)) == (2, 3)
    with pytest.raises(ValueError, match="another function"):
        times(4)
    with pytest.raises(ValueError, match="no name"):
        cache.cached()(lambda: 1)


def test_a_bound_method_needs_a_name_because_its_object_is_no_argument(cache):
    with pytest.raises(ValueError, match="bound to an object"):
        cache.cached()(Point(1).__eq__)
    with pytest.raises(ValueError, match="bound to an object"):
        cache.cached()("text".count)
    assert cache.cached(name="one", type=bool)(Point(1).__eq__)(Point(1))


def test_a_method_selects_its_key_and_its_tags(cache):
    class Shop:
        stock = 1

        @cache.cached(key=lambda self, id: id, tags=lambda self, id: [f"{cache!r}{id}"])
        def count(self, id):
            return self.stock

    shop = Shop()
    assert (shop.count(1), shop.count(id=2)) == (1, 1)
    shop.stock = 2
    cache.invalidate_tag(f"{cache!r}1")
    assert (shop.count(1), shop.count(2)) == (2, 1)
    assert (Shop.count.invalidate(shop, 2), shop.count(2)) == (True, 2)


def test_the_return_annotation_is_the_type(cache):
    @cache.cached()
    def points(count: "int | Fraction") -> "tuple[Point, ...] | None":
        return (Point(1),) * count or None

    assert points(2) == near_hit(cache, lambda: points(2)) == (Point(1), Point(1))
    assert points(0) is None


def test_a_reload_in_the_background_has_the_arguments_of_its_key(node, name):
    cache, may_reload = Cache(node.url(), name, background_reload=True, **PATIENT), [True]

    @cache.cached(soft_ttl=0.001)
    def total(numbers):
        return until(lambda: may_reload) and [may_reload[0], sum(numbers)]

    assert total([1]) == [True, 1]
    may_reload.clear()
    time.sleep(0.01)
    numbers = [1]
    total(numbers)
    numbers.append(2)
    may_reload.append("reloaded")
    assert until(lambda: (result := total([1]))[0] == "reloaded" and result[1]) == 1


def test_a_function_keeps_its_identity():
    assert pickle.loads(pickle.dumps(at_the_top)) is at_the_top
    assert (at_the_top.__doc__, str(inspect.signature(at_the_top))) == ("Text.", "(number)")


def test_each_cache_rejects_the_other_kind_of_function():
    with pytest.raises(TypeError, match="use AsyncCache"):
        Cache("localhost", "unused").cached()(asyncio.sleep)
    with pytest.raises(TypeError, match="use Cache"):
        AsyncCache("localhost", "unused").cached()(len)


def test_an_async_function_works_in_one_event_loop_after_another(node, name):
    cache, calls = AsyncCache(node.url(), name, near_bytes=1 << 20, **PATIENT), []

    @cache.cached()
    async def point(x: int) -> Point:
        calls.append(x)
        return Point(x)

    async def use():
        assert await asyncio.gather(*(point(1) for _ in range(50))) == [Point(1)] * 50
        assert await point.invalidate(x=1)

    asyncio.run(use())
    asyncio.run(use())
    assert calls == [1, 1] and inspect.iscoroutinefunction(point)


def test_a_waiter_takes_over_from_a_cancelled_caller(node, name):
    async def main():
        started, may_end, calls = asyncio.Event(), asyncio.Event(), []

        async def load():
            calls.append(started.set() or asyncio.current_task())
            await may_end.wait()
            return "value"

        async with AsyncCache(node.url(), name, **PATIENT) as cache, asyncio.timeout(PATIENCE):
            first = asyncio.create_task(cache.get_or_load(1, load))
            await started.wait()
            second = asyncio.create_task(cache.get_or_load(1, load))
            first.cancel()
            await asyncio.wait([first])
            may_end.set()
            assert (first.cancelled(), await second, calls) == (True, "value", [first, second])

    asyncio.run(main())


def test_calls_that_are_cancelled_at_any_point_mix_up_no_replies_and_lose_no_removal(node, name):
    async def main():
        async with AsyncCache(node.url(), name, **PATIENT) as cache, asyncio.timeout(PATIENCE):
            await cache.set_many({number: number for number in range(40)})
            for number in range(20):
                calls = [asyncio.create_task(it) for it in (cache.get(number), cache.delete(number))]
                for _ in range(number + 1):
                    await asyncio.sleep(0)
                for call in calls:
                    call.cancel()
                assert await cache.get(20 + number) == 20 + number
            while await cache.get_many(range(20)):
                await asyncio.sleep(0.01)

    asyncio.run(main())


def test_a_blocked_event_loop_is_no_outage(node, name):
    async def main():
        async with AsyncCache(node.url(), name, timeout=1) as cache:
            await cache.clear()
            calls = asyncio.gather(*(cache.get_or_load(key, lambda: asyncio.sleep(0, "value")) for key in range(9)))
            with node.paused():
                for _ in range(5):
                    await asyncio.sleep(0)
                time.sleep(1.1)
            await calls
            return cache.stats().degraded_loads == 0

    # A busy machine may cause a real timeout.
    until(lambda: asyncio.run(main()))


def test_the_end_of_an_event_loop_releases_its_leases(node, name, cache):
    async def main():
        started = asyncio.Event()

        async def load():
            started.set()
            await asyncio.Event().wait()

        call = asyncio.create_task(AsyncCache(node.url(), name, **PATIENT).get_or_load(1, load))
        await started.wait()
        return call

    assert asyncio.run(main()).cancelled()
    with node.client() as client:
        assert client.execute_command("HOARD.GET", f"{name}:1") == [b"miss"]


def test_the_decorator_needs_no_parentheses(cache, node, name):
    calls, async_cache = [], AsyncCache(node.url(), name, **PATIENT)

    @cache.cached
    def double(number):
        calls.append(number)
        return 2 * number

    @async_cache.cached
    async def triple(number):
        calls.append(number)
        return 3 * number

    async def use():
        async with async_cache:
            return [await triple(2), await triple(2)]

    assert (double(1), double(1), asyncio.run(use()), calls) == (2, 2, [6, 6], [1, 2])


def test_loads_and_reloads_run_in_the_thread_task_and_context_of_their_caller(cache, node, name):
    variable, async_cache = contextvars.ContextVar("variable"), AsyncCache(node.url(), name, **PATIENT)

    @cache.cached(soft_ttl=0.001)
    def in_thread():
        return bool(variable.set(threading.current_thread()))

    @async_cache.cached(soft_ttl=0.001)
    async def in_task():
        return bool(variable.set(asyncio.current_task()))

    async def main():
        for _ in "load", "reload":
            assert in_thread() and variable.get() is threading.current_thread()
            assert await in_task() and variable.get() is asyncio.current_task()
            await asyncio.sleep(0.01)

    asyncio.run(main())


def test_a_cached_function_can_be_recursive_and_raise_stop_iteration(cache, node, name):
    @cache.cached
    def count(number):
        return number and 1 + count(number - 1)

    @AsyncCache(node.url(), name, **PATIENT).cached
    async def async_count(number):
        return number and 1 + await async_count(number - 1)

    assert count(150) == asyncio.run(async_count(150)) == 150
    with pytest.raises(StopIteration):
        cache.get_or_load(1, iter(()).__next__)


def test_subclasses_of_uuids_and_dates_have_the_keys_of_the_standard_ones():
    for kind, *args in (UUID, "0" * 32), (date, 2031, 3, 1), (datetime, 2031, 3, 1, 7, 0, 0, 0, UTC):
        assert describe(type("Other", (kind,), {})(*args)) == describe(kind(*args))
    moment = datetime(2030, 1, 1)
    with freeze_time(moment):
        frozen = {describe(datetime.now()), describe(moment)}
    assert frozen == {describe(moment)}


def test_models_that_a_function_can_tell_apart_have_different_keys():
    class Filter(pydantic.BaseModel, extra="allow"):
        page: int = pydantic.Field(1, exclude=True)
        site: pydantic.HttpUrl | None = None
        _user: int = 0

    private = Filter()
    private._user = 1
    models = [Filter(), Filter(page=1), Filter(page=2), Filter(other=1), Filter(site="http://a.example"), private]
    assert len({describe(it) for model in models for it in (model, model.model_copy(deep=True))}) == len(models)


def test_a_burst_that_outlasts_the_timeout_and_the_lease_is_cached(node, name):
    async def load():
        return "row"

    async def job(cache, key):
        time.sleep(0.001)
        return await cache.get_or_load(key, load)

    async def main():
        async with AsyncCache(node.url(), name, timeout=0.5, lease=5) as cache:
            await cache.clear()
            await asyncio.gather(*(job(cache, key) for key in range(6000)), return_exceptions=True)
            return cache.stats().degraded_loads == 0 and len(await cache.get_many(range(6000))) == 6000

    # A busy machine may cause a real timeout.
    until(lambda: asyncio.run(main()))
