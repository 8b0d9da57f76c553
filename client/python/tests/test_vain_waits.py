"""Exceptions that look like a cancellation, and so reach no other caller. The shared scenarios test other waits."""

import asyncio

from conftest import PATIENT
from loads import in_thread, waiters_count
from servers import PATIENCE, until

from scatterhoard import AsyncCache

CALLERS_COUNT = 6


class Timeout(BaseException):
    """Like that of gevent."""


def test_after_two_timeouts_of_the_source_all_threads_load_at_once(cache):
    def load():
        if (number := cache.stats().loads) <= 2:
            until(lambda: waiters_count(cache) == CALLERS_COUNT - number)
        else:
            # A barrier would look like a pool, whose waiters also load.
            until(lambda: cache.stats().loads == CALLERS_COUNT)
        raise Timeout

    calls = [in_thread(cache.get_or_load, 1, load) for _ in range(CALLERS_COUNT)]
    assert {type(it.exception(2 * PATIENCE)) for it in calls} == {Timeout}
    assert cache.stats().degraded_loads == 0


def test_a_cancelled_query_counts_as_a_failure_but_a_cancelled_caller_does_not(node, name):
    cache = AsyncCache(node.url(), name, **PATIENT)

    async def load():
        if (number := cache.stats().loads) > 4:
            return await asyncio.to_thread(until, lambda: cache.stats().loads == CALLERS_COUNT)
        await asyncio.to_thread(until, lambda: waiters_count(cache) == CALLERS_COUNT - number)
        query = asyncio.Future()
        (asyncio.current_task() if number <= 2 else query).cancel()
        await query

    async def main():
        return await asyncio.gather(*(cache.get_or_load(1, load) for _ in range(CALLERS_COUNT)), return_exceptions=True)

    assert sorted(type(it).__name__ for it in asyncio.run(main())) == ["CancelledError"] * 4 + ["bool"] * 2
