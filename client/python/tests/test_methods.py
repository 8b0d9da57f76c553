"""Cached methods."""

import asyncio
import copy
import functools
import inspect
import pickle
import sys
import typing
import weakref
from dataclasses import dataclass
from types import SimpleNamespace
from unittest import mock

import pydantic
import pytest
from conftest import PATIENT
from django.utils.functional import SimpleLazyObject

from scatterhoard import AsyncCache, Cache


def logged(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


@pytest.fixture
def shop(cache):
    @dataclass
    class Shop:
        id: int

        @cache.cached
        def whole(self, currency="EUR"):
            return currency

        @cache.cached(key=lambda self, *currencies: currencies)
        def variadic(self, *currencies):
            return "any"

        @cache.cached(key=lambda self, currency: currency)
        def selected(self, currency="EUR"):
            return currency

        @logged
        @cache.cached(key=lambda self, currency: currency)
        def wrapped(self, currency="EUR"):
            return currency

        @logged
        @cache.cached
        def wrapped_whole(self, currency="EUR"):
            return currency

        @cache.cached(key=lambda self, currency: (self.id, currency))
        def by_id(self, currency="EUR"):
            return currency

        @logged
        @cache.cached(key=lambda self, currency: (getattr(self, "id", None), currency))
        def wrapped_by_id(self, currency="EUR"):
            return currency

        @classmethod
        @cache.cached(key=lambda cls, currency: currency)
        def of_class(cls, currency="EUR"):
            return currency

        @staticmethod
        @cache.cached
        def static(currency="EUR"):
            return currency

    return Shop(1)


@pytest.mark.parametrize("method", ["whole", "variadic", "selected", "wrapped", "of_class", "static"])
def test_invalidate_takes_the_arguments_of_the_call_with_or_without_the_object(shop, cache, method):
    bound, first = getattr(shop, method), {"of_class": [type(shop)], "static": []}.get(method, [shop])
    for args in (), ("USD",):
        for invalidate in bound.invalidate, functools.partial(bound.invalidate, *first):
            assert bound(*args) and bound("JPY") and invalidate(*args)
            loads = cache.stats().loads
            assert bound(*args) and bound("JPY") and cache.stats().loads == loads + 1


def test_an_argument_may_be_another_object_of_the_class(shop, cache):
    other = type(shop)(2)
    assert shop.variadic(other) and shop.variadic.invalidate(other)
    assert shop.whole("USD") and not other.whole.invalidate("USD") and shop.whole.invalidate(currency="USD")


def test_an_object_that_another_decorator_hides_is_demanded(shop):
    shop.wrapped_whole("USD")
    with pytest.raises(TypeError, match="pass the object first"):
        shop.wrapped_whole.invalidate("USD")
    assert shop.wrapped_whole.invalidate(shop, "USD")


def test_an_async_method_is_invalidated_through_its_instance(node, name):
    class Shop(pydantic.BaseModel):
        @AsyncCache(node.url(), name, **PATIENT).cached
        async def price(self, currency="EUR"):
            return currency

    assert all(map(inspect.iscoroutinefunction, (Shop.price, Shop().price, Shop().price.invalidate)))
    assert asyncio.run(Shop().price("USD")) and asyncio.run(Shop().price.invalidate("USD"))


class Catalog:
    @Cache("localhost", "unused").cached
    def price(self, currency: "str") -> int:
        """Text."""

    price.label = "Price"


def test_frameworks_see_an_ordinary_method():
    catalog = Catalog()
    bound = catalog.price
    assert inspect.ismethod(bound) and inspect.isfunction(Catalog.price) and bound.__self__ is catalog
    assert (bound.__name__, bound.__doc__, bound.__module__, bound.label) == ("price", "Text.", __name__, "Price")
    assert typing.get_type_hints(bound) == {"currency": str, "return": int}
    assert {bound, catalog.price, weakref.WeakMethod(bound)(), copy.copy(bound)} == {bound} != {Catalog().price}
    assert pickle.loads(pickle.dumps(Catalog.price)) is copy.deepcopy(Catalog.price) is Catalog.price
    mock.create_autospec(Catalog)().price("USD")


def test_a_proxy_or_a_similar_object_may_replace_the_object(shop):
    for other in SimpleLazyObject(lambda: shop), SimpleNamespace(id=1):
        assert shop.by_id() and type(shop).by_id.invalidate(other)
    assert shop.wrapped_by_id() and shop.wrapped_by_id.invalidate(SimpleLazyObject(lambda: shop))
    with mock.patch.object(type(shop).by_id, "invalidate") as replacement:
        assert type(shop).by_id.invalidate is replacement


def test_a_hidden_object_is_demanded_for_an_optional_attribute(shop):
    with pytest.raises(TypeError, match="pass the object first"):
        shop.wrapped_by_id.invalidate("USD")


def test_a_mock_of_invalidate_also_gets_the_calls_through_an_instance(shop, monkeypatch):
    with mock.patch.object(type(shop).by_id, "invalidate") as replacement:
        shop.by_id.invalidate("USD")
    with monkeypatch.context() as patches:
        patches.setattr(type(shop).by_id, "invalidate", replacement)
        shop.by_id.invalidate()
    assert replacement.mock_calls == [mock.call("USD"), mock.call()]
    assert shop.by_id() and shop.by_id.invalidate() is True


@pytest.mark.skipif(sys.version_info < (3, 14), reason="earlier versions evaluate annotations at once")
def test_annotations_may_name_types_that_are_not_defined_yet(name):
    cache = Cache("memory://", name)

    @dataclass
    class Query:
        session: Undefined = None  # noqa: F821

        @cache.cached
        def rows(self, session: Undefined) -> list[Later]:  # noqa: F821
            return [Later(1)]

    @dataclass
    class Later:
        id: int

    assert Query().rows(None) == Query().rows(None) == [Later(1)]
    assert cache.stats().loads == 1 and Query().rows.invalidate(None)
