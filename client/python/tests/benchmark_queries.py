"""Compares whole calls of Django: cached queries, cachalot on Redis, and no cache. Starts a node, Redis and PostgreSQL.

Each contender has its own process and database. Each round measures all in turn, so that a change of the machine's
speed affects all. Times are the medians of all calls. HOARD_BIN is the path of `hoard`.
"""

import argparse
import contextlib
import itertools
import multiprocessing
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

TESTS = Path(__file__).resolve().parent
sys.path += [str(it) for it in (TESTS.parent / "src", TESTS / "django_queries", TESTS.parents[2] / "tests/sql")]
sys.path.append(str(TESTS.parents[2] / "tests/launch/python"))

import django  # noqa: E402
from django.conf import settings  # noqa: E402
from django.core.management import call_command  # noqa: E402
from django.db.models import Count, Sum  # noqa: E402
from postgres import Postgres  # noqa: E402
from query_sites import Database  # noqa: E402
from servers import PORT, Node, is_listening, until  # noqa: E402

ROWS_COUNT = 20_000
CALLS_COUNT = 5
# The options of cached queries. "not near" reads each result from the cluster, as at the first call of a process.
OURS = {"near_bytes": {"near_bytes": 64 << 20}, "default": {}, "not near": {}}
CONTENDERS = ["plain", "cachalot", *OURS]


def configure(contender, database, node):
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{PORT + 1}"}
    app = {"plain": [], "cachalot": ["cachalot"]}.get(contender, ["scatterhoard.queries"])
    host = database.url().partition("host=")[2]
    settings.configure(
        INSTALLED_APPS=["shop", *app],
        DATABASES={
            "default": {"ENGINE": "django.db.backends.postgresql", "NAME": database.name, "USER": "app", "HOST": host}
        },
        CACHES={"default": cache},
        SCATTERHOARD_QUERIES={"models": ["shop"], "urls": node.url(), **OURS.get(contender, {})},
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
        USE_TZ=True,
    )
    django.setup()
    call_command("migrate", "--run-syncdb", verbosity=0)


def cases(contender, database):
    """Returns pairs of an unmeasured preparation and a call."""
    from shop.models import Product, Shop, Tag

    from scatterhoard.queries import _site, cached

    if contender == "not near":
        _site.site().core.store._results._core().near.put = lambda *_, **__: None
    read = cached if contender in OURS else lambda it: it
    shops = Shop.objects.bulk_create(Shop(name=f"shop {it}") for it in range(ROWS_COUNT // 20))
    Product.objects.bulk_create(Product(shop=it, name="tea") for it in shops for _ in range(20))
    tag, ids = Tag.objects.create(name="tag"), itertools.cycle(range(2, ROWS_COUNT))
    other = database.connect()
    other.execute("ANALYZE; SET synchronous_commit = off")
    # As after some hours without writes, so that results do not expire.
    if contender in OURS:
        other.execute("UPDATE scatterhoard_queries.marks SET created = now() - interval '1 day'")

    def nothing():
        pass

    def change():
        tag.save()

    return {
        "hit: row by key": (nothing, lambda: read(Product.objects).get(id=1)),
        "hit: 20 joined rows": (nothing, lambda: list(read(Product.objects).select_related("shop").filter(shop=7))),
        "hit: grouping 20,000 rows": (
            nothing,
            lambda: list(read(Product.objects).values("name").annotate(Count("id"), Sum("price"))),
        ),
        "miss: row by key": (nothing, lambda: read(Product.objects).get(id=next(ids))),
        "a write before each call": (change, lambda: read(Tag.objects).get(id=tag.id)),
        "UPDATE without Django": (nothing, lambda: other.execute("UPDATE shop_tag SET name = 'tag'", prepare=False)),
        "SELECT without Django": (nothing, lambda: other.execute("SELECT * FROM shop_tag WHERE id = 1", prepare=False)),
    }


def serve(contender, database, node, pipe):
    configure(contender, database, node)
    pipe.send(list(found := cases(contender, database)))
    for name in iter(pipe.recv, None):
        (prepare, call), times = found[name], []
        # The first call finds the caches of the processor cold.
        for _ in range(1 + CALLS_COUNT):
            prepare()
            start = time.perf_counter()
            call()
            times.append(time.perf_counter() - start)
        pipe.send(times[1:])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--redis", default="redis-server", help="path of redis-server")
    parser.add_argument("--rounds", type=int, default=200)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        postgres = stack.enter_context(contextlib.closing(Postgres(folder / "postgres.log")))
        stack.callback((node := Node(folder, 0)).kill)
        command = [options.redis, "--bind", "127.0.0.1", "--port", str(PORT + 1), "--save", ""]
        stack.callback(subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL).kill)
        until(lambda: node.is_ready() and is_listening(PORT + 1))
        pipes = {}
        for contender in CONTENDERS:
            pipes[contender], theirs = multiprocessing.Pipe()
            arguments = contender, Database(postgres), node, theirs
            process = multiprocessing.get_context("fork").Process(target=serve, args=arguments)
            process.start()
            stack.callback(process.kill)
            theirs.close()
            names = pipes[contender].recv()
        print(f"{'milliseconds':28}" + "".join(f"{it:>12}" for it in CONTENDERS))
        for name in names:
            times = {it: [] for it in CONTENDERS}
            for _, (contender, pipe) in itertools.product(range(options.rounds), pipes.items()):
                pipe.send(name)
                times[contender] += pipe.recv()
            print(f"{name:28}" + "".join(f"{1000 * statistics.median(it):12.3f}" for it in times.values()), flush=True)


if __name__ == "__main__":
    main()
