"""The tables, and the events that all processes append to one file.

Each row has one writer, which sets it to ever higher numbers. So a value names its commit. Writes that will be rolled
back use `ROLLED_BACK`. All times are those of the machine's monotonic clock.
"""

import itertools
import os
import time
from pathlib import Path

import msgspec

# A statement reads one table of a pair, or joins both. The last pair changes all the time. The others change once in a
# round, so that no later commit hides one that was missed.
PAIRS = [(f"left{it}", f"right{it}") for it in range(5)]
*QUIET_PAIRS, BUSY_PAIR = PAIRS
TABLES = [table for pair in PAIRS for table in pair]
ROW_IDS = range(1, 11)
ROLLED_BACK = -1

Tables = tuple[str, ...]


def parts_of(pair: Tables) -> list[Tables]:
    return [pair[:1], pair[1:], pair]


def update_sql(tables: Tables, id: int, value: int) -> str:
    return "; ".join(f"UPDATE {it} SET value = {value} WHERE id = {id}" for it in tables)


class Write(msgspec.Struct, tag=True):
    """Precedes a transaction that will commit."""

    process: str
    tables: Tables
    id: int
    value: int
    began: float


class Commit(msgspec.Struct, tag=True):
    """Ends the last write of a row."""

    id: int
    ended: float
    is_announced: bool
    """The ORM has made it, or `changed` has followed it."""
    had_outage: bool


class Read(msgspec.Struct, tag=True):
    process: str
    tables: Tables
    rows: list[list[int]]
    """The id, and its value in each table."""
    began: float
    ended: float
    outcome: str
    """`hit`, `miss`, or the reason of a bypass."""
    is_replica: bool
    is_near: bool
    had_outage: bool


class Replayed(msgspec.Struct, tag=True):
    """At `ended`, the replica had each commit that ended before `began`."""

    began: float
    ended: float


class ClusterFault(msgspec.Struct, tag=True):
    """Precedes a fault of the cluster, and follows the recovery."""

    at: float
    is_over: bool


class Note(msgspec.Struct, tag=True):
    """Only for people who read the file."""

    at: float
    text: str


Event = Write | Commit | Read | Replayed | ClusterFault | Note


class History:
    """An event is appended in one piece, so the file has each write before the reads that show it."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
        self._read_bytes = 0

    def append(self, event: Event) -> None:
        os.write(self._descriptor, msgspec.json.encode(event) + b"\n")

    def new_events(self) -> list[Event]:
        data = os.pread(self._descriptor, os.fstat(self._descriptor).st_size - self._read_bytes, self._read_bytes)
        data = data[: data.rfind(b"\n") + 1]
        self._read_bytes += len(data)
        return msgspec.json.Decoder(Event).decode_lines(data)


class Row:
    """The writer of the rows with one id."""

    def __init__(self, history: History, process: str, id: int) -> None:
        self.id = id
        self._history = history
        self._process = process
        self._values = itertools.count(1)

    def begin(self, tables: Tables) -> int:
        """Returns the value that the caller must commit."""
        value = next(self._values)
        self._history.append(Write(self._process, tables, self.id, value, time.monotonic()))
        return value

    def end(self, *, is_announced: bool = False, had_outage: bool = False) -> None:
        self._history.append(Commit(self.id, time.monotonic(), is_announced, had_outage))
