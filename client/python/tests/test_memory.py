"""`memory://`. It repeats the tests of a node that use only a cache."""

import inspect
import time
from types import SimpleNamespace

import pytest
import test_cache
import test_django
from freezegun import freeze_time
from loads import HeldLoad, in_thread, near_hit, never
from servers import PATIENCE
from test_cache import NEAR

from scatterhoard import Cache

backend = test_django.backend
globals().update(
    (name, test)
    for module in (test_cache, test_django)
    for name, test in vars(module).items()
    if name.startswith("test_") and not {"client", "relay"} & set(inspect.signature(test).parameters)
)


@pytest.fixture
def node():
    return SimpleNamespace(url=lambda database=0: f"memory:///{database}")


def test_values_expire_by_the_time_that_a_test_sets(name):
    cache = Cache("memory://", name, ttl=100, soft_ttl=50, jitter=0, near_bytes=1 << 20)
    with freeze_time("2030-01-01") as clock:
        cache.set(1, "first")
        clock.tick(49)
        assert near_hit(cache, lambda: cache.get_or_load(1, never)) == "first"
        clock.tick(2)
        assert cache.get_or_load(1, lambda: "second") == near_hit(cache, lambda: cache.get(1)) == "second"
        assert Cache("memory://other", name).get(1) is None
        clock.tick(100)
        assert cache.get(1) is None


@pytest.mark.parametrize(
    "invalidate", [lambda it: it.delete(1), lambda it: it.invalidate_tag("u", "t"), lambda it: it.clear()]
)
def test_a_load_cannot_restore_an_invalidated_value(connect, invalidate):
    cache = connect(**NEAR)
    held = HeldLoad(cache, 1, "old", tags=["t"])
    invalidate(connect())
    late = in_thread(cache.get_or_load, 1, lambda: "new")
    assert held.finish() == "old"
    assert late.result(PATIENCE) == "new"
    assert connect().get(1) == "new"


def test_a_failed_load_is_not_stored_and_lets_another_process_load(connect):
    cache = connect()
    held = HeldLoad(cache, 1, KeyError("source"))
    other = in_thread(connect().get_or_load, 1, lambda: "second")
    with pytest.raises(KeyError, match="source"):
        held.finish()
    assert other.result(PATIENCE) == "second"
    assert (cache.stats().loads, cache.stats().load_failures) == (1, 1)


@pytest.mark.parametrize("invalidate", [lambda it: it.delete(1), lambda it: it.invalidate_tag("t")])
def test_an_invalidation_is_visible_at_once_to_its_cache_and_within_the_bound_to_others(connect, invalidate):
    own, other = connect(max_staleness=2, **NEAR), connect(**NEAR)
    own.set(1, "old", tags=["t"])
    for cache in own, other:
        assert near_hit(cache, lambda cache=cache: cache.get(1)) == "old"
    invalidate(own)
    assert own.get(1) is None
    time.sleep(0.2)
    assert other.get(1) is None
