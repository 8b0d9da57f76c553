"""Uses of a node that depend on replies, or on several connections. Each function is one round, at an any-key port."""

from collections.abc import Callable

from connection import Command, Connection, Endpoint
from scope import Scope, batches


def exchange(subscriber: Connection, command: Command) -> None:
    """Sends a command whose reply is a push in RESP3."""
    subscriber.send([command])
    subscriber.read()


def messages(s: Scope, here: Endpoint, there: Endpoint) -> None:
    channel = f"news:{s.tag}"
    with Connection(here) as publisher, Connection(there) as subscriber:
        for prefix, name, publish in (("", channel, "PUBLISH"), ("P", "news:*", "PUBLISH"), ("S", channel, "SPUBLISH")):
            exchange(subscriber, f"{prefix}SUBSCRIBE {name}")
            for depth in (1, 1, 1, 1, 30):
                publisher.call(*(f"{publish} {channel} {s.value()}" for _ in range(depth)))
            publisher.call(f"PUBSUB NUMSUB {channel}", "PUBSUB CHANNELS")
            # Messages may be lost or late, so their number is unknown.
            subscriber.send([f"{prefix}UNSUBSCRIBE {name}"])
            while not subscriber.read()[0].endswith(b"unsubscribe"):
                pass


def blocked_workers(s: Scope, here: Endpoint, there: Endpoint) -> None:
    queue, active, due, events = s.keys("jobs", 4)
    with Connection(here) as producer, Connection(there) as worker:
        producer.call(f"DEL {queue} {active} {due} {events}", f"XGROUP CREATE {events} workers $ MKSTREAM")
        for _ in range(5):
            for wait, wake in (
                (f"BRPOP {queue} 30", f"LPUSH {queue} {s.value()}"),
                (f"BLMOVE {queue} {active} LEFT RIGHT 30", f"RPUSH {queue} {s.value()}"),
                (f"BZPOPMIN {due} 30", f"ZADD {due} {s.below(1000)} job"),
                (f"XREADGROUP GROUP workers w BLOCK 30000 STREAMS {events} >", f"XADD {events} * job {s.value()}"),
            ):
                worker.send([wait])
                # The round trip gives the worker the time to block.
                producer.call("PING")
                producer.call(wake)
                worker.receive()


def near_caches(s: Scope, here: Endpoint, there: Endpoint) -> None:
    with Connection(here) as writer, Connection(there) as reader:
        reader.call("HELLO 3", f"CLIENT TRACKING ON {s.pick('', '', 'BCAST PREFIX page:')}", "CLIENT NEAR ON")
        for _ in range(8):
            keys = [s.shared_key("page") for _ in range(5)]
            reader.call(*(f"GET {key}" for key in keys * 2))
            writer.call(*(f"SET {key} {s.value()}" for key in keys[:3]))
            reader.call("HOARD.PROBE", f"TOUCH {' '.join(keys)}")


def leases(s: Scope, here: Endpoint, there: Endpoint) -> None:
    with Connection(here) as loader, Connection(there) as waiter:
        for key in s.keys("loaded", 10):
            state, *details = loader.call(f"DEL {key}", f"HOARD.GET {key} LEASE 30000 STALE")
            if state != b"load":
                continue
            token = details[0].decode()
            waiter.send([f"HOARD.GET {key} LEASE 1", f"HOARD.WAIT {key} 30000"])
            if key.endswith("0"):
                loader.call(f"HOARD.RELEASE {key} {token}")
            else:
                loader.call(f"HOARD.FILL {key} {token} {s.value()} PX 90000 SOFT 60000 TAGS 1 product:{s.below(2000)}")
            waiter.receive()
        loader.call(f"HOARD.RESTORE {key} STRING {s.value()}")
        # This visits every key of the database.
        if s.below(10) == 0:
            loader.call("HOARD.INVALIDATE PREFIX loaded:")


def pending_writes(s: Scope, here: Endpoint, _: Endpoint) -> None:
    with Connection(here) as client:
        for depth in (1, 1, 1, 1, 20):
            rows = [f'default posts {{"id":{s.below(500)}}}' for _ in range(depth)]
            operations = ("ADD likes 1", "ADD views 3", f'UPDATE {{"title":"t{s.below(99)}"}}')
            client.call(*(f"HOARD.WRITE {row} {s.pick(*operations)}" for row in rows))
        client.call(f"HOARD.WRITE {rows[0]} ID sender{s.below(10**12)} 1 ADD likes 1", f"HOARD.ROW {rows[0]}")
        client.call("HOARD.QUEUES")


def scans_and_dumps(s: Scope, here: Endpoint, _: Endpoint) -> None:
    members, fields, scores, items, events, text, copy = s.keys("dumped", 7)
    elements = s.elements()
    with Connection(here) as client:
        client.call(f"DEL {members} {fields} {scores} {items} {events}", f"SET {text} {s.text(s.size_bytes)}")
        client.call(*batches(f"SADD {members}", elements), *batches(f"RPUSH {items}", elements))
        client.call(*batches(f"HSET {fields}", [f"{it} {s.text(9)}" for it in elements]))
        client.call(*batches(f"ZADD {scores}", [f"{s.below(999)} {it}" for it in elements]))
        client.call(*(f"XADD {events} * item {it}" for it in elements[:20]))
        for key in (members, fields, scores, items, events, text):
            client.call(("RESTORE", copy, "0", client.call(f"DUMP {key}"), "REPLACE"))
        for scan in ("SCAN", f"SSCAN {members}", f"HSCAN {fields}", f"ZSCAN {scores}"):
            cursor, options = "0", s.pick("", "COUNT 100", "COUNT 100 MATCH *1*")
            for _page in range(10):
                cursor = client.call(f"{scan} {cursor} {options}")[0].decode()
                if cursor == "0":
                    break
        client.call("WAIT 0 100", "WAITAOF 0 0 100", "RANDOMKEY", "DBSIZE")


def short_connections(s: Scope, here: Endpoint, _: Endpoint) -> None:
    """The commands of libraries when they connect, and of monitoring."""
    for _number in range(3):
        with Connection(here) as client:
            client.call(f"HELLO {s.pick('2', '3')}")
            client.call("CLIENT SETINFO LIB-NAME training", "CLIENT SETNAME worker", "CLIENT ID", "PING", "ECHO hello")
            client.call(f"GET {s.shared_key('page')}", "TIME", s.pick("INFO", "CONFIG GET maxmemory", "CLIENT LIST"))
            client.call("QUIT")


# The second endpoint is at another node, if there is one.
Conversation = Callable[[Scope, Endpoint, Endpoint], None]
CONVERSATIONS: list[Conversation] = [
    messages,
    blocked_workers,
    near_caches,
    leases,
    pending_writes,
    scans_and_dumps,
    short_connections,
]
