"""Episodes for hashes, lists, sets, sorted sets, geo indexes and streams."""

from scope import Commands, Episode, Scope, batches
from string_episodes import YEAR_2100


def hashes(s: Scope) -> Commands:
    (a,) = s.keys("hash", 1)
    fields = s.elements()
    width = s.random.choice([8, 8, 30, 120])
    yield f"DEL {a}"
    yield from batches(f"HSET {a}", [f"{field} {s.text(width)}" for field in fields])
    for _ in s.repetitions():
        f, g = s.random.sample(fields, 2)
        yield from (f"HGET {a} {f}", f"HMGET {a} {f} {g} missing", f"HEXISTS {a} {g}", f"HSTRLEN {a} {f}", f"HLEN {a}")
        yield from (f"HSET {a} {f} {s.text(width)}", f"HDEL {a} {g}", f"HSETNX {a} {g} new", f"HMSET {a} {f} 1 {g} 2")
        yield from (f"HINCRBY {a} count 3", f"HINCRBYFLOAT {a} sum 0.25")
        yield f"HRANDFIELD {a} {s.pick('', '3', '-5 WITHVALUES')}"
        yield f"HSCAN {a} 0 COUNT {s.pick('10', '100', '400')} {s.pick('', '', 'MATCH *1*', 'NOVALUES')}"
    yield from (f"HGETALL {a}", f"HKEYS {a}", f"HVALS {a}")


def expiring_fields(s: Scope) -> Commands:
    (a,) = s.keys("fields", 1)
    fields = s.elements()
    yield f"DEL {a}"
    yield from batches(f"HSET {a}", [f"{field} {s.text(10)}" for field in fields])
    for _ in s.repetitions():
        f, g, h = s.random.sample(fields, 3)
        both = f"FIELDS 2 {f} {g}"
        yield from (f"HEXPIRE {a} 600 {both}", f"HTTL {a} {both}", f"HPEXPIRE {a} {1 + s.below(200)} FIELDS 1 {h}")
        yield from (f"HSETEX {a} EX 600 FIELDS 1 {f} value", f"HGETEX {a} PX 90000 {both}", f"HPTTL {a} {both}")
    yield from (f"HEXPIREAT {a} {YEAR_2100} {both}", f"HPEXPIREAT {a} {YEAR_2100}001 GT {both}")
    yield from (f"HEXPIRETIME {a} {both}", f"HPEXPIRETIME {a} {both}", f"HPERSIST {a} {both}", f"HGETDEL {a} {both}")
    yield f"HGETALL {a}"


def lists(s: Scope) -> Commands:
    a, b = s.keys("list", 2)
    items = s.elements()
    yield f"DEL {a} {b}"
    yield from batches(f"{s.pick('RPUSH', 'LPUSH')} {a}", items)
    for _ in s.repetitions():
        item, at = s.random.choice(items), s.below(s.size)
        yield from (f"LPUSH {a} {item}", f"RPUSH {a} {item}", f"LPUSHX {a} x", f"RPUSHX {a} y", f"LLEN {a}")
        yield from (f"LINDEX {a} {at}", f"LSET {a} {at} {item}", f"LRANGE {a} {at} {at + s.below(100)}")
        yield from (f"LPOP {a}", f"RPOP {a}", f"LMOVE {a} {b} LEFT RIGHT", f"RPOPLPUSH {a} {b}", f"LREM {b} 1 {item}")
    yield from (f"LINSERT {a} {s.pick('BEFORE', 'AFTER')} {item} new", f"LPOS {a} {item} {s.pick('', 'RANK -1 COUNT 0')}")
    yield from (f"LRANGE {a} 0 -1", f"LREM {a} {s.pick('0', '1', '-2')} {item}", f"LTRIM {a} 1 -2")
    yield from (f"LMPOP 2 {b} {a} LEFT COUNT 3", f"LPOP {a} 2", f"RPUSH {a} 1 2 3 4 5")
    # These find an element, so they do not block.
    yield from (f"BLPOP {a} 1", f"BRPOP {b} {a} 1", f"BLMOVE {a} {b} RIGHT LEFT 1", f"BRPOPLPUSH {a} {b} 1")
    yield f"BLMPOP 1 1 {a} RIGHT"


def sets(s: Scope) -> Commands:
    a, b = s.keys("set", 2)
    members = s.elements()
    yield f"DEL {a} {b}"
    yield from batches(f"SADD {a}", members)
    for _ in s.repetitions():
        m, n = s.random.sample(members, 2)
        yield from (f"SISMEMBER {a} {m}", f"SMISMEMBER {a} {m} {n} 0", f"SCARD {a}", f"SREM {a} {m}")
        yield from (f"SMOVE {a} {b} {n}", f"SADD {a} {m} {n}", f"SRANDMEMBER {a} {s.pick('', '3', '-5')}")
        yield from (f"SPOP {a} {s.pick('', '2')}", f"SSCAN {a} 0 COUNT {s.pick('10', '200')} {s.pick('', 'MATCH *2*')}")
    yield f"SMEMBERS {a}"


def sorted_sets(s: Scope) -> Commands:
    a, b = s.keys("ranking", 2)
    members = s.elements()
    unit = s.random.choice([1, 1, 0.37])
    yield f"DEL {a} {b}"
    yield from batches(f"ZADD {a}", [f"{s.below(s.size) * unit} {member}" for member in members])
    for _ in s.repetitions():
        m, n = s.random.sample(members, 2)
        low, scores = s.below(s.size), s.pick("", "WITHSCORES")
        high = low + s.below(60)
        yield from (f"ZSCORE {a} {m}", f"ZMSCORE {a} {m} {n}", f"ZRANK {a} {m}", f"ZREVRANK {a} {n}", f"ZCARD {a}")
        yield from (f"ZINCRBY {a} {unit} {m}", f"ZREM {a} {n}", f"ZADD {a} {s.pick('', 'NX', 'GT CH')} {low} {n}")
        yield from (f"ZRANGE {a} {low} {high} {scores}", f"ZREVRANGE {a} 0 9 {scores}", f"ZCOUNT {a} {low} ({high}")
        yield from (f"ZRANGEBYSCORE {a} {low} +inf {scores} LIMIT 0 20", f"ZREVRANGEBYSCORE {a} {high} {low}")
        yield from (f"ZRANDMEMBER {a} 3 {scores}", f"ZSCAN {a} 0 COUNT {s.pick('10', '200')}")
    yield from (f"ZRANGE {a} 0 -1 {scores}", f"ZRANGESTORE {b} {a} 0 {s.pick('-1', '99')}")
    yield from (f"ZREMRANGEBYSCORE {b} -inf {low}", f"ZREMRANGEBYRANK {b} 0 {s.size // 4}")
    yield from (f"ZPOPMIN {a}", f"ZPOPMAX {a} 2", f"ZMPOP 2 {b} {a} MIN COUNT 2", f"ZADD {a} 1 x 2 y 3 z")
    yield from (f"BZPOPMIN {a} 1", f"BZPOPMAX {a} 1", f"BZMPOP 1 1 {a} MAX")


def lexical_ranges(s: Scope) -> Commands:
    (a,) = s.keys("index", 1)
    members = s.elements()
    yield f"DEL {a}"
    yield from batches(f"ZADD {a}", [f"0 {member}" for member in members])
    for _ in s.repetitions():
        low, high = sorted(s.random.sample(members, 2))
        yield from (f"ZRANGEBYLEX {a} [{low} + LIMIT 0 30", f"ZREVRANGEBYLEX {a} ({high} - LIMIT 0 30")
        yield f"ZLEXCOUNT {a} [{low} [{high}"
    yield f"ZREMRANGEBYLEX {a} [{low} ({high}"


def algebra(s: Scope) -> Commands:
    a, b, small, x, y, result = s.keys("algebra", 6)
    members = s.elements()
    first, second = members[: 3 * s.size // 4], members[s.size // 4 :]
    yield from (f"DEL {a} {b} {small} {x} {y}", f"SADD {small} {' '.join(members[:: 1 + s.size // 8])}")
    for set_key, sorted_key, part in ((a, x, first), (b, y, second)):
        yield from batches(f"SADD {set_key}", part)
        yield from batches(f"ZADD {sorted_key}", [f"{s.below(1000)} {member}" for member in part])
    for name in ("INTER", "UNION", "DIFF"):
        options = "" if name == "DIFF" else s.pick("", "WEIGHTS 2 0.5", "AGGREGATE MAX")
        yield from (f"S{name} {a} {s.pick(b, small)}", f"S{name}STORE {result} {a} {b}")
        yield from (f"Z{name} 2 {x} {y} {s.pick('', 'WITHSCORES')}", f"Z{name}STORE {result} 2 {x} {s.pick(y, b)} {options}")
    yield from (f"SINTERCARD 2 {a} {b}", f"SINTERCARD 3 {a} {b} {small} LIMIT 5", f"ZINTERCARD 2 {x} {y}")
    yield f"DEL {b} {y} {result}"


def sorting(s: Scope) -> Commands:
    a, weight, result = s.keys("sort", 3)
    yield from (f"DEL {a}", f"MSET {' '.join(f'{weight}:{it} {s.below(99)}' for it in range(min(s.size, 20)))}")
    yield from batches(f"{s.pick('RPUSH', 'SADD')} {a}", [str(s.below(s.size)) for _ in range(s.size)])
    yield from (f"SORT {a} {s.pick('', 'DESC', f'STORE {result}')}", f"SORT_RO {a} ALPHA LIMIT 0 10")
    yield f"SORT {a} BY {weight}:* LIMIT 0 20 GET # GET {weight}:*"


def geo(s: Scope) -> Commands:
    a, result = s.keys("places", 2)
    places = s.elements()

    def position() -> str:
        return f"{s.random.uniform(10, 14):.5f} {s.random.uniform(48, 52):.5f}"

    yield f"DEL {a}"
    yield from batches(f"GEOADD {a}", [f"{position()} {place}" for place in places])
    for _ in s.repetitions():
        p, q = s.random.sample(places, 2)
        shape = s.pick("BYRADIUS 30 km", "BYBOX 50 40 km")
        yield from (f"GEOADD {a} {position()} {p}", f"GEOPOS {a} {p} {q}", f"GEODIST {a} {p} {q} km", f"GEOHASH {a} {p}")
        yield f"GEOSEARCH {a} FROMLONLAT {position()} {shape} {s.pick('', 'ASC COUNT 10', 'WITHCOORD WITHDIST')}"
    yield f"GEOSEARCHSTORE {result} {a} FROMMEMBER {p} BYRADIUS 90 km"
    for suffix in ("", "_RO"):
        yield from (f"GEORADIUS{suffix} {a} {position()} 40 km ASC", f"GEORADIUSBYMEMBER{suffix} {a} {q} 20 mi WITHHASH")


def streams(s: Scope) -> Commands:
    (a,) = s.keys("stream", 1)
    count = min(s.size, 1000)
    yield from (f"DEL {a}", f"XGROUP CREATE {a} workers 0 MKSTREAM")
    for number in range(1, count + 1):
        yield f"XADD {a} {number}-0 kind {s.pick('view', 'order')} body {s.value()}"
        if number % 4 == 0:
            yield f"XREADGROUP GROUP workers {s.pick('a', 'b')} COUNT 4 STREAMS {a} >"
            yield f"XACK {a} workers {number}-0 {number - 1}-0 {number - 2}-0"
    for _ in s.repetitions():
        at = 1 + s.below(count)
        yield from (f"XRANGE {a} {at} + COUNT 50", f"XREVRANGE {a} + - COUNT 10", f"XREAD COUNT 20 STREAMS {a} {at}")
        yield from (f"XLEN {a}", f"XPENDING {a} workers {s.pick('', '- + 10')}", f"XCLAIM {a} workers c 0 {at}-0")
        yield from (f"XADD {a} MAXLEN ~ {count} * kind view", f"XDEL {a} {at}-0")
    yield from (f"XAUTOCLAIM {a} workers c 0 0 COUNT 20", f"XACKDEL {a} workers IDS 1 1-0", f"XDELEX {a} IDS 1 2-0")
    yield from (f"XINFO STREAM {a}", f"XINFO GROUPS {a}", f"XINFO CONSUMERS {a} workers", f"XRANGE {a} - +")
    yield from (f"XTRIM {a} MAXLEN {count // 2}", f"XSETID {a} {YEAR_2100}000-0")


EPISODES: list[Episode] = [
    hashes,
    expiring_fields,
    lists,
    sets,
    sorted_sets,
    lexical_ranges,
    algebra,
    sorting,
    geo,
    streams,
]
