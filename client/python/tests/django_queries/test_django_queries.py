"""Cached queries in Django."""

import asyncio
import contextlib
import copy
import datetime as dt
import gc
import io
import os
import pickle
import weakref

import django
import project
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from asgiref.testing import ApplicationCommunicator
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.core.handlers.asgi import ASGIHandler
from django.core.management import CommandError, call_command
from django.db import DataError, connection, connections, transaction
from django.db.backends.postgresql.psycopg_any import DateTimeTZRange, is_psycopg3, sql
from django.db.backends.signals import connection_created
from django.db.models import Case, Count, Exists, F, OuterRef, Prefetch, Subquery, Sum, When, signals
from django.db.models.expressions import RawSQL
from django.db.models.functions import Coalesce, Now, TruncDay
from django.http import HttpResponse
from django.test import AsyncClient, Client, override_settings
from django.test.utils import CaptureQueriesContext
from django.urls import clear_url_caches, path
from django.utils import timezone
from django.views.generic import UpdateView
from loads import in_thread
from query_sites import OPTIONS, Clock, Database, kinds
from servers import PATIENCE, PORT
from shop.models import Book, Label, Product, Shop, Tag, Visit

from scatterhoard import Cache
from scatterhoard.queries import cached, changed, explain, fetch, stats
from scatterhoard.queries._site import site

BACKEND = "scatterhoard.django.ScatterhoardCache"


def use_database(alias, database):
    connections[alias].close()
    connections[alias].settings_dict.update(NAME=database.name, HOST=database.url().partition("host=")[2])


def manage(*arguments):
    call_command(*arguments, stdout=(output := io.StringIO()))
    return output.getvalue()


def elsewhere(function):
    """Calls it on another connection."""

    def call():
        with contextlib.closing(connection):
            return function()

    return in_thread(call).result()


@pytest.fixture(scope="module")
def database(postgres):
    assert is_psycopg3 == (os.environ.get("HOARD_TEST_DRIVER") != "psycopg2")
    with contextlib.closing(Database(postgres)) as database:
        use_database("default", database)
        manage("migrate", "--run-syncdb")
        yield database
        connections.close_all()


@pytest.fixture
def clock(monkeypatch):
    return Clock(monkeypatch)


@pytest.fixture(autouse=True)
def tea(database, node, name, clock):
    options = {"name": name, "timeout": PATIENCE}
    with override_settings(CACHES={"default": {"BACKEND": BACKEND, "LOCATION": node.url(), "OPTIONS": options}}):
        call_command("flush", interactive=False, verbosity=0)
        product = Product.objects.create(shop=Shop.objects.create(name="corner"), name="tea")
        product.tags.create(name="green")
        yield product


def names(queryset=Product.objects):
    return [it.name for it in cached(queryset).order_by("id")]


def twice(call):
    """Returns the result, and the outcomes of the second call."""
    results = [call()]
    explanation = explain(lambda: results.append(call()))
    assert results[0] == results[1]
    return results[0], kinds(explanation)


def test_a_list_with_its_prefetches_is_lazy_and_follows_plain_sql(database, clock):
    def load():
        return [(it.name, [tag.name for tag in it.tags.all()]) for it in products.all()]

    with CaptureQueriesContext(connection) as queries:
        products = cached(Product.objects.filter(shop__name="corner").prefetch_related("tags"))
        assert not queries.captured_queries
        assert twice(load) == ([("tea", ["green"])], ["hit", "hit"])
    assert [it["sql"].startswith("/* cache hit */ SELECT") for it in queries] == [False, False, True, True]
    assert "'corner'" in queries[0]["sql"] and "'corner'" in queries[2]["sql"]
    database.execute("UPDATE shop_tag SET name = 'black'")
    clock.advance()
    assert kinds(explain(products)) == ["hit", "miss"]
    assert load() == [("tea", ["black"])]


def test_all_reads_of_a_queryset_hit(tea):
    products = cached(Product.objects)
    reads = [
        (products.count, 1),
        (products.exists, True),
        (lambda: products.distinct()[:5].count(), 1),
        (lambda: str(products.aggregate(sum=Sum("price"))["sum"]), "3.20"),
        (lambda: products.named("tea").get(), tea),
        (products.first, tea),
        (lambda: products.in_bulk([tea.id, 0]), {tea.id: tea}),
        (lambda: list(products.values_list("shop__name", flat=True)), ["corner"]),
        (lambda: list(products.values("name").annotate(count=Count("tags"))), [{"name": "tea", "count": 1}]),
        (lambda: products.select_related("shop")[0].shop.name, "corner"),
        (lambda: [it.name for it in products.raw("SELECT id, name FROM shop_product WHERE id > %s", [0])], ["tea"]),
        (lambda: list(cached(Product.objects.raw("SELECT * FROM shop_product")).using("default")), [tea]),
        (lambda: fetch("SELECT name FROM shop_product"), [("tea",)]),
        (lambda: list(copy.deepcopy(products).all()), [tea]),
    ]
    for read, expected in reads:
        assert twice(read) == (expected, ["hit"])
    assert twice(pickle.loads(pickle.dumps(products.all())).named("tea").count) == (1, ["hit"])


def test_a_related_manager_keeps_its_joins(tea):
    through = {"product__shop__name": "corner"}
    for tags in (tea.tags, tea.tags.all(), tea.tags.values_list("name")):
        assert str(cached(tags).filter(**through).query) == str(tags.filter(**through).query)
        assert list(cached(tags).filter(**through)) == list(tags.filter(**through))


def test_composed_sql_is_cached():
    with CaptureQueriesContext(connection):
        statement = sql.SQL("SELECT name FROM {}").format(sql.Identifier("shop_tag"))
        assert twice(lambda: fetch(statement)) == ([("green",)], ["hit"])


def test_models_have_the_values_and_types_of_an_uncached_query():
    start = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)
    Product.objects.update(details={"a": [1, None]}, sizes=[1, 2], season=DateTimeTZRange(start, None))
    Book.objects.create(shop=Shop.objects.get(), name="book", author="Ada")

    def described(queryset):
        rows = queryset.annotate(day=TruncDay("created")).order_by("id").values()
        return [
            [(type(it), bytes(it) if isinstance(it, memoryview) else repr(it)) for it in row.values()] for row in rows
        ]

    for zone in ("UTC", "Asia/Tokyo"):
        for model in (Product, Book):
            with timezone.override(zone):
                assert twice(lambda model=model: described(cached(model.objects))) == (
                    described(model.objects),
                    ["hit"],
                )


def test_the_tables_of_subqueries_count(database, clock):
    tags = Tag.objects.filter(name="black")
    products = Product.objects.values_list("id")
    queries = [
        products.annotate(n=Coalesce(Subquery(tags.values("id")[:1]), 0)).values_list("n"),
        products.annotate(n=Case(When(Exists(tags), then=1), default=0)).filter(n=0),
        products.filter(~Exists(tags.filter(product=OuterRef("id")))),
        products.filter(id=0).union(tags.values_list("id")),
        products.annotate(n=RawSQL("WITH t AS (TABLE shop_tag) SELECT max(name) FROM t", [])).values_list("n"),
        products.extra(where=["'black' IN (SELECT name FROM shop_tag)"]),
    ]
    before = [twice(lambda it=it: list(cached(it))) for it in queries]
    database.execute("UPDATE shop_tag SET name = 'black'")
    clock.advance()
    for query, (old, outcomes) in zip(queries, before, strict=True):
        assert outcomes == ["hit"]
        assert old != list(cached(query)) == list(query.all())


def test_explain_names_the_reason_of_each_bypass(caplog):
    products = cached(Product.objects)
    reasons = [
        (products.filter(created__lt=Now()), "function statement_timestamp"),
        (products.order_by("?"), "function random"),
        (products.filter(visit__isnull=True), "table shop_visit is not in the list"),
        (products.prefetch_related("visit_set"), "table shop_visit is not in the list"),
        (lambda: list(products.iterator()), "streams"),
        (transaction.atomic(lambda: list(cached(Product.objects.select_for_update()))), "locks rows"),
        (lambda: products.all().get_or_create(name="tea"), "serves a write"),
    ]
    for query, reason in reasons:
        (found,) = explain(query).reasons
        assert reason in found
    assert str(explain(products.order_by("?"))).startswith("not cached: the result of the function random")
    assert str(explain(lambda: None)) == "not cached: there was no query"
    assert (stats().bypasses, len(caplog.records)) == (8, 3)
    with pytest.raises(TypeError, match="needs a queryset or a manager, not Product"):
        cached(products.get())


def test_explain_lists_the_queries_that_do_not_ask_for_the_cache():
    found = explain(transaction.atomic(lambda: [it.shop.name for it in cached(Product.objects)]))
    assert (kinds(found), found.is_cached, stats().bypasses) == (["miss", "bypass"], False, 0)
    assert found.reasons == ["it does not ask for the cache"] and 'FROM "Shops"' in found.outcomes[1].sql
    with override_settings(CACHES={"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}}):
        assert kinds(explain(lambda: (names(), Tag.objects.count()))) == ["bypass", "bypass"]


def test_a_query_with_the_time_of_the_call_is_not_called_cached(caplog):
    for age in range(3):
        since = timezone.now().replace(microsecond=age + 1) - dt.timedelta(days=7)
        assert "fraction of a second" in explain(Product.objects.filter(created__gte=since)).reasons[0]
    assert (stats().misses, stats().checks, len(caplog.records)) == (0, 0, 1)


def test_writes_never_act_on_cached_rows(database):
    products = cached(Product.objects.filter(name="milk"))
    assert list(products.all()) == []
    database.execute("UPDATE shop_product SET name = 'milk'")
    assert products.all().get_or_create()[1] is False
    assert products.all().delete()[1]["shop.Product"] == 1
    reused = Tag.objects.all()
    reused.create(name="new")
    tags = cached(reused)
    assert tags.get_or_create(name="new")[1] is False
    assert twice(tags.count) == (2, ["hit"])
    assert (len(tags), tags.update(name="a"), {it.name for it in tags}, tags.update.alters_data) == (2, 2, {"a"}, True)


def test_the_statements_that_open_a_connection_have_not_asked_for_the_cache():
    def select_tenant(**_):
        execute("SET search_path = public")

    connection.close()
    connection_created.connect(select_tenant)
    try:
        assert kinds(explain(names)) == ["miss"]
    finally:
        connection_created.disconnect(select_tenant)


def test_the_queries_of_signals_are_not_cached(database):
    def count_tags(**_):
        counts.append(Tag.objects.count())

    counts = []
    signals.post_init.connect(count_tags, Product)
    try:
        names()
        database.execute("INSERT INTO shop_tag (name) VALUES ('new')")
        assert kinds(explain(names)) == ["hit", "bypass"]
    finally:
        signals.post_init.disconnect(count_tags, Product)
    assert counts == [1, 2]


def copy_tag():
    with connection.cursor() as cursor:
        if hasattr(cursor, "copy_expert"):
            cursor.copy_expert("COPY shop_tag (name) FROM STDIN", io.StringIO("new\n"))
        else:
            with cursor.copy("COPY shop_tag (name) FROM STDIN") as rows:
                rows.write_row(["new"])


def execute(*statements):
    with connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)


def call_function():
    execute("CREATE OR REPLACE FUNCTION empty() RETURNS void LANGUAGE sql AS 'DELETE FROM shop_product_tags'")
    list(cached(Product.tags.through.objects))
    with connection.cursor() as cursor:
        cursor.callproc("empty")


def commit_manually():
    transaction.set_autocommit(False)
    Tag.objects.update(name="new")
    transaction.commit()
    transaction.set_autocommit(True)


WRITES = {
    "create": lambda: Tag.objects.create(name="new"),
    "bulk": lambda: Tag.objects.bulk_create([Tag(name="a"), Tag(name="b")]),
    "clear": lambda: Product.objects.get().tags.clear(),
    "cascade": lambda: Shop.objects.all().delete(),
    "atomic": transaction.atomic(lambda: Tag.objects.update(name="new")),
    "manual": commit_manually,
    "raw": lambda: execute("BEGIN", "/* a comment */ update SHOP_TAG set name = 'new'", "COMMIT"),
    "cte": lambda: execute("WITH u AS (UPDATE shop_tag SET name = 'new' RETURNING id) SELECT * FROM u"),
    "many": lambda: connection.cursor().executemany("INSERT INTO shop_tag (name) VALUES (%s)", [["a"], ["b"]]),
    "copy": copy_tag,
    "callproc": call_function,
}


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("reader", ["this process", "another process"])
def test_each_kind_of_commit_is_seen_at_once(write, reader, monkeypatch):
    if reader == "this process":
        monkeypatch.setattr(site().core.store, "ring", lambda _: None)
    else:
        monkeypatch.setattr("scatterhoard._queries.commits.record_commit", lambda _: None)
    tags = Tag.objects.order_by("id").values_list("name", "product")
    before = list(cached(tags))
    WRITES[write]()
    assert before != elsewhere(lambda: list(cached(tags))) == list(tags)


def test_a_rolled_back_row_is_never_cached_and_callbacks_see_the_commit():
    names()
    with transaction.atomic():
        assert kinds(explain(names)) == ["hit"]
        Product.objects.update(name="rolled back")
        assert (names(), elsewhere(names)) == (["rolled back"], ["tea"])
        transaction.set_rollback(True)
    assert names() == ["tea"]
    seen = []
    with transaction.atomic():
        transaction.on_commit(lambda: seen.append(elsewhere(names)))
        with transaction.atomic():
            Product.objects.update(name="coffee")
        assert elsewhere(names) == ["tea"]
    assert seen == [["coffee"]]


def test_a_write_by_a_function_is_not_cached_before_its_commit(database):
    database.execute(
        "CREATE OR REPLACE FUNCTION edit() RETURNS int LANGUAGE sql AS 'UPDATE shop_tag SET name = 7 RETURNING 1'"
    )
    with transaction.atomic():
        execute("SELECT edit() FROM shop_product")
        assert names(Tag.objects) == ["7"]
        transaction.set_rollback(True)
    assert names(Tag.objects) == ["green"]
    execute("SELECT edit() FROM shop_product")
    changed(Tag)
    assert names(Tag.objects) == ["7"]


def test_the_errors_of_a_query_are_those_of_django():
    with pytest.raises(DataError, match="division by zero"):
        list(cached(Product.objects.annotate(ratio=F("id") / 0)))


def test_views_hit_with_atomic_requests_and_in_async_code(monkeypatch):
    def edit(request):
        Product.objects.update(name="coffee")
        return HttpResponse()

    @transaction.non_atomic_requests
    async def show_async(request):
        products = cached(Product.objects.prefetch_related(Prefetch("tags", Tag.objects.all(), "labels")))
        found = [f"{it.name} {it.labels[0].name}" async for it in products]
        return HttpResponse(f"{found[0]} {await products.all().acount()}")

    async def get_async():
        response = await AsyncClient().get("/async")
        await sync_to_async(connections.close_all)()
        return response.content

    views = {"show": lambda _: HttpResponse(names()), "edit": edit, "async": show_async}
    monkeypatch.setattr(project, "urlpatterns", [path(*it) for it in views.items()])
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    with override_settings(ROOT_URLCONF="project"):
        assert twice(lambda: Client().get("/show").content) == (b"tea", ["hit"])
        Client().post("/edit")
        assert Client().get("/show").content == b"coffee"
        assert twice(lambda: asyncio.run(get_async())) == (b"coffee green 1", ["hit"] * 3)
    clear_url_caches()


def test_the_key_has_the_sql_after_all_wrappers_but_no_comment():
    def rewrite(execute, text, *rest):
        return execute(
            text.replace('FROM "shop_tag"', 'FROM "Shops" AS shop_tag') + f" /* {os.urandom(4).hex()} */", *rest
        )

    assert names(Tag.objects) == ["green"]
    with connection.execute_wrapper(rewrite):
        assert twice(lambda: names(Tag.objects)) == (["corner"], ["hit"])


def test_a_class_of_cursors_for_each_connection_is_not_kept():
    factory = connection.connection.cursor_factory
    connection.connection.cursor_factory = traced = type("Traced", (factory,), {})
    names()
    connection.connection.cursor_factory = factory
    traced = weakref.ref(traced)
    gc.collect()
    assert traced() is None


def test_another_database_has_its_own_results_before_during_and_after_migrate(postgres):
    tags = cached(Tag.objects.using("other"))
    assert names(Tag.objects) == ["green"]
    with contextlib.closing(Database(postgres)) as other:
        use_database("other", other)
        with connections["other"].schema_editor() as editor:
            editor.create_model(Tag)
        with transaction.atomic("other"):
            assert "lacks the schema" in explain(tags).reasons[0]
            Tag.objects.using("other").create(name="blue")
        assert "watching 5 of 5 tables" in manage("migrate", "--run-syncdb", "--database=other")
        assert twice(lambda: names(tags)) == (["blue"], ["hit"])
        connections["other"].close()


def test_tests_of_an_application_need_no_cluster_and_no_postgresql(caplog):
    with connections["lite"].schema_editor() as editor:
        editor.create_model(Tag)
    assert twice(lambda: names(Tag.objects.using("lite"))) == ([], ["bypass"])
    assert "they run uncached" in manage("cached_queries", "--database=lite")
    for cache in ({"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}, {"LOCATION": f"127.0.0.1:{PORT + 8}"}):
        with override_settings(CACHES={"default": {"BACKEND": BACKEND} | cache}):
            Product.objects.update(name="coffee")
            assert twice(names) == (["coffee"], ["bypass"])
    with override_settings(SCATTERHOARD_QUERIES={"cache": "missing"}):
        assert names() == ["coffee"]
    reasons = [it.message for it in caplog.records if "a query is not cached" in it.message]
    absent = "not a Scatterhoard cluster"
    assert [it.rpartition(" is ")[2] for it in reasons] == ["SQLite", absent, "unavailable", absent]


def test_the_command_shows_prints_and_removes(database):
    tables = ["Shops", "shop_book", "shop_product", "shop_product_tags", "shop_tag"]
    assert manage("cached_queries") == "".join(f"{it}: watched\n" for it in tables)
    manage("cached_queries", "uninstall")
    manage("flush", "--no-input")
    assert database.execute("SELECT to_regnamespace('scatterhoard_queries')") == [(None,)]
    with pytest.raises(CommandError, match="cached_queries install"):
        manage("cached_queries", "status")
    execute(manage("cached_queries", "sql"))
    assert twice(names) == ([], ["hit"])
    with override_settings(SCATTERHOARD_QUERIES={"models": ["shop.Tag"], **OPTIONS}):
        assert manage("cached_queries", "install") == "shop_tag: watched\n"
    assert database.execute("SELECT count(*) FROM pg_trigger WHERE tgname = 'scatterhoard_mark'") == [(1,)]
    with override_settings(SCATTERHOARD_QUERIES={"models": ["shop"], **OPTIONS}):
        assert "watching 6 of 6 tables" in manage("migrate")
        assert twice(cached(Visit.objects).count) == (0, ["hit"])


def test_migrate_only_warns_if_it_may_not_install(postgres, monkeypatch, capsys):
    with contextlib.closing(Database(postgres)) as other:
        use_database("other", other)
        monkeypatch.setitem(connections["other"].settings_dict, "USER", other.new_role())
        manage("migrate", "--database=other")
        connections["other"].close()
    assert "cannot create the schema scatterhoard_queries: permission denied" in capsys.readouterr().err


def test_migrate_warns_if_only_an_administrator_can_repair_dumps(postgres, monkeypatch, capsys):
    with contextlib.closing(Database(postgres)) as other:
        use_database("other", other)
        manage("migrate", "--run-syncdb", "--database=other")
        connections["other"].close()
        other.execute(f"GRANT ALL ON ALL TABLES IN SCHEMA public TO {(role := other.new_role())}")
        other.execute("REVOKE SELECT ON scatterhoard_queries.marks FROM PUBLIC")
        monkeypatch.setitem(connections["other"].settings_dict, "USER", role)
        manage("migrate", "--database=other", "--verbosity=0")
        connections["other"].close()
    warning = capsys.readouterr().err
    assert "pg_dump by other roles fails" in warning and "cached_queries sql" in warning


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        (["shop"], "must be a dict"),
        ({"models": "shop"}, "must be a list"),
        ({"models": ["shops"]}, "'shops' is neither an installed app nor a model"),
        ({"models": ["shop.Order"]}, "doesn't have a 'Order' model"),
        ({"MODELS": ["shop"]}, "unknown option MODELS; there are models"),
        ({"ttl": "10"}, "ttl must be seconds"),
    ],
)
def test_a_bad_setting_is_named(setting, message):
    with override_settings(SCATTERHOARD_QUERIES=setting), pytest.raises(ImproperlyConfigured, match=message):
        site()


# Saving cached instances


def refreshed_from_cache():
    if django.VERSION < (5, 1):
        pytest.skip("it has no from_queryset")
    (product := Product.objects.get()).refresh_from_db(from_queryset=cached(Product.objects))
    return product


CACHED_INSTANCES = {
    "get": lambda: cached(Product.objects).get(),
    "async": lambda: async_to_sync(cached(Product.objects).aget)(),
    "only": lambda: cached(Product.objects).only("name", "price").get(),
    "raw": lambda: cached(Product.objects.raw("SELECT * FROM shop_product"))[0],
    "joined": lambda: cached(Product.objects.select_related("shop")).get().shop,
    "prefetched": lambda: cached(Product.objects.prefetch_related("tags")).get().tags.all()[0],
    "cached prefetch": lambda: Product.objects.prefetch_related(Prefetch("tags", cached(Tag.objects), "on"))[0].on[0],
    "pickled": lambda: pickle.loads(pickle.dumps(cached(Product.objects).get())),
    "copied": lambda: copy.copy(cached(Product.objects).get()),
    "own methods": lambda: cached(Label.objects).get(),
    "refreshed": refreshed_from_cache,
}


@pytest.mark.parametrize("read", CACHED_INSTANCES)
def test_a_task_cannot_save_all_fields_of_a_cached_instance(database, read):
    CACHED_INSTANCES[read]()
    database.execute("UPDATE shop_product SET price = 7")
    instance = CACHED_INSTANCES[read]()
    instance.name = "coffee"
    instance.save(update_fields=["name"])
    instance.refresh_from_db(fields=["name"])
    for save in instance.save, async_to_sync(instance.asave):
        with pytest.raises(ValueError, match=f"this {type(instance).__name__} is from a cached queryset"):
            save()
    instance.refresh_from_db()
    instance.save()
    assert (instance.name, Product.objects.get().price, instance.save.alters_data) == ("coffee", 7, True)


def test_a_test_without_a_cluster_cannot_save_a_cached_instance_either():
    without = override_settings(CACHES={"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}})
    with without, pytest.raises(ValueError, match="update_fields"):
        cached(Product.objects).get().save()


def test_copies_and_the_instances_of_uncached_reads_can_be_saved(tea):
    def load_shop(instance, **_):
        instance.first_shop = Shop.objects.get()

    products = cached(Product.objects)
    signals.post_init.connect(load_shop, Product)
    try:
        product = products.get()
    finally:
        signals.post_init.disconnect(load_shop, Product)
    with transaction.atomic():
        uncached = [product.shop, product.first_shop, cached(tea.shop.product_set).get().shop, *products.iterator()]
        uncached += products.select_for_update().get(), products.get_or_create()[0], products.update_or_create()[0]
        for instance in uncached:
            instance.save()
    product.pk = None
    product.save()
    product.save()
    assert products.count() == 2


class Rename(UpdateView):
    queryset = cached(Product.objects.all())
    fields = ("name",)
    success_url = "/"

    def render_to_response(self, context):
        return HttpResponse(context["object"].name)


def post_by_asgi(url, body):
    async def post():
        headers = [(b"content-type", b"application/x-www-form-urlencoded")]
        server = ApplicationCommunicator(ASGIHandler(), dict(type="http", method="POST", path=url, headers=headers))
        await server.send_input({"type": "http.request", "body": body.encode()})
        start = await server.receive_output(PATIENCE)
        await server.wait(PATIENCE)
        return start["status"]

    return asyncio.run(post())


def post_by_wsgi(url, body):
    return Client().post(url, body, "application/x-www-form-urlencoded").status_code


@pytest.fixture
def routes(monkeypatch):
    patterns = [path("rename/<pk>", Rename.as_view()), path("search", lambda _: HttpResponse(names()))]
    monkeypatch.setattr(project, "urlpatterns", patterns)
    with override_settings(ROOT_URLCONF="project"):
        yield
    clear_url_caches()


@pytest.mark.parametrize("post", [post_by_wsgi, post_by_asgi])
@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_generic_view_keeps_the_commit_of_another_program(database, tea, routes, monkeypatch, post, is_atomic):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", is_atomic)
    assert twice(lambda: Client().get(f"/rename/{tea.pk}").content) == (b"tea", ["hit"])
    database.execute("UPDATE shop_product SET price = 7")
    assert post(f"/rename/{tea.pk}", "name=coffee") == 302
    assert Product.objects.values_list("name", "price").get() == ("coffee", 7)
    with pytest.raises(ValueError, match="update_fields"):
        cached(Product.objects).get().save()


def test_a_post_still_hits_but_sees_each_commit(database, routes):
    assert twice(lambda: Client().post("/search").content) == (b"tea", ["hit"])
    database.execute("UPDATE shop_product SET name = 'coffee'")
    assert [Client().get("/search").content, Client().post("/search").content] == [b"tea", b"coffee"]


# Loaders in transactions


def tag_name(alias):
    return caches["default"].get_or_set("tag", Tag.objects.using(alias).values_list("name", flat=True).first)


@pytest.fixture(params=["default", "lite"])
def alias(request):
    if Tag._meta.db_table not in connections[request.param].introspection.table_names():
        with connections[request.param].schema_editor() as editor:
            editor.create_model(Tag)
    Tag.objects.using(request.param).get_or_create(name="green")
    yield request.param
    if request.param == "lite":
        connections["lite"].cursor().execute("DROP TABLE shop_tag")


def test_get_or_set_stores_no_row_of_a_transaction_that_has_written(alias):
    cache, lazy = caches["default"], Tag.objects.using(alias).values_list("name", flat=True)
    with transaction.atomic(alias):
        Tag.objects.using(alias).update(name="never committed")
        assert cache.get_or_set("page", lambda: tag_name(alias)) == "never committed"
        assert list(cache.get_or_set("lazy", lazy.all)) == list(cache.get_or_set("given", lazy)) == ["never committed"]
        assert (cache.get_or_set("count", 0), cache.get_or_set("made", lambda: 1)) == (0, 1)
        transaction.set_rollback(True, alias)
    assert sorted(cache.keys("*")) == ["count", "made"]
    with transaction.atomic(alias):
        assert tag_name(alias) == cache.get("tag") == "green"


def test_a_cached_function_stores_no_row_of_a_transaction_that_has_written(name):
    first = Cache("memory://", name).cached(name="first")(lambda: Tag.objects.first().name)
    with transaction.atomic():
        Tag.objects.update(name="never committed")
        assert first() == "never committed"
        transaction.set_rollback(True)
    assert first() == "green"


def test_get_or_set_stores_the_result_of_a_loader_that_commits(alias):
    cache = caches["default"]
    cache.get_or_set("new", lambda: Tag.objects.using(alias).get_or_create(name="a")[0].name)
    assert cache.get("new") == "a"


def test_get_or_set_does_not_store_the_result_of_a_loader_that_writes(alias):
    cache = caches["default"]
    with transaction.atomic(alias):
        assert cache.get_or_set("new", lambda: Tag.objects.using(alias).create(name="a").name) == "a"
    assert cache.get("new") is None
    assert cache.get_or_set("new", lambda: Tag.objects.using(alias).create(name="b").name) == cache.get("new") == "b"


def test_get_or_set_stores_no_row_of_a_savepoint_that_was_rolled_back(alias):
    def load():
        with transaction.atomic(alias), transaction.atomic(alias):
            row = Tag.objects.using(alias).create(name="never committed")
            transaction.set_rollback(True, alias)
        return row.name

    assert caches["default"].get_or_set("new", load) == "never committed"
    assert caches["default"].get("new") is None


def test_get_or_set_distrusts_a_transaction_that_began_before_the_backend_existed():
    def edit():
        with transaction.atomic():
            vars(connections["default"])["_scatterhoard_observers"].clear()
            Tag.objects.update(name="never committed")
            tag_name("default")
            transaction.set_rollback(True)

    elsewhere(edit)
    assert tag_name("default") == "green"
