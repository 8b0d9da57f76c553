"""Episodes for the types that are stored as strings, and for the commands on keys of any type."""

from scope import Commands, Episode, Scope, batches

# A deadline that no training reaches.
YEAR_2100 = 4_102_444_800


def strings(s: Scope) -> Commands:
    a, b, c = s.keys("string", 3)
    length = s.size_bytes
    yield from (f"DEL {b} {c}", f"SET {a} {s.text(length)}", f"GET {a}", f"DIGEST {a}")
    for _ in s.repetitions():
        at = s.below(length)
        yield from (f"APPEND {a} {s.value()}", f"SETRANGE {a} {at} {s.text(9)}", f"STRLEN {a}")
        yield from (f"GETRANGE {a} {at} {at + 80}", f"SUBSTR {a} -20 -1")
    yield from ("MULTI", f"APPEND {a} end", f"SETBIT {a} {length} 1", f"SETRANGE {a} 1 x", f"EXPIRE {a} 600", "EXEC")
    yield from (f"SETNX {b} one", f"GETSET {b} two", f"SET {b} three XX GET KEEPTTL", f"SET {b} four IFEQ three")
    yield from (f"DELIFEQ {b} other", f"DELEX {b} IFEQ four", f"MSETNX {b} 1 {c} 2", f"GETDEL {c}")
    yield from (f"MSETEX 2 {b} {s.value()} {c} {s.value()} EX 600", f"MGET {a} {b} {c}")
    # The time of LCS is the product of the lengths.
    yield f"MSET {b} {s.text(min(s.size, 100))} {c} {s.text(min(s.size, 100))}"
    yield f"LCS {b} {c} {s.pick('', 'LEN', 'IDX MINMATCHLEN 2 WITHMATCHLEN')}"


def counters(s: Scope) -> Commands:
    a, b = s.keys("counter", 2)
    yield f"DEL {a} {b}"
    for _ in s.repetitions():
        yield from (f"INCR {a}", f"INCRBY {a} {s.below(10**6)}", f"DECR {a}", f"DECRBY {a} {s.below(100)}", f"GET {a}")
        yield from (f"INCREX {a} BYINT 2 EX 600", f"INCRBYFLOAT {b} {s.below(1000) / 8}")


def expiry(s: Scope) -> Commands:
    a, b, c = s.keys("expiring", 3)
    yield from (f"SETEX {a} 600 {s.value()}", f"PSETEX {b} {1 + s.below(300)} {s.value()}")
    for _ in s.repetitions():
        yield from (f"EXPIRE {a} {60 + s.below(600)} {s.pick('', '', 'NX', 'XX', 'GT', 'LT')}", f"TTL {a}", f"PTTL {b}")
        yield from (f"PEXPIRE {a} 90000", f"GETEX {a} {s.pick('EX 600', 'PX 90000', 'PERSIST')}")
        yield f"SET {c}:{s.below(1000)} {s.value()} PX {1 + s.below(500)}"
    yield from (f"EXPIREAT {a} {YEAR_2100}", f"EXPIRETIME {a}", f"PEXPIREAT {a} {YEAR_2100}001", f"PEXPIRETIME {a}")
    yield f"PERSIST {a}"


def keys(s: Scope) -> Commands:
    a, b, c = s.keys("any", 3)
    yield f"UNLINK {a} {b} {c}"
    yield from batches(f"{s.pick('RPUSH', 'SADD', 'PFADD')} {a}", s.elements())
    yield from (f"COPY {a} {b}", f"RENAME {b} {c}", f"RENAMENX {c} {b}", f"TYPE {b}", f"EXISTS {a} {b} {c}")
    yield from (f"TOUCH {a} {b}", f"OBJECT ENCODING {a}", f"MEMORY USAGE {a}", f"HOARD.INSPECT {a}", f"DEL {b}")


def bitmaps(s: Scope) -> Commands:
    a, b, zeros, ones, result = s.keys("bitmap", 5)
    length = s.size_bytes
    bits = 8 * length
    yield from (("SET", a, s.random.randbytes(length)), ("SET", b, s.random.randbytes(length - s.below(4))))
    yield from (f"DEL {zeros}", f"SETBIT {zeros} {bits} 1", f"BITOP NOT {ones} {zeros}")
    yield from (f"BITPOS {zeros} 1", f"BITPOS {ones} 0", f"BITPOS {a} 1 3 -1 BIT")
    yield from (f"BITCOUNT {a}", f"BITCOUNT {b} 1 -2 {s.pick('BYTE', 'BIT')}")
    for operation in ("AND", "OR", "XOR", "DIFF", "DIFF1", "ANDOR", "ONE"):
        yield f"BITOP {operation} {result} {a} {b} {s.pick('', zeros)}"
    for _ in s.repetitions():
        field = f"{s.pick('u1', 'u8', 'i16', 'u31', 'i64')} {s.below(bits)}"
        yield from (f"SETBIT {a} {s.below(bits)} {s.below(2)}", f"GETBIT {a} {s.below(bits)}")
        yield f"BITFIELD {a} SET {field} 1 OVERFLOW {s.pick('WRAP', 'SAT', 'FAIL')} INCRBY {field} 200 GET u8 #1"
        yield f"BITFIELD_RO {a} GET {field}"
    yield f"DEL {b} {zeros} {ones} {result}"


def hyperloglogs(s: Scope) -> Commands:
    """Sparse up to about 1,500 elements, and dense above."""
    a, b, union = s.keys("visitors", 3)
    yield f"DEL {a} {b} {union}"
    yield from batches(f"PFADD {a}", s.elements())
    yield from batches(f"PFADD {b}", s.elements())
    for number in s.repetitions():
        yield from (f"PFADD {a} {s.below(10**9)}", f"PFADD {b} {s.text(30)}", f"PFCOUNT {a}")
        # Each of these visits all 16,384 registers, even of a small value.
        if number % 2 and (s.size >= 100 or s.below(4) == 0):
            yield from (f"PFCOUNT {a} {b}", f"PFMERGE {union} {a} {b}")


def bloom_filters(s: Scope) -> Commands:
    a, b = s.keys("filter", 2)
    items = s.elements()
    yield from (f"DEL {a} {b}", f"BF.RESERVE {a} 0.01 {s.size * s.random.choice([1, 20])}")
    yield from batches(f"BF.MADD {a}", items)
    for _ in s.repetitions():
        yield from (f"BF.ADD {a} {s.text(12)}", f"BF.EXISTS {a} {s.pick(*items[:9], s.text(12))}")
        yield from (f"BF.MEXISTS {a} {' '.join(items[:20])} other", f"BF.INSERT {b} CAPACITY 8 ITEMS {s.text(9)} x")
    yield from ("MULTI", f"BF.ADD {a} last", f"BF.CARD {a}", "EXEC", f"BF.INFO {a}")


EPISODES: list[Episode] = [strings, counters, expiry, keys, bitmaps, hyperloglogs, bloom_filters]
