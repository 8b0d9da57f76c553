"""Fixtures. A test that uses `connect` runs with `Cache` and with `AsyncCache`."""

import asyncio
import contextlib
import uuid

import pytest
from mysql_server import MySql
from postgres import Postgres
from servers import PATIENCE, PORT, Cluster, Node, Relay, start_thread, until

import scatterhoard
from scatterhoard._connection.link import Link

# No test that needs an answer or a lease must lose it because the machine is busy.
PATIENT = {"timeout": PATIENCE, "lease": 2 * PATIENCE}


class Blocking:
    """An `AsyncCache` or `AsyncWrites` with blocking methods."""

    def __init__(self, cache, loop):
        self._cache, self._loop = cache, loop

    def stats(self):
        return self._cache.stats()

    def __getattr__(self, name):
        def call(*args, **kwargs):
            if name.startswith(("get_or_load", "load")):
                *others, loader = args
                args = *others, lambda *keys: asyncio.to_thread(loader, *keys)
            method = getattr(self._cache, "aclose" if name == "close" else name)
            return asyncio.run_coroutine_threadsafe(method(*args, **kwargs), self._loop).result()

        return call


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("node"), 0, "--partitions", "4") as node:
        until(node.is_ready)
        yield node


@pytest.fixture(scope="session")
def _cluster(tmp_path_factory):
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("cluster"))) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _as_in_separate_processes(request, monkeypatch):
    """Each cache has its own connection, to the first address that works."""
    if not request.node.get_closest_marker("shared"):
        monkeypatch.setattr(Link, "shared", lambda route, runtime: Link(route, runtime.sibling()))
        monkeypatch.setattr("scatterhoard._connection.channel.spread", list)


@pytest.fixture
def cluster(_cluster):
    _cluster.wait_until_ready()
    return _cluster


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


@pytest.fixture
def relay(node):
    with contextlib.closing(Relay(("127.0.0.1", PORT + 9), node.port)) as relay:
        yield relay


@pytest.fixture
def name():
    return "n" + uuid.uuid4().hex[:7]


@pytest.fixture(scope="session")
def loop():
    loop = asyncio.new_event_loop()
    start_thread(loop.run_forever)
    yield loop
    loop.call_soon_threadsafe(loop.stop)


@pytest.fixture(params=["threads", "asyncio"])
def connect(request, node, name, loop):
    """Creates caches with the same name. Each stands for a process."""
    caches = []

    def connect(urls=None, **options):
        kind = scatterhoard.Cache if request.param == "threads" else scatterhoard.AsyncCache
        cache = kind(urls or node.url(), name, **PATIENT | options)
        caches.append(cache if request.param == "threads" else Blocking(cache, loop))
        return caches[-1]

    yield connect
    for cache in caches:
        with contextlib.suppress(scatterhoard.InDoubt):
            cache.close()


@pytest.fixture
def cache(node, name):
    with scatterhoard.Cache(node.url(), name, near_bytes=1 << 20, **PATIENT) as cache:
        yield cache


@pytest.fixture(scope="session")
def postgres(tmp_path_factory):
    with contextlib.closing(Postgres(tmp_path_factory.mktemp("postgres") / "log")) as postgres:
        yield postgres


@pytest.fixture(scope="session")
def mysql(tmp_path_factory):
    with contextlib.closing(MySql(tmp_path_factory.mktemp("mysql") / "log")) as mysql:
        yield mysql
