"""`memory://`. It repeats the tests of a node that use only a cache."""

import inspect
from types import SimpleNamespace

import pytest
import test_cache
import test_django
from freezegun import freeze_time
from loads import near_hit, never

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
