"""`Writes` and `AsyncWrites`."""

import asyncio
import contextlib
import json
import pickle
import re
import threading
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import pytest
import telemetry
from conftest import Blocking
from databases import Sqlite, working
from loads import in_thread
from servers import PATIENCE, PORT, ROOT, until
from test_interruptions import handling, interrupt_when, throw
from test_processes import run_forked

import scatterhoard
from scatterhoard import AsyncWrites, InDoubt, Json, NotDone, Table, Writes

MANUAL = (ROOT / "docs/library/python.md").read_text()
POSTS = Table("posts", {"id": int})
POST = POSTS.row(17)
ID = UUID("0a1b2c3d-0000-4000-8000-00000000abcd")
NOON = datetime(2026, 1, 31, 12, 0, 0, 1, timezone(timedelta(hours=2)))
SCHEMA = {
    "posts": "id BIGINT PRIMARY KEY, likes BIGINT, title TEXT, tags JSONB, seen JSONB",
    "daily": "post BIGINT, day DATE, views BIGINT NOT NULL, UNIQUE (post, day)",
    "typed": "id UUID, at TIMESTAMPTZ, size NUMERIC, hash BYTEA, price {decimal}, other UUID, day DATE, hour TIME, "
    "aware TIMESTAMPTZ, naive TIMESTAMP, data BYTEA, document JSONB, word JSONB, span INTERVAL, "
    "ratio DOUBLE PRECISION, title TEXT, PRIMARY KEY (id, at, size, hash)",
}


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def _database(request, node, tmp_path_factory):
    folder, is_sqlite = tmp_path_factory.mktemp("writes"), request.param == "sqlite"
    database = Sqlite(folder / "app.db") if is_sqlite else request.getfixturevalue("postgres")
    for table, columns in SCHEMA.items():
        database.execute(f"CREATE TABLE {table} ({columns.format(decimal='TEXT' if is_sqlite else 'NUMERIC')})")
    database.queue = request.param
    with working(database, [node.url(2)], database.queue, SCHEMA, folder):
        yield database


@pytest.fixture
def database(_database):
    for table in SCHEMA:
        _database.execute(f"DELETE FROM {table}")
    return _database


@pytest.fixture(params=["threads", "asyncio"])
def connect(request, node, name, loop):
    with contextlib.ExitStack() as stack:

        def connect(urls=None, queue=name, timeout=PATIENCE):
            kind = Writes if request.param == "threads" else AsyncWrites
            writes = kind(urls or node.url(2), queue, timeout=timeout)
            return stack.enter_context(contextlib.closing(writes if kind is Writes else Blocking(writes, loop)))

        yield connect


@pytest.fixture
def writes(connect, database):
    return connect(queue=database.queue)


@pytest.fixture
def pending_likes(node, name):
    """Of a queue without a worker, in the database of `relay`."""
    with Writes(node.url(), name, timeout=PATIENCE) as writes:
        yield lambda: writes.load(POST, lambda _: ({"likes": 0}, None))["likes"]


def example(part, url, queue):
    """Returns the example of the manual that contains this part."""
    (program,) = (it for it in re.findall(r"```python\n(.*?)```", MANUAL, re.DOTALL) if part in it)
    arguments = '"redis://127.0.0.1:8001/0", queue="default"'
    assert arguments in program
    return program.replace(arguments, f"{url!r}, {queue!r}, timeout={PATIENCE}")


def sent_ids(relay):
    return re.findall(rb"\r\nID\r\n\$32\r\n(\w+)\r\n\$\d+\r\n(\d+)", bytes(relay.requests))


def test_each_operation_reaches_the_database(writes, database):
    writes.put(POSTS.row("17"), {"title": "Tea", "tags": ["old"]})
    writes.set(POST, "likes", 3)
    writes.mul(POSTS.row(id="017"), "likes", 5)
    writes.add(POST, "likes", -2)
    writes.clear(POST, "tags")
    for tag in "a", {"$bytes": "00"}, "a", None:
        writes.push(POST, "tags", tag)
    writes.remove(POST, "tags", "a")
    writes.merge(POST, "seen", {"ada": 1, 7: 2})
    writes.set_member(POST, "seen", 'b"ü', [ID])
    writes.remove_member(POST, "seen", 7)
    writes.update(POST, {"title": "'; --"})
    writes.update(POSTS.row(18), {"title": "missing"})
    writes.put(POSTS.row(19).with_group(17), {})
    writes.delete(POSTS.row(19).with_group(17).or_insert())
    daily = Table("daily", {"post": int, "day": date})
    for day in "2026-01-31", date(2026, 1, 31), "20260131":
        writes.add(daily.row(17, day).or_insert(views=10), "views", 1)
        writes.wait_until_written(PATIENCE)
    documents = "CAST(tags AS TEXT), CAST(seen AS TEXT)"
    ((*plain, tags, seen),) = database.execute(f"SELECT id, likes, title, {documents} FROM posts")
    assert plain == [17, 13, "'; --"]
    assert (json.loads(tags), json.loads(seen)) == ([{"$bytes": "00"}, None], {"ada": 1, 'b"ü': [str(ID)]})
    assert database.execute("SELECT views FROM daily") == [(13,)]


def test_values_arrive_unchanged(writes, database):
    digits = "12345678901234567890123456789012.10"
    # Each with its form in SQLite.
    values = {
        "price": (Decimal(digits), digits),
        "other": (ID, str(ID)),
        "day": (date(1, 2, 3), "0001-02-03"),
        "hour": (time(1, 2, 3, 4), "01:02:03.000004"),
        "aware": (NOON.replace(year=9999), "9999-01-31T10:00:00.000001+00:00"),
        "naive": (NOON.replace(tzinfo=None), "2026-01-31 12:00:00.000001"),
        "data": (bytes(range(256)),) * 2,
        "document": ({"$micros": 2**70}, f'{{"$micros":{2**70}}}'),
        "word": ("null", '"null"'),
        "span": (timedelta(microseconds=-1), "-1 days +23:59:59.999999"),
        "ratio": (0.1 + 0.2,) * 2,
        "title": ('{"\\\n🐿',) * 2,
    }
    table = Table("typed", {"id": UUID, "at": datetime, "size": Decimal, "hash": bytes})
    row = table.row(ID.hex.upper(), NOON.isoformat(), "1.50", bytearray(b"\0"))
    writes.put(row, {name: it[0] for name, it in values.items()} | {"word": Json("null")})
    writes.wait_until_written(PATIENCE)
    (stored,) = database.execute(f"SELECT {', '.join(values)} FROM typed")
    assert stored == tuple(it[isinstance(database, Sqlite)] for it in values.values())
    assert str(stored[0]) == digits


@pytest.mark.parametrize(
    ("kind", "spellings", "form"),
    [
        (int, [17, "17", "+017"], "17"),
        (str, [17, "17"], '"17"'),
        (UUID, [ID, ID.hex, str(ID).upper()], f'"{ID}"'),
        (Decimal, [100, "100.0", Decimal("1E+2")], "100"),
        (datetime, [NOON, NOON.astimezone(UTC), "2026-01-31T10:00:00.000001Z"], '{"$micros":1769853600000001}'),
    ],
)
def test_all_spellings_of_a_key_or_group_are_one(node, client, name, kind, spellings, form):
    writes = Writes(node.url(), name, timeout=PATIENCE)
    for it in spellings:
        writes.add(Table("a", {"id": kind}).row(it), "n")
        writes.add(Table("b", {"id": kind}, group=kind).row(it).with_group(it), "n")
    for table, *group in ["a"], ["b", "GROUP", form]:
        row = client.execute_command("HOARD.ROW", name, table, f'{{"id":{form}}}', *group, 0, "{}")
        assert json.loads(row)["n"] == len(spellings)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda _: POSTS.row("abc"), "posts.id: 'abc' is not a valid int"),
        (lambda _: POSTS.row(1.5), "posts.id: expected an integer"),
        (lambda _: POSTS.row(2**63), "64 bits"),
        (lambda _: POSTS.row(1, id=2), "one value for each of: id"),
        (lambda _: Table("a", {"id": str}).row(None), "NoneType"),
        (lambda _: Table("a", {"id": str}).row("ü" * 1024), "2048 bytes"),
        (lambda _: Table("a", {"id": date}).row(NOON), "expected date"),
        (lambda _: Table("a", {"id": datetime}).row("2026-01-31"), "time zone"),
        (lambda _: Table("a", {"id": Decimal}).row("1e999999999"), "out of range"),
        (lambda _: Table("a", {"id": float}), "there are bool, int"),
        (lambda _: Writes("memory://", "my-queue"), "'my-queue'"),
        (lambda _: Table("a;", {"id": int}), "'a;'"),
        (lambda it: it.delete(Table("a", {"id": int}, group=int).row(1)), "with_group"),
        (lambda it: it.add("posts", "likes"), "Table.row"),
        (lambda it: it.add(POST, "likes", 0.5), "likes: expected an integer"),
        (lambda it: it.put(POST, {'a"': 1}), "ASCII letters"),
        (lambda it: it.put(POST, {"a": float("nan")}), "column a: nan"),
        (lambda it: it.put(POST, {"a": {1}}), "column a: .* set"),
        (lambda it: it.put(POST, {"a": "\ud800"}), "column a: .*surrogates"),
        (lambda it: it.put(POST, {"a": bytes(65536)}), "limit is 65536"),
        (lambda it: it.push(POST, "a", json.loads("[" * 99 + "]" * 99)), "98 levels"),
    ],
)
def test_bad_input_is_named_and_not_sent(call, message):
    with pytest.raises((TypeError, ValueError), match=message):
        call(Writes("memory://"))


@pytest.mark.parametrize(
    ("call", "size"),
    [
        (lambda it, size: it.put(POST, {"a": bytes(size)}), 65536),
        (lambda it, size: it.push(POST.or_insert(b="x" * size), "a", 1), 65536),
        (lambda it, size: it.push(POST, "a", "x" * size), 65536),
        (lambda it, size: it.remove_member(POST, "a", "x" * size), 65536),
        (lambda it, size: it.merge(POST, "a", dict.fromkeys(range(size), 1)), 900),
        (lambda it, size: it.put(POST, {"a": json.loads("[" * size + '"[["' + "]" * size)}), 101),
        (lambda it, size: it.delete(Table("a", {"id": str}).row("x" * size)), 2048),
    ],
)
def test_the_server_accepts_the_largest_input_that_is_sent(node, name, call, size):
    writes = Writes(node.url(), name, timeout=PATIENCE)
    for smaller in range(size, size * 3 // 4, -1 - size // 10_000):
        with contextlib.suppress(ValueError):
            return call(writes, smaller)
    pytest.fail("the limit is too low")


def test_a_load_keeps_the_selected_types(connect):
    writes = connect()
    old = {"price": Decimal("1.50"), "day": date.min, "tags": "[]", "data": None, "count(*)": 1, "odd": range(3)}
    old |= {"body": "x" * 2_000_000}
    writes.add(POST, "price", 2)
    writes.push(POST, "tags", 1)
    writes.update(POST, new := {"day": date.max, "data": b"\xff", "at": NOON, "seen": {"$json": 1}})
    assert writes.load(POST, lambda _: (old, 0)) == old | new | {"id": 17, "price": Decimal("3.50"), "tags": "[1]"}
    assert writes.load(POST, lambda _: (None, 0)) is None
    with pytest.raises(TypeError, match="must return a pair"):
        writes.load(POST, lambda _: old)


def test_a_load_selects_again_after_a_batch(writes, database):
    def select(bucket):
        receipt = f"SELECT number FROM scatterhoard_batches WHERE bucket = '{bucket}'"
        ((likes, number),) = database.execute(f"SELECT likes, ({receipt}) FROM posts")
        if likes == 0:
            writes.add(POST, "likes", 5)
            writes.wait_until_written(PATIENCE)
        return {"likes": likes}, number

    database.execute("INSERT INTO posts (id, likes) VALUES (17, 0)")
    assert writes.load(POST, select) == {"id": 17, "likes": 5}
    with pytest.raises(NotDone, match="outdated"):
        writes.load(POST, lambda _: ({}, 0))


def test_a_wait_blocks_no_write_and_reports_dead_letters(connect, node, relay, name, tmp_path):
    writes = connect(f"{relay.url}/2")
    writes.add(POST, "likes")
    with pytest.raises(scatterhoard.NotWritten):
        writes.wait_until_written(0.05)
    relay.requests.clear()
    waiting = in_thread(writes.wait_until_written, None)
    until(lambda: b"WRITTEN" in relay.requests)
    writes.add(POST, "likes")
    relay.drop_connections()
    with working(Sqlite(tmp_path / "app.db"), [node.url(2)], name, ["other"], tmp_path, offset=1):
        assert pickle.loads(pickle.dumps(waiting.exception(PATIENCE))).count == 1


def test_refusals_and_an_outage_have_no_effect(connect):
    writes = connect()
    with pytest.raises(scatterhoard.Full):
        for _ in range(10):
            writes.push(POST, "tags", "x" * 60_000)
    with pytest.raises(NotDone):
        connect(f"127.0.0.1:{PORT + 8}", timeout=0.01).add(POST, "likes")


def lose_reply(relay, call, is_executed):
    relay.requests.clear()
    relay.hold_after = b"HOARD.WRITE"
    result = in_thread(call)
    until(lambda: sent_ids(relay) and is_executed())
    relay.drop_connections()
    relay.hold_after = None
    return result.exception(PATIENCE)


def test_a_write_whose_reply_is_lost_counts_once(connect, relay, pending_likes):
    writes = connect(relay.url)
    assert lose_reply(relay, lambda: writes.add(POST, "likes"), pending_likes) is None
    assert len(sent_ids(relay)) >= 2
    refusal = lose_reply(relay, lambda: writes.add(POST, "likes", 2**63 - 1), lambda: True)
    assert isinstance(refusal, scatterhoard.Refused)
    assert pending_likes() == 1


def test_a_refusal_after_a_lost_reply_is_in_doubt(connect, relay, client, name, pending_likes, monkeypatch):
    rules = re.search(r"`(~QUEUE:[^`]*)`", MANUAL)[1]
    client.execute_command("ACL", "SETUSER", name, "on", ">secret", *rules.replace("QUEUE", name).split())
    writes = connect(relay.url.replace("//", f"//{name}:secret@"))
    writes.wait_until_written(PATIENCE)

    def revoke():
        return pending_likes() and client.execute_command("ACL", "SETUSER", name, "-hoard.write")

    # The time ends at the second resend.
    real = scatterhoard._writes.queue.monotonic
    monkeypatch.setattr("scatterhoard._writes.queue.monotonic", lambda: real() + 30 * (len(sent_ids(relay)) > 2))
    assert isinstance(lose_reply(relay, lambda: writes.add(POST, "likes"), revoke), InDoubt)
    with pytest.raises(scatterhoard.PermissionDenied):
        writes.add(POST, "likes")
    assert writes.load(POST, lambda _: ({}, 0))["likes"] == 1


def test_nothing_is_resent_after_thirty_seconds(connect, relay, pending_likes, monkeypatch):
    """The process is suspended while it connects again."""
    writes, real = connect(relay.url), scatterhoard._writes.queue.monotonic
    monkeypatch.setattr(
        "scatterhoard._writes.queue.monotonic", lambda: real() + 30 * (relay.requests.count(b"HELLO") > 1)
    )
    assert isinstance(lose_reply(relay, lambda: writes.add(POST, "likes"), pending_likes), InDoubt)
    assert len(sent_ids(relay)) == 1


def test_an_interrupted_write_does_not_hide_the_next(relay, name, pending_likes):
    writes, relay.hold_after = Writes(relay.url, name, timeout=PATIENCE), b"HOARD.WRITE"
    with handling(lambda *_: throw(KeyboardInterrupt)), pytest.raises(KeyboardInterrupt):
        interrupt_when(pending_likes)
        writes.add(POST, "likes", 1)
    relay.hold_after = None
    writes.add(POST, "likes", 10)
    assert pending_likes() == 11


def test_a_burst_with_cancellations_counts_once_and_needs_few_senders(relay, name):
    async def select(_):
        return {}, 0

    async def main():
        async with AsyncWrites(relay.url, name, timeout=PATIENCE) as writes:
            tasks = [asyncio.create_task(writes.push(POST, "tags", it)) for it in range(600)]
            for task in tasks[::3]:
                await asyncio.sleep(0)
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
            return {it for it, error in enumerate(results) if error is None}, (await writes.load(POST, select))["tags"]

    acknowledged, tags = asyncio.run(main())
    assert len(acknowledged) >= 400 and acknowledged <= set(tags) and len(tags) == len(set(tags))
    assert len(dict(sent_ids(relay))) <= 64


@pytest.mark.shared
def test_forked_processes_and_copies_have_their_own_ids(node, name, pending_likes):
    writes = Writes(node.url(), name, timeout=PATIENCE)
    writes.add(POST, "likes")
    run_forked(3, lambda: writes.add(POST, "likes"))
    pickle.loads(pickle.dumps(writes)).add(POST, "likes")
    writes.add(POST, "likes")
    assert pending_likes() == 6


def test_each_like_counts_once_while_the_leader_is_killed(cluster, name, loop, tmp_path):
    database, leader = Sqlite(tmp_path / "app.db"), cluster.leader("any", 1)
    database.execute(f"CREATE TABLE posts ({SCHEMA['posts']})")
    urls, acknowledged, may_end = cluster.urls(leader, 1), [], threading.Event()
    both = Writes(urls, name, timeout=PATIENCE), Blocking(AsyncWrites(urls[::-1], name, timeout=PATIENCE), loop)

    def like(writes):
        while not may_end.is_set():
            acknowledged.append(writes.add(POST.or_insert(), "likes"))

    with working(database, urls, name, ["posts"], tmp_path, offset=1), contextlib.ExitStack() as stack:
        stack.callback(may_end.set)
        calls = [in_thread(like, writes) for writes in both * 3]
        until(lambda: database.execute("SELECT likes FROM posts"))
        with cluster.killed(leader):
            count = len(acknowledged)
            until(lambda: len(acknowledged) > count + 100)
            may_end.set()
            assert [call.exception(PATIENCE) for call in calls] == [None] * 6
            both[0].wait_until_written(PATIENCE)
    assert database.execute("SELECT likes FROM posts") == [(len(acknowledged),)]


def test_the_example_of_the_manual_runs(database, node):
    program = example("scatterhoard.Table", node.url(2), database.queue)
    exec(program, {})
    assert database.execute("SELECT id, likes, title FROM posts") == [(17, 1, "Tea")]


@pytest.mark.parametrize("kind", [Writes, AsyncWrites])
def test_metrics_and_spans_have_each_outcome_and_no_data(kind, node, relay, name, loop, pending_likes, monkeypatch):
    writes = pickle.loads(pickle.dumps(kind(relay.url, name, timeout=PATIENCE, metrics=True, spans=True)))
    writes = writes if kind is Writes else Blocking(writes, loop)
    with telemetry.tracer.start_as_current_span("view") as view:
        writes.add(POST, "likes")
    with pytest.raises(scatterhoard.Refused):
        writes.push(POST, "likes", "secret")
    with pytest.raises(scatterhoard.NotWritten):
        writes.wait_until_written(0.01)
    real = scatterhoard._writes.queue.monotonic
    monkeypatch.setattr(
        "scatterhoard._writes.queue.monotonic", lambda: real() + 30 * (relay.requests.count(b"HELLO") == 1)
    )
    lose_reply(relay, lambda: writes.add(POST, "likes"), lambda: pending_likes() == 2)
    writes.load(POST, lambda _: (None, None))
    Writes(node.url(), name, timeout=PATIENCE, spans=True, span_keys=True).delete(POST)

    series, spans = telemetry.series(), telemetry.spans(name)
    for outcome in "accepted", "failed", "in_doubt":
        assert series[f'scatterhoard_queue_operations_total{{outcome="{outcome}",queue="{name}"}}'] == 1
    assert series[f'scatterhoard_queue_write_duration_seconds_count{{queue="{name}"}}'] == 3
    assert spans[0].parent.span_id == view.context.span_id
    assert [tuple(map(it.attributes.get, ["db.operation.name", "error.type", "scatterhoard.key"])) for it in spans] == [
        ("HOARD.WRITE", None, None),
        ("HOARD.WRITE", "Refused", None),
        ("HOARD.WRITTEN", "NotWritten", None),
        ("HOARD.WRITE", "InDoubt", None),
        *[("HOARD.ROW", None, None)] * 2,
        ("HOARD.WRITE", None, 'posts:{"id":17}'),
    ]
