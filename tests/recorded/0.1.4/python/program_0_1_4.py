"""Uses all that the Python package 0.1.4 added to its interface. It must keep running, and passing `mypy --strict`.

python program_0_1_4.py redis://127.0.0.1:6379/1 URL_WITHOUT_A_SERVER
"""

import asyncio
import copy
import pickle
import sys
import uuid
from collections.abc import Callable
from datetime import date, timedelta
from typing import Any, assert_type

import django
import scatterhoard
import scatterhoard.django
from django.conf import settings
from django.db import connection, models, transaction
from scatterhoard import AsyncCache, AsyncWrites, Cache, Json, Row, Table, Writes
from scatterhoard.django import ModelRow, ScatterhoardCache
from scatterhoard.writes import Selected

URL, CLOSED = sys.argv[1:]
OPTIONS: scatterhoard.Options = {"background_load": True, "compression": "none", "timeout": 60, "lease": 60}
POSTS = Table("posts", {"id": int})
# It has no worker.
QUEUE = f"q{uuid.uuid4().hex}"

DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "file:program?mode=memory&cache=shared"}
settings.configure(DATABASES={"default": DATABASE}, DJANGO_REDIS_IGNORE_EXCEPTIONS=True)
django.setup()


class Post(models.Model):
    likes: "models.IntegerField[int, int]" = models.IntegerField(default=0)

    class Meta:
        app_label = "blog"


def raises(kind: type[Exception], call: Callable[[], object]) -> bool:
    try:
        call()
    except kind:
        return True
    return False


def missing(bucket: str) -> Selected:
    return None, None


def with_writes() -> None:
    daily = Table(name="shop.daily", key={"post": int, "day": date}, group=int)
    row = assert_type(daily.row("17", day="2031-03-01").with_group(group="17"), Row)
    assert (row.table.name, daily.group, daily.key["day"], row.key["post"]) == ("shop.daily", int, date, 17)
    with Writes(urls=[URL], queue=QUEUE, timeout=timedelta(minutes=1)) as writes:
        writes.wait_until_written(timeout=None)
        writes.set(row=row.or_insert({"title": "Tea"}, likes=0), column="likes", number=2)
        writes.mul(row=row, column="likes", factor=3)
        writes.add(row=row, column="likes", amount=4)
        writes.clear(row=row, column="tags")
        for tag in "ab":
            writes.push(row=row, column="tags", element=tag)
        writes.remove(row=row, column="tags", element="a")
        writes.merge(row=row, column="meta", members={"a": 1, "b": 2})
        writes.set_member(row=row, column="meta", key="c", value=3)
        writes.remove_member(row=row, column="meta", key="a")
        loaded = assert_type(writes.load(row=row, select=missing), dict[str, Any] | None)
        assert loaded == {**row.key, "title": "Tea", "likes": 10, "tags": ["b"], "meta": {"b": 2, "c": 3}}
        writes.delete(row=row)
        assert writes.load(row, lambda _: ({"likes": 1}, 0)) is None
        writes.put(row=POSTS.row(1), columns={"meta": Json(value=[1])})
        writes.update(row=POSTS.row(id=1), columns={"title": Json(None).text})
        assert writes.load(POSTS.row(1), missing) == {"id": 1, "meta": [1], "title": "null"}
        assert raises(scatterhoard.NotWritten, lambda: writes.wait_until_written(0.05))
    writes.close()
    assert raises(scatterhoard.NotDone, lambda: Writes(CLOSED, timeout=0.01).add(row, "likes"))
    assert issubclass(scatterhoard.Full, scatterhoard.Refused)
    assert assert_type(scatterhoard.DeadLetters(2).count, int) == 2


async def with_async_writes() -> None:
    async with AsyncWrites(urls=URL, queue=f"{QUEUE}_async", timeout=60) as writes:
        await writes.wait_until_written(timeout=60)
        await asyncio.create_task(writes.add(POSTS.row(1).or_insert(), "likes"))
        loaded = await writes.load(row=POSTS.row(1), select=lambda bucket: asyncio.to_thread(missing, bucket))
        assert loaded == {"id": 1, "likes": 1}
    await writes.aclose()


def with_models() -> None:
    with connection.schema_editor() as editor:
        editor.create_model(Post)
        editor.execute("CREATE TABLE scatterhoard_batches (bucket TEXT, number INTEGER)")
    post = Post(pk=1, likes=5)
    post.save()
    writes = scatterhoard.django.Writes(urls=URL, queue=f"{QUEUE}_models", using="default", robust=True, timeout=60)
    writes.wait_until_written(timeout=60)
    with transaction.atomic():
        writes.add(post, "likes")
        assert writes.load(row=post) == {"id": 1, "likes": 5}
    assert writes.load(writes.row(post)) == {"id": 1, "likes": 6}
    row = assert_type(writes.row(Post, pk="2").or_insert({"likes": 2}).with_group(group=1), ModelRow)
    writes.mul(row, "likes", 2)
    assert assert_type(writes.load(row), dict[str, Any] | None) == {"id": 2, "likes": 4}
    writes.delete(POSTS.row(1))
    writes.close()


async def with_async_models() -> None:
    writes = scatterhoard.django.AsyncWrites(URL, f"{QUEUE}_views", using="default", robust=False, timeout=60)
    await writes.wait_until_written(timeout=60)
    row = writes.row(Post, id=3).or_insert(likes=1)
    await writes.add(row, "likes")
    assert await writes.load(row=row) == {"id": 3, "likes": 2}
    await writes.aclose()


def with_copies(url: str) -> None:
    with Cache(url, "copies", type=int, compression="zstd", timeout=60, lease=60) as cache:
        assert cache.get_or_load_many(["17"], lambda _: dict[Any, int]({17: 1})) == {"17": 1}
        assert copy.deepcopy(cache).get(17) == pickle.loads(pickle.dumps(cache)).get(17) == 1


async def with_background_load(url: str) -> None:
    started, cancelled = asyncio.Event(), asyncio.Event()

    async def load() -> int:
        started.set()
        await cancelled.wait()
        return 1

    async with AsyncCache(url, "background", type=int, **OPTIONS) as cache:
        caller = asyncio.create_task(cache.get_or_load(1, load))
        await started.wait()
        caller.cancel()
        await asyncio.wait([caller])
        cancelled.set()
        assert await cache.get_or_load(1, lambda: asyncio.sleep(0, 2)) == 1


def with_backend(url: str) -> None:
    cache = ScatterhoardCache(url, {"OPTIONS": {"compression": "none", "timeout": 60}})
    assert cache.set("a", 1, None) is True and cache.incr_version("a", delta=1, version=1) == 2
    assert asyncio.run(cache.aincr_version("a", version=2)) == 3 and cache.ttl("a", version=3) is None
    assert cache.incr("b", ignore_key_check=True) == asyncio.run(cache.aincr("c", ignore_key_check=True)) == 1
    assert cache.delete_many(["b", "c", "d"]) == 2
    assert asyncio.run(cache.aset("b", 1)) is True and asyncio.run(cache.adelete_many(["b"])) == 1
    lock, other = cache.lock("l", timeout=600), cache.lock("l", timeout=600)
    assert lock.acquire(token="t") and lock.local.token == b"t" and lock.do_extend(600, replace_ttl=True)
    assert not other.do_acquire(token="u")
    other.do_release(expected_token="t")
    assert not lock.locked()


with_writes()
asyncio.run(with_async_writes())
with_models()
asyncio.run(with_async_models())
for location in URL, "memory://":
    with_copies(location)
    asyncio.run(with_background_load(location))
    with_backend(location)
assert ScatterhoardCache(CLOSED, {"OPTIONS": {"timeout": 0.01}}).get("a", 1) == 1
