"""Workloads for Python libraries. Each returns its operation; ../checks.py describes the result of each kind."""

import itertools
import json
import os
import random
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import celery
import limits
import redis
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches

NODE = int(os.environ["NODE_NUMBER"])
URL, CLUSTER_URL = os.environ["REDIS_URL"], os.environ.get("CLUSTER_URL")
LOCK_SECONDS, RATE_LIMIT = int(os.environ["LOCK_SECONDS"]), int(os.environ["RATE_LIMIT"])
WORKLOADS = []

settings.configure(
    SECRET_KEY="test",
    CACHES={
        "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL, "TIMEOUT": 3600},
        "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL, "TIMEOUT": 3600},
    },
)


def workload(name, kind, *args):
    def register(create):
        if CLUSTER_URL or not name.startswith("RedisCluster"):
            WORKLOADS.append((name, kind, lambda: create(*args)))
        return create

    return register


@workload("redis-py pipeline", "counter")
def pipeline():
    client = redis.from_url(URL)
    return lambda: client.pipeline().incr("pipeline:a").incr("pipeline:b").execute()


@workload("redis-py WATCH", "counter")
def watch():
    client, keys = redis.from_url(URL), ["watch:a", "watch:b"]

    def increment(pipe):
        values = [int(pipe.get(key) or 0) + 1 for key in keys]
        pipe.multi()
        pipe.mset(dict(zip(keys, values)))
        return values

    return lambda: client.transaction(increment, *keys, value_from_callable=True)


@workload("redis-py pub/sub", "messages")
def pubsub():
    client, numbers = redis.from_url(URL), itertools.count()
    subscriber = client.pubsub()
    subscriber.subscribe("news")

    def exchange():
        client.publish("news", json.dumps([NODE, next(numbers)]))
        return [json.loads(it["data"]) for it in iter(subscriber.get_message, None) if it["type"] == "message"]

    return exchange


@workload("RedisCluster script", "counter")
def cluster_script():
    client = redis.RedisCluster.from_url(CLUSTER_URL)
    script = client.register_script("return {redis.call('incr', KEYS[1]), redis.call('incr', KEYS[2])}")
    return lambda: script(keys=["{script}a", "{script}b"])


@workload("RedisCluster transaction", "counter")
def cluster_transaction():
    client = redis.RedisCluster.from_url(CLUSTER_URL)

    def increment():
        with client.pipeline(transaction=True) as pipe:
            return pipe.incr("{multi}a").incr("{multi}b").execute()

    return increment


def critical_section():
    entered = time.monotonic()
    time.sleep(0.03)
    return [entered, time.monotonic()]


@workload("redis-py lock", "lock", lambda: redis.from_url(URL))
@workload("django-redis lock", "lock", lambda: caches["django-redis"])
def lock(connect):
    client = connect()

    def hold():
        held = client.lock("lock", timeout=LOCK_SECONDS)
        if not held.acquire(blocking=False):
            return None
        section = critical_section()
        try:
            held.reacquire()
            held.release()
        except redis.exceptions.LockNotOwnedError:
            pass  # It has expired during an outage, or the release was sent twice.
        return section

    return hold


@workload("Laravel's lock commands", "lock")
def laravel_lock():
    client = redis.from_url(URL, protocol=2)
    release = 'if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end'

    def hold():
        owner = uuid.uuid4().hex
        if not client.set("laravel", owner, ex=LOCK_SECONDS, nx=True):
            return None
        assert client.eval(release, 1, "laravel", "another owner") == 0
        section = critical_section()
        client.eval(release, 1, "laravel", owner)
        assert client.get("laravel") != owner.encode()
        return section

    return hold


@workload("Django incr", "counter")
def django_incr():
    caches["default"].add("incr", 0)
    return lambda: [caches["default"].incr("incr")]


# A shared counter loses increments: after INDOUBT, django-redis uses GET and SET
# (docs/migrate/migration.md, "Libraries").
@workload("django-redis incr", "session")
def django_redis_incr():
    caches["django-redis"].add(f"incr:{NODE}", 0)
    return lambda: caches["django-redis"].incr(f"incr:{NODE}")


@workload("Django set_many", "session", "default")
@workload("django-redis set_many", "session", "django-redis")
def cache_set_many(alias):
    cache, shared, own = caches[alias], [f"{alias}:{name}" for name in "abc"], f"{alias}:{NODE}"

    def update():
        found = cache.get_many([own, *shared])
        assert len({found.get(key) for key in shared}) == 1, f"partial set_many: {found}"
        number = found.get(own, 0) + 1
        cache.set_many({own: number} | dict.fromkeys(shared, (NODE, number)))
        return number

    return update


class SessionUnavailable(Exception):
    """Django returns an empty session after any error. If the session is lost, the workload makes no progress."""


@workload("Django sessions", "session")
def sessions():
    first = SessionStore()
    first["visits"] = 0
    first.create()

    def visit():
        session = SessionStore(first.session_key)
        if "visits" not in session:
            raise SessionUnavailable
        session["visits"] += 1
        session.save()
        return session["visits"]

    return visit


@workload("Celery results", "session")
def celery_results():
    app, worker = celery.Celery(broker="memory://", backend=URL), ThreadPoolExecutor(1)
    previous = str(uuid.uuid4())

    def finish(task, number):
        # Usually the caller has subscribed after this time, and gets the result as a message.
        time.sleep(0.05)
        app.backend.mark_as_done(task, number)

    def run_task():
        nonlocal previous
        task, stored = str(uuid.uuid4()), app.backend.get_task_meta(previous, cache=False)["result"]
        finished = worker.submit(finish, task, (stored or 0) + 1)
        try:
            number = app.AsyncResult(task).get(timeout=2)
        finally:
            finished.result()
        previous = task
        return number

    return run_task


@workload("limits fixed window", "limit", limits.strategies.FixedWindowRateLimiter)
@workload("limits moving window", "limit", limits.strategies.MovingWindowRateLimiter)
@workload("limits sliding window counter", "limit", limits.strategies.SlidingWindowCounterRateLimiter)
def rate_limit(strategy):
    limiter, numbers = strategy(limits.storage.storage_from_string(URL)), itertools.count(1)

    def request():
        # New users appear all the time, and those from before a kill return.
        user = random.randrange(next(numbers)) // 2
        return [user, limiter.hit(limits.RateLimitItemPerDay(RATE_LIMIT), strategy.__name__, str(user))]

    return request
