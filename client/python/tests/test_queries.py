"""Cached queries with plain SQL and SQLAlchemy, on both drivers."""

import asyncio
import contextlib
import datetime as dt
import logging
import threading
from decimal import Decimal

import psycopg
import psycopg2.extras
import psycopg2.pool
import psycopg_pool
import pytest
import sqlalchemy as sa
from loads import in_thread
from psycopg.types.json import set_json_loads
from query_sites import OPTIONS, STALENESS, Clock, Database, kinds
from servers import PATIENCE, PORT, until
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import create_async_engine

from scatterhoard import Queries
from scatterhoard._queries import drivers, memo, reader
from scatterhoard._statements import effect_of

TABLES = ["shops", "products"]
NAMES = "SELECT name FROM products ORDER BY id"


class Base(orm.DeclarativeBase):
    pass


class Shop(Base):
    __tablename__ = "shops"
    id = orm.mapped_column(sa.Integer, primary_key=True)
    products = orm.relationship("Product", order_by="Product.id")


class Product(Base):
    __tablename__ = "products"
    id = orm.mapped_column(sa.Integer, primary_key=True)
    shop = orm.mapped_column(sa.ForeignKey("shops.id", ondelete="CASCADE"))
    name = orm.mapped_column(sa.Text)
    price = orm.mapped_column(sa.Numeric(5, 2))


@pytest.fixture
def clock(monkeypatch):
    return Clock(monkeypatch)


@pytest.fixture
def database(postgres):
    with contextlib.closing(Database(postgres)) as database:
        database.execute(
            """CREATE TABLE shops (id int PRIMARY KEY); INSERT INTO shops VALUES (1);
            CREATE TABLE products (id int PRIMARY KEY, shop int REFERENCES shops ON DELETE CASCADE, name text,
                price numeric(5, 2));
            INSERT INTO products VALUES (1, 1, 'tea', 3.20)"""
        )
        yield database


@pytest.fixture
def new_queries(node, name, database, clock):
    with contextlib.ExitStack() as stack:

        def create(urls=None, tables=TABLES, **options):
            queries = stack.enter_context(Queries(urls or node.url(), tables=tables, name=name, **OPTIONS | options))
            queries.install(database.connection)
            return queries

        yield create


@pytest.fixture
def queries(new_queries):
    return new_queries()


@pytest.fixture(params=["psycopg", "psycopg2"])
def driver(request):
    return request.param


@pytest.fixture
def new_pool(driver, database):
    with contextlib.ExitStack() as stack:

        def create(role="app", size=1, **options):
            if driver == "psycopg":
                pool = psycopg_pool.ConnectionPool(database.url(role), min_size=size, kwargs=options, open=False)
                return stack.enter_context(pool)
            pool = psycopg2.pool.ThreadedConnectionPool(size, size, database.url(role), **options)
            stack.callback(pool.closeall)
            return pool

        yield create


@pytest.fixture
def pool(new_pool):
    return new_pool()


@pytest.fixture
def engine(driver, database, queries):
    engine = sa.create_engine(database.url().replace("postgres:", f"postgresql+{driver}:"))
    queries.attach(engine)
    yield engine
    engine.dispose()


def outcome(queries, pool, sql=NAMES, params=None):
    """Returns the rows, and "hit", "miss" or the reason of the bypass."""
    rows = []
    (only,) = queries.explain(lambda: rows.extend(queries.fetch(pool, sql, params))).outcomes
    return rows, only.reason or only.kind


def uncached(pool, sql, params=None):
    connection = pool.getconn()
    with connection.cursor() as cursor:
        cursor.execute(sql, params)
        rows = cursor.fetchall() if cursor.description else []
    connection.commit()
    pool.putconn(connection)
    return rows


def test_a_result_is_shared_and_follows_plain_sql_within_the_bound(new_queries, new_pool, database, clock):
    first, second, pool = new_queries(), new_queries(), new_pool()
    assert outcome(first, pool) == ([("tea",)], "miss")
    assert outcome(first, pool) == outcome(second, pool) == ([("tea",)], "hit")
    clock.advance()
    assert outcome(first, pool) == ([("tea",)], "hit")
    database.execute("UPDATE products SET name = 'coffee'")
    clock.advance(STALENESS - 1)
    assert outcome(first, pool) == ([("tea",)], "hit")
    clock.advance(1)
    assert outcome(first, pool) == ([("coffee",)], "miss")
    assert (first.stats().hits, first.stats().misses, first.stats().bypasses) == (3, 2, 0)


def test_a_hit_sends_nothing_to_the_database(queries, new_pool, database):
    database.execute(f"GRANT SELECT ON products TO {(role := database.new_role())}")
    pool = new_pool(role)
    last_statement = "SELECT max(query_start) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND datname = %s"
    outcome(queries, pool)
    before = database.execute(last_statement, [database.name])
    assert outcome(queries, pool)[1] == "hit"
    assert database.execute(last_statement, [database.name]) == before


def test_with_near_bytes_a_hit_sends_nothing_to_the_cluster(new_queries, pool, relay):
    queries = new_queries(relay.url, near_bytes=1 << 20)

    def hits_without_a_read():
        before = relay.requests.count(b"HOARD.GET")
        return outcome(queries, pool)[1] == "hit" and relay.requests.count(b"HOARD.GET") == before

    until(hits_without_a_read)


def test_the_bell_of_another_process_ends_the_trust(new_queries, pool, database, monkeypatch):
    one, other = new_queries(), new_queries()
    outcome(one, pool)
    database.execute("UPDATE products SET name = 'coffee'")
    monkeypatch.setattr("scatterhoard._queries.commits.record_commit", lambda _: None)
    assert outcome(one, pool)[0] == [("tea",)]
    other.changed("products")
    assert outcome(one, pool)[0] == [("coffee",)]
    with pytest.raises(ValueError, match="'orders' is not watched"):
        other.changed("orders")


def test_a_process_sees_its_own_commit_without_the_bell(queries, pool, monkeypatch):
    outcome(queries, pool)
    monkeypatch.setattr(queries._core.store, "ring", lambda _: None)
    assert queries.fetch(pool, "UPDATE products SET name = %s RETURNING id", ["coffee"]) == [(1,)]
    assert outcome(queries, pool)[0] == [("coffee",)]
    queries.fetch(pool, "DELETE FROM shops")
    assert outcome(queries, pool)[0] == []


@pytest.mark.parametrize("sql", ["DELETE FROM jobs WHERE id = 1", "DELETE FROM regions", "TRUNCATE jobs"])
def test_an_unrelated_deletion_ends_no_check(queries, pool, database, monkeypatch, sql):
    database.execute(
        """CREATE TABLE jobs (id int, product int REFERENCES products ON DELETE CASCADE);
        CREATE TABLE regions (id int PRIMARY KEY); ALTER TABLE shops ADD region int REFERENCES regions"""
    )
    both, rung = "SELECT name FROM products, shops", []
    outcome(queries, pool, both)
    checks_count = queries.stats().checks
    monkeypatch.setattr(queries._core.store, "ring", rung.append)
    queries.fetch(pool, sql)
    assert (outcome(queries, pool, both)[1], queries.stats().checks, rung) == ("hit", checks_count, [])


@pytest.mark.parametrize(
    ("action", "sql"),
    [
        ("ON DELETE CASCADE", 'DELETE FROM "All Regions"'),
        ("ON DELETE SET NULL", 'WITH gone AS (DELETE FROM public."All Regions") SELECT 1'),
        ("ON DELETE SET DEFAULT", 'MERGE INTO "All Regions" USING (SELECT) one ON true WHEN MATCHED THEN DELETE'),
        ("", 'TRUNCATE "All Regions" CASCADE'),
    ],
)
def test_a_deletion_is_seen_at_once_along_a_chain_of_foreign_keys(queries, pool, database, action, sql):
    database.execute(
        """CREATE TABLE "All Regions" (id int PRIMARY KEY); INSERT INTO "All Regions" VALUES (1);
        CREATE TABLE towns (id int PRIMARY KEY REFERENCES "All Regions" ON DELETE CASCADE);
        INSERT INTO towns VALUES (1)"""
    )
    queries.fetch(pool, "DELETE FROM towns WHERE id = 0")
    queries.fetch(pool, f"ALTER TABLE shops ADD town int REFERENCES towns {action}; UPDATE shops SET town = 1")
    assert outcome(queries, pool, "SELECT id FROM shops WHERE town = 1")[0] == [(1,)]
    queries.fetch(pool, sql)
    assert outcome(queries, pool, "SELECT id FROM shops WHERE town = 1")[0] == []


def test_a_deletion_ends_all_checks_if_the_foreign_keys_cannot_be_read(queries, new_pool, database):
    database.execute(f"GRANT ALL ON shops, products TO {(role := database.new_role())}")
    database.execute("REVOKE SELECT ON pg_constraint FROM PUBLIC")
    pool = new_pool(role)
    assert outcome(queries, pool) == ([("tea",)], "miss")
    queries.fetch(pool, "DELETE FROM shops")
    assert outcome(queries, pool) == ([], "miss")


@pytest.mark.parametrize(
    "value",
    [
        "1::int2, 9007199254740993, 1.10, 'NaN'::numeric::text, 0.1::float4, 1e300::float8, true, NULL, '', 'ü\\'",
        "'\\x00ff'::bytea, ''::bytea, '0e7e5c3c-6d6e-4d3b-9f3a-000000000001'::uuid, '10.0.0.1/8'::inet, B'101'",
        "date '2020-02-29', time '10:00', timetz '10:00+02', date '2020-01-01' + interval '0.5', interval '1 day 1 s'",
        "timestamptz '2020-10-25 00:30Z', '{\"b\": [1, 2.5, null], \"a\": {}}'::json, '[1]'::jsonb, 'null'::jsonb",
        "int4range(1, 5), 'empty'::daterange, numrange(NULL, 1.5), '{{1, 2}, {3, NULL}}'::int[], '{}'::text[], (1, 2)",
    ],
)
def test_rows_have_their_exact_types(queries, new_pool, value):
    pool, sql = new_pool(options="-c TimeZone=Europe/Berlin"), f"SELECT {value} FROM products"

    def described(rows):
        return [(type(it), it.tobytes() if isinstance(it, memoryview) else repr(it)) for it in rows[0]]

    expected = described(uncached(pool, sql))
    for kind in ("miss", "hit"):
        rows, found = outcome(queries, pool, sql)
        assert (described(rows), found) == (expected, kind)


def test_each_reader_converts_with_its_own_adapters(queries, new_pool, driver):
    sql, plain, exact = "SELECT '[1.10]'::jsonb FROM products", new_pool(), new_pool()
    connection = exact.getconn()
    if driver == "psycopg":
        set_json_loads(lambda text: bytes(text).decode(), connection)
    else:
        psycopg2.extras.register_default_jsonb(connection, loads=str)
    exact.putconn(connection)
    rows, _ = outcome(queries, plain, sql)
    rows[0][0].append("changed by the caller")
    assert outcome(queries, plain, sql) == ([([1.1],)], "hit")
    assert outcome(queries, exact, sql) == ([("[1.10]",)], "hit")


def test_parameters_that_look_alike_have_their_own_results(queries, pool):
    sql = "SELECT %s FROM products"
    for value in (1, "1", 1.5, Decimal("1.5"), Decimal("1.50"), True, None, "NULL", [1], "{1}", dt.date(2020, 1, 1)):
        expected = repr(uncached(pool, sql, [value]))
        assert [repr(outcome(queries, pool, sql, [value])[0]) for _ in range(2)] == [expected, expected]
    assert outcome(queries, pool, "SELECT %(a)s, %(b)s FROM products", {"b": 1, "a": 2}) == ([(2, 1)], "miss")


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT coalesce((SELECT count(*) FROM shops), 0) FROM products",
        "SELECT name FROM products WHERE NOT EXISTS (SELECT FROM ONLY public.SHOPS s WHERE s.id = 2);",
        'SELECT id FROM products UNION ALL (TABLE "public" . "shops") ORDER BY 1',
        "WITH s AS (SELECT count(*) n FROM shops) SELECT n FROM products, s",
        "SELECT count(*) -- it's\nFROM products, /* \" */ shops WHERE name <> E'\\' FROM x' AND name <> '--'",
        "SELECT count(*) FROM (products CROSS JOIN shops) WHERE price>=-1 AND length(upper(name)) = 3",
    ],
)
def test_all_tables_of_a_statement_count(queries, pool, database, clock, sql):
    before = outcome(queries, pool, sql)[0]
    assert outcome(queries, pool, sql) == (before, "hit")
    database.execute("INSERT INTO shops VALUES (2)")
    clock.advance()
    assert before != outcome(queries, pool, sql)[0] == uncached(pool, sql)


def test_statements_that_can_change_without_a_write_are_not_cached(queries, pool, database):
    database.execute(
        """CREATE TABLE other (id int); CREATE VIEW cheap AS TABLE products; CREATE SEQUENCE numbers;
        CREATE FUNCTION shops_count() RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT count(*) FROM shops';
        CREATE FUNCTION rank_of(products) RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM shops';
        CREATE EXTENSION pg_trgm"""
    )
    reasons = {
        "SELECT now() FROM products": "function now",
        "SELECT name FROM products ORDER BY pg_catalog.random ()": "function random",
        "SELECT nextval('numbers') FROM products": "function nextval",
        "SELECT shops_count() FROM products": "function shops_count",
        "SELECT p.rank_of FROM products p": "function rank_of",
        "SELECT name FROM products WHERE name % 'tee'": "operator %",
        "SELECT CURRENT_DATE FROM products": "current time",
        "SELECT date 'Today' FROM products": "'today'",
        "SELECT name FROM products FOR NO KEY UPDATE": "locked rows",
        "WITH gone AS (DELETE FROM other RETURNING id) SELECT name FROM products": "written",
        "SELECT name FROM products TABLESAMPLE SYSTEM (50)": "sample",
        "SELECT $$a$$ FROM products": "dollar quote",
        "SELECT E'a'\n'b' FROM products": "continues a string",
        'SELECT id FROM U&"\\0073hops", (SELECT FROM products) p': "Unicode",
        "SELECT 'shops'::regclass FROM products": "catalog",
        "SELECT 1 FROM products; SELECT 2": "another one",
        "SELECT name FROM products, other": "table other is not in the list",
        "SELECT name FROM cheap": "table cheap is not in the list",
        "SELECT relname FROM products, pg_class": "table pg_class is not in the list",
        "SELECT 1": "no table",
    }
    for sql, reason in reasons.items():
        assert reason in outcome(queries, pool, sql)[1], sql
    assert "'now'" in outcome(queries, pool, "SELECT %s::timestamp FROM products", ["now"])[1]
    assert queries.stats().bypasses == sum(queries.stats().reasons.values()) == len(reasons) + 1


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("ALTER TABLE products ENABLE ROW LEVEL SECURITY", "row-level security"),
        ("ALTER TABLE products SET UNLOGGED", "unlogged"),
        ("CREATE TABLE child () INHERITS (products)", "inheritance"),
        ("CREATE TABLE parent (id int); ALTER TABLE products INHERIT parent", "inheritance"),
        ("ALTER TABLE products RENAME TO old; CREATE VIEW products AS TABLE old", "is a view"),
        ("ALTER TABLE products DISABLE TRIGGER ALL; ALTER TABLE products ENABLE TRIGGER ALL", "no working trigger"),
        ("DROP TRIGGER scatterhoard_mark ON products", "no working trigger"),
        ("DELETE FROM scatterhoard_queries.marks", "no valid mark"),
        ("ALTER TABLE scatterhoard_queries.marks ALTER serial RESTART", "no valid mark"),
        ("DROP SCHEMA scatterhoard_queries CASCADE", "lacks the schema"),
    ],
)
def test_a_table_without_proof_is_read_from_the_database(queries, pool, database, clock, change, reason):
    outcome(queries, pool)
    database.execute(change)
    clock.advance()
    rows, found = outcome(queries, pool)
    assert rows == [("tea",)]
    assert reason in found


@pytest.mark.parametrize(
    "change",
    [
        "ALTER TABLE products ALTER name TYPE text USING 'coffee'",
        "ALTER TABLE products DROP name, ADD name text DEFAULT 'coffee'",
        "ALTER TABLE products DISABLE TRIGGER scatterhoard_mark; UPDATE products SET name = 'coffee';"
        "ALTER TABLE products ENABLE ALWAYS TRIGGER scatterhoard_mark",
        "SET session_replication_role = replica; UPDATE products SET name = 'coffee'",
        "BEGIN; SAVEPOINT s; DELETE FROM products; ROLLBACK TO s; UPDATE products SET name = 'coffee'; COMMIT",
        "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE products SET name = 'coffee'; COMMIT",
        "CREATE VIEW v AS TABLE products; UPDATE v SET name = 'coffee'",
    ],
)
def test_each_kind_of_change_ends_a_version(queries, pool, database, clock, change):
    outcome(queries, pool)
    database.execute(change)
    clock.advance()
    assert outcome(queries, pool) == ([("coffee",)], "miss")


def test_a_renamed_label_of_an_enum_ends_a_version(queries, pool, database, clock):
    database.execute("CREATE TYPE drink AS ENUM ('tea'); ALTER TABLE products ALTER name TYPE drink USING name::drink")
    outcome(queries, pool)
    database.execute("ALTER TYPE drink RENAME VALUE 'tea' TO 'coffee'")
    clock.advance()
    assert outcome(queries, pool) == ([("coffee",)], "miss")


def test_writers_do_not_wait_and_a_late_commit_counts(queries, pool, database, clock):
    with database.connect(autocommit=False) as slow:
        slow.execute("UPDATE products SET name = 'coffee'")
        database.execute("SET lock_timeout = 1; INSERT INTO products (id, name) VALUES (2, 'milk')")
        assert outcome(queries, pool) == ([("tea",), ("milk",)], "miss")
    clock.advance()
    assert outcome(queries, pool) == ([("coffee",), ("milk",)], "miss")


def test_a_result_is_not_stored_if_its_table_changes_during_the_query(queries, pool, database, monkeypatch):
    outcome(queries, pool, "SELECT id FROM products")
    for kind in (drivers.Psycopg2, drivers.Psycopg3):

        def after_a_commit(*args, capture=kind.capture):
            database.execute("UPDATE products SET name = name || '!'")
            return capture(*args)

        monkeypatch.setattr(kind, "capture", after_a_commit)
    assert outcome(queries, pool) == ([("tea!",)], "a table has changed during the query")


def test_a_skipped_mark_fails_no_write_and_no_version_returns(queries, pool, database, clock):
    outcome(queries, pool)
    with database.connect(autocommit=False) as writer:
        notices = []
        writer.add_notice_handler(lambda it: notices.append(it.message_primary))
        database.execute("ALTER SCHEMA scatterhoard_queries RENAME TO hidden")
        writer.execute("UPDATE products SET name = 'coffee'")
        database.execute("ALTER SCHEMA hidden RENAME TO scatterhoard_queries")
        assert "cannot mark writes" in notices[0]
        with pytest.raises(psycopg.errors.LockNotAvailable):
            database.execute("SELECT scatterhoard_queries.forget_skips()")
        clock.advance()
        assert "not marked" in outcome(queries, pool)[1]
    clock.advance()
    assert outcome(queries, pool)[0] == [("coffee",)]
    assert all(it.needs_install for it in queries.status(pool))
    assert not any(it.problem for it in queries.install(pool))
    assert outcome(queries, pool) == ([("coffee",)], "miss")


def test_the_marks_of_strict_transactions_are_swept(queries, pool, database, clock):
    for _ in range(20):
        database.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE products SET price = 1; COMMIT")
        database.execute("UPDATE shops SET id = id")
    assert database.execute("SELECT count(*) FROM scatterhoard_queries.marks") == [(22,)]
    outcome(queries, pool)
    assert database.execute("SELECT count(*) FROM scatterhoard_queries.marks") == [(2,)]


def test_roles_and_tenants_get_only_their_own_rows(queries, new_pool, database):
    role = database.new_role()
    database.execute("CREATE SCHEMA acme; CREATE TABLE acme.products AS SELECT 1 id, 'anvil' AS name")
    pool, tenant = new_pool(), new_pool(options="-c search_path=acme")
    queries.install(tenant)
    assert outcome(queries, pool) == ([("tea",)], "miss")
    assert outcome(queries, tenant) == ([("anvil",)], "miss")
    uncached(pool, "SET search_path = acme")
    assert outcome(queries, pool) == ([("anvil",)], "hit")
    with pytest.raises(Exception, match="permission denied for table products"):
        queries.fetch(new_pool(role), NAMES)
    database.execute(f"GRANT SELECT ON shops TO {role}")
    assert outcome(queries, new_pool(role), "TABLE shops") == ([(1,)], "miss")


def test_a_role_that_a_connection_has_got_in_its_pool_counts(queries, pool, database):
    role = database.new_role()
    assert outcome(queries, pool) == ([("tea",)], "miss")
    uncached(pool, f"SET ROLE {role}")
    with pytest.raises(Exception, match="permission denied for table products"):
        queries.fetch(pool, NAMES)


@pytest.mark.parametrize(
    ("setting", "word"),
    [("role", "current_user"), ("role", "CURRENT_ROLE"), ("role", "(user)"), ("session_authorization", "session_user")],
)
def test_a_role_that_a_function_selects_gets_its_own_rows(queries, engine, database, setting, word):
    ann, bob = database.new_role(), database.new_role()
    database.execute(
        f"""INSERT INTO products (id, name) VALUES (2, '{ann}'), (3, '{bob}'); GRANT SELECT ON products TO PUBLIC;
        CREATE FUNCTION enter(text) RETURNS text RETURN set_config('{setting}', $1, true)"""
    )
    own = sa.text(f"SELECT name FROM products WHERE name = {word}").execution_options(cached=True)
    with engine.connect() as connection:
        for role in ann, ann, bob:
            connection.execute(sa.text("SELECT enter(name) FROM products WHERE name = :role"), {"role": role})
            assert connection.scalar(own) == role
            connection.rollback()


def test_the_versions_of_other_tenants_do_not_make_a_statement_busy(queries, pool, database):
    for tenant in range(6):
        database.execute(f"CREATE SCHEMA t{tenant}; CREATE TABLE t{tenant}.products AS TABLE products")
        database.execute(f"SELECT scatterhoard_queries.watch('t{tenant}.products', NULL)")
        queries.fetch(pool, f"SET search_path = t{tenant}")
        assert outcome(queries, pool)[1] == "miss"


def test_a_large_result_is_returned_but_not_stored(new_queries, pool):
    queries, sql = new_queries(result_bytes_max=1000), "SELECT repeat(name, %s) FROM products"
    for _ in range(2):
        assert outcome(queries, pool, sql, [400]) == (
            [("tea" * 400,)],
            "the result exceeds result_bytes_max, 1000 bytes",
        )
    assert outcome(queries, pool, sql, [4])[1] == "miss"


def test_a_busy_statement_is_bypassed_for_a_second(queries, pool, clock):
    found = []
    for price in range(6):
        queries.fetch(pool, "UPDATE products SET price = %s", [price])
        found.append(outcome(queries, pool, "SELECT price FROM products"))
    assert found == [([(it,)], "miss" if it < 4 else reader.BUSY) for it in range(6)]
    clock.advance(1)
    assert outcome(queries, pool, "SELECT price FROM products")[1] == "miss"


@pytest.mark.parametrize(
    "value_of", [lambda it: it, lambda it: it.astimezone(), dt.datetime.time, dt.datetime.timestamp, lambda it: [it]]
)
def test_an_exact_time_is_cached_only_if_it_repeats(queries, pool, client, name, value_of):
    def kind(time):
        return outcome(queries, pool, "SELECT name FROM products WHERE %s::text <> ''", [value_of(time)])[1]

    times = [dt.datetime(2031, 3, 1, 5, 30, 0, it) for it in (1, 123_000, 654_321)]
    assert [kind(it) for it in times] == [reader.NEW_TIME] * 3
    assert not list(client.scan_iter(f"{name}:result:*"))
    assert [kind(times[0]) for _ in range(2)] == ["miss", "hit"]
    assert kind(times[0].replace(microsecond=0)) == kind(dt.datetime.combine(times[0], dt.time.max)) == "miss"


def test_the_results_of_a_table_that_has_just_changed_expire_soon(queries, pool, database, client, name, monkeypatch):
    def longest_ttl():
        return max(client.ttl(it) for it in client.scan_iter(f"{name}:result:*"))

    monkeypatch.setattr(reader, "TTL_SECONDS_MIN", 200)
    database.execute("UPDATE scatterhoard_queries.marks SET created = now() + interval '1 hour'")
    outcome(queries, pool)
    assert longest_ttl() <= 200
    database.execute("UPDATE scatterhoard_queries.marks SET created = now() - interval '1 hour'")
    outcome(queries, pool, "TABLE shops")
    assert 200 < longest_ttl() <= 600


def test_concurrent_misses_run_one_query_and_share_no_error(new_queries, new_pool, database):
    queries, pool = new_queries(), new_pool(size=2)
    waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'relation' AND datname = current_database()"
    with database.connect(autocommit=False) as locker:
        locker.execute("LOCK products")
        first = in_thread(lambda: outcome(queries, pool))
        ((pid,),) = until(lambda: database.execute(waiting))
        second = in_thread(lambda: outcome(queries, pool))
        until(lambda: any(it.signals for it in queries._core.store._results._core()._flights.values()))
        assert database.execute(waiting) == [(pid,)]
        database.execute("SELECT pg_cancel_backend(%s)", [pid])
        with pytest.raises(Exception, match="canceling statement"):
            first.result()
    assert second.result() == ([("tea",)], "miss")


def test_memory_is_bounded_for_any_number_of_statements(queries, pool, monkeypatch):
    monkeypatch.setattr(memo, "ENTRIES_COUNT_MAX", 5)
    for number in range(20):
        assert outcome(queries, pool, f"SELECT id AS c{number} FROM products") == ([(1,)], "miss")
    memos = [it for it in vars(queries._core.reader).values() if isinstance(it, memo.Memo)]
    assert max(len(it._entries) for it in memos) == 5


def test_the_remembered_effect_of_a_write_has_none_of_its_values():
    effect = effect_of("""INSERT INTO "Shops" VALUES (17, 'a long text; delete it')""")
    assert (effect.words, effect.deletes) == ({"insert", "into", "shops", "values"}, False)


def test_without_a_cluster_queries_work_and_say_so_once(new_queries, pool, caplog):
    queries = new_queries(f"redis://127.0.0.1:{PORT + 8}")
    for name in ("a", "b", "c"):
        queries.fetch(pool, "UPDATE products SET name = %s", [name])
        assert outcome(queries, pool) == ([(name,)], "the cluster is unavailable")
    assert sum("a query is not cached" in it.message for it in caplog.records) == 1


def test_only_one_call_waits_for_a_frozen_cluster(new_queries, pool, relay, client, name, monkeypatch):
    queries, waits = new_queries(relay.url, timeout=0.5), []
    until(lambda: outcome(queries, pool)[1] == "hit")
    cluster = type(queries._core.store._bells._core().cluster)
    call = cluster._call
    monkeypatch.setattr(
        cluster, "_call", lambda *args, **more: waits.append(threading.get_ident()) or call(*args, **more)
    )
    relay.is_cut = lambda _: True
    for text in ("a", "b", "c"):
        queries.fetch(pool, "UPDATE products SET name = %s", [text])
        assert outcome(queries, pool) == ([(text,)], "the cluster is unavailable")
    assert waits.count(threading.get_ident()) <= 1
    client.set(f"{name}:bell:shops", "old")
    queries.changed("shops")
    relay.is_cut = lambda _: False
    until(lambda: not client.exists(f"{name}:bell:shops"))
    until(lambda: outcome(queries, pool) == ([("c",)], "hit"))


def test_a_foreign_value_under_a_key_is_a_miss(new_queries, pool, client, name):
    outcome(new_queries(), pool)
    client.set(*client.scan_iter(f"{name}:result:*"), b"\x88garbage")
    assert outcome(new_queries(), pool) == ([("tea",)], "miss")


def test_memory_needs_no_cluster(new_queries, pool):
    queries = new_queries("memory://", near_bytes=1 << 20)
    assert [outcome(queries, pool)[1] for _ in range(3)] == ["miss", "hit", "hit"]
    queries.fetch(pool, "DELETE FROM products")
    assert outcome(queries, pool) == ([], "miss")


def test_bad_arguments_are_named(queries, database):
    for arguments, message in [
        ({"tables": "products"}, "must be a list"),
        ({"tables": ["a.b.c"]}, "not the name of a table"),
        ({"tables": [7]}, "must be a name"),
        ({"tables": [], "staleness": 1}, "unknown option staleness"),
        ({"tables": [], "max_staleness": 0}, "max_staleness must be positive"),
    ]:
        with pytest.raises((TypeError, ValueError), match=message):
            Queries("memory://", **arguments)
    with pytest.raises(TypeError, match="needs a blocking pool"):
        queries.fetch(database.connection, NAMES)


# SQLAlchemy


def names(session):
    return session.scalars(sa.select(Product.name).order_by(Product.id).execution_options(cached=True)).all()


def test_the_orm_gets_its_objects_and_their_eager_loads(queries, engine):
    def load(name):
        option = orm.selectinload(Shop.products.and_(Product.name == name))
        with orm.Session(engine) as session:
            shop = session.scalars(sa.select(Shop).options(option).execution_options(cached=True)).one()
            found.append([it.price for it in shop.products])
            assert session.get(Product, 2) is None

    found = []
    explained = [kinds(queries.explain(lambda name=name: load(name))) for name in ("tea", "tea", "milk")]
    assert explained == [["miss", "miss", "bypass"], ["hit", "hit", "bypass"], ["hit", "miss", "bypass"]]
    assert repr(found) == "[[Decimal('3.20')], [Decimal('3.20')], []]"


def test_explain_lists_the_count_of_a_page_and_lazy_loads(queries, engine):
    def page():
        with orm.Session(engine) as session, session.begin_nested():
            shops = sa.select(Shop).execution_options(cached=True)
            assert len(session.scalars(shops).one().products) == 1
            assert session.scalar(sa.select(sa.func.count()).select_from(shops.subquery())) == 1
            session.execute(sa.delete(Product).where(Product.id == 0))

    found = queries.explain(page)
    assert (kinds(found), found.is_cached, queries.stats().bypasses) == (["miss", "bypass", "bypass"], False, 0)
    assert "not cached: it does not ask for the cache\n  SELECT count(*)" in str(found)


def test_a_flush_of_a_cached_object_keeps_the_commit_of_another_program(engine, database):
    products = sa.select(Product).execution_options(cached=True)
    with orm.Session(engine) as session:
        session.scalars(products).one()
    database.execute("UPDATE products SET price = 7")
    with orm.Session(engine) as session, session.begin():
        session.scalars(products).one().name = "coffee"
    assert database.execute("SELECT name, price FROM products") == [("coffee", 7)]


def test_a_transaction_sees_its_own_writes_and_others_only_after_its_commit(queries, engine):
    with orm.Session(engine) as session, orm.Session(engine) as other:
        assert names(session) == ["tea"]
        session.add(Product(id=2, name="rolled back"))
        assert names(session) == ["tea", "rolled back"]
        assert names(other) == ["tea"]
        session.rollback()
        assert names(session) == ["tea"]
        session.add_all([Product(id=2, name="milk"), Product(id=3, name="rum")])
        sa.event.listen(session, "after_commit", lambda _: seen.append(names(other)))
        seen = []
        session.commit()
        assert seen == [["tea", "milk", "rum"]]
        assert kinds(queries.explain(lambda: names(session))) == ["hit"]


def test_autocommit_and_plain_statements_of_an_engine_are_seen_at_once(queries, engine):
    assert queries.fetch(engine, "SELECT name FROM products WHERE id = %s", [1]) == [("tea",)]
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.execute(sa.text("UPDATE products SET name = :name"), [{"name": "x"}, {"name": "100%"}])
        assert queries.fetch(engine, "SELECT name FROM products WHERE id = %s", [1]) == [("100%",)]
    assert outcome(queries, engine, "SELECT name FROM products WHERE name LIKE '1%'") == ([("100%",)], "miss")


def test_strict_transactions_and_streams_read_the_database(queries, engine):
    with orm.Session(engine) as session:
        names(session)
    with orm.Session(engine.execution_options(isolation_level="REPEATABLE READ")) as session:
        assert "REPEATABLE READ" in queries.explain(lambda: names(session)).reasons[0]
    with orm.Session(engine) as session:
        session.execute(sa.text("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"))
        assert "SERIALIZABLE" in queries.explain(lambda: names(session)).reasons[0]
    with orm.Session(engine.execution_options(stream_results=True)) as session:
        assert "streams" in queries.explain(lambda: names(session)).reasons[0]
    with orm.Session(engine) as session:
        assert queries.explain(lambda: names(session)).is_cached


def test_a_local_setting_has_its_own_results(queries, engine):
    hour = sa.text("SELECT '1 day'::interval::text FROM products").execution_options(cached=True)
    with engine.connect() as connection:
        assert connection.scalar(hour) == "1 day"
        connection.execute(sa.text("SET LOCAL IntervalStyle = iso_8601"))
        assert connection.scalar(hour) == "P1D"
        connection.rollback()
        assert connection.scalar(hour) == "1 day"


@pytest.mark.parametrize("event", ["checkout", "begin"])
def test_a_role_that_a_listener_selects_counts(queries, engine, database, event):
    def select_role(connection, *_):
        getattr(connection, "connection", connection).cursor().execute(f"SET ROLE {roles.pop(0)}")

    roles = ["app", "app", database.new_role()]
    sa.event.listen(engine, event, select_role)
    assert queries.fetch(engine, NAMES) == queries.fetch(engine, NAMES) == [("tea",)]
    with pytest.raises(sa.exc.ProgrammingError, match="permission denied"):
        queries.fetch(engine, NAMES)


def test_other_listeners_of_the_dialect_still_run(queries, engine):
    statements = []
    sa.event.listen(engine, "do_execute", lambda _, sql, *__: statements.append(sql))
    with orm.Session(engine) as session:
        assert (names(session), "FROM products" in statements[-1]) == (["tea"], True)


def test_a_caller_with_locks_does_not_wait_for_a_load_behind_a_migration(queries, engine, database):
    def count_waiting():
        return database.execute("SELECT count(*) FROM pg_locks WHERE NOT granted")[0][0]

    with database.connect() as migrator, orm.Session(engine) as other, orm.Session(engine) as first:
        first.get(Product, 1)
        migration = in_thread(migrator.execute, "ALTER TABLE products ADD note text")
        until(lambda: count_waiting() == 1)
        load = in_thread(names, other)
        until(lambda: count_waiting() == 2)
        try:
            # Half of the lease.
            assert in_thread(names, first).result(PATIENCE) == ["tea"]
        finally:
            first.commit()
        migration.result()
        assert load.result() == ["tea"]


def test_a_reader_that_is_always_in_a_transaction_sweeps_after_it(queries, engine, database):
    for _ in range(5):
        database.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE products SET price = 1; COMMIT")
    with orm.Session(engine) as session, session.begin():
        session.get(Shop, 1)
        names(session)
    assert database.execute("SELECT count(*) FROM scatterhoard_queries.marks") == [(2,)]


def test_a_failed_check_leaves_the_transaction_usable(queries, engine, database):
    database.execute("DROP SCHEMA scatterhoard_queries CASCADE")
    with orm.Session(engine) as session:
        session.execute(sa.select(Shop))
        assert names(session) == ["tea"]
        session.add(Shop(id=2))
        session.commit()
    assert database.execute("SELECT count(*) FROM shops") == [(2,)]


def test_other_databases_and_asyncio_run_uncached_and_say_so_once(queries, database, caplog):
    lite = sa.create_engine("sqlite://")
    Base.metadata.create_all(lite)
    queries.attach(lite)
    assert queries.install(lite) == []
    caplog.clear()
    with orm.Session(lite) as session:
        assert names(session) == names(session) == queries.fetch(lite, NAMES) == []

    async def read():
        engine = create_async_engine(database.url().replace("postgres:", "postgresql+psycopg:"))
        queries.attach(engine)
        async with engine.connect() as connection:
            assert await connection.scalar(sa.select(Product.name).execution_options(cached=True)) == "tea"
        await engine.dispose()

    asyncio.run(read())
    warnings = [it.message for it in caplog.records if it.levelno == logging.WARNING]
    assert ["sqlite" in warnings[0], "without asyncio" in warnings[1], len(warnings)] == [True, True, 2]
