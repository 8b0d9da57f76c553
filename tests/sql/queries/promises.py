"""Checks each read against the history.

A check only asks if one recorded time precedes another. A commit is recorded after its end, and a read before its
beginning, so a slow machine can only excuse a read.
"""

import enum
import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from history import (
    ROLLED_BACK,
    ROW_IDS,
    ClusterFault,
    Commit,
    Event,
    Note,
    Read,
    Replayed,
    Write,
)

# The defaults of the library.
STALENESS_SECONDS = 1.0
NEAR_STALENESS_SECONDS = 0.2


class Violation(Exception):
    pass


class Promise(enum.Enum):
    OWN = "a process sees its own commits at once"
    OTHERS = "other processes see the commits of an ORM at once"
    NEAR = "with near_bytes, they see them after 0.2 seconds"
    BOUND = "a result contains each commit that is older than max_staleness"
    REPLICA = "a replica adds only its lag"


@dataclass
class Transaction:
    write: Write
    commit: Commit | None = None
    replayed_at: float = math.inf

    @property
    def ended(self) -> float:
        return self.commit.ended if self.commit else math.inf


class Checker:
    def __init__(self) -> None:
        self.outcomes: Counter[str] = Counter()
        self.hits: Counter[tuple[str, bool]] = Counter()
        """By process, and by `is_replica`."""
        self.kept: Counter[Promise] = Counter()
        """Hits and misses that had to show the last commit of a row. Only its earliest promise counts."""
        self._cells: dict[tuple[str, int], list[Transaction]] = defaultdict(list)
        self._open: dict[int, Transaction] = {}
        self._unreplayed: list[Transaction] = []
        self._calm_since = -math.inf

    def add(self, event: Event) -> None:
        """Raises `Violation`."""
        match event:
            case Write():
                self._open[event.id] = transaction = Transaction(event)
                self._unreplayed.append(transaction)
                for table in event.tables:
                    self._cells[table, event.id].append(transaction)
            case Commit():
                self._open.pop(event.id).commit = event
            case Replayed():
                for transaction in self._unreplayed:
                    if transaction.ended < event.began:
                        transaction.replayed_at = event.ended
                self._unreplayed = [it for it in self._unreplayed if it.replayed_at == math.inf]
            case ClusterFault():
                self._calm_since = event.at if event.is_over else math.inf
            case Read():
                self._check(event)
            case Note():
                pass

    def _check(self, read: Read) -> None:
        self.outcomes[read.outcome] += 1
        self.hits[read.process, read.is_replica] += read.outcome == "hit"
        if [it[0] for it in read.rows] != list(ROW_IDS):
            raise Violation(f"the result has other rows than the table\n  {read}")
        shown, missing = [], []
        for id, *values in read.rows:
            for table, value in zip(read.tables, values, strict=True):
                older, newer = self._split(read, self._cells[table, id], value)
                shown += older
                missing += newer
        for transaction in missing:
            if promise := next(self._promises(transaction, read), None):
                age = f"{read.began - transaction.ended:.3f} s"
                raise Violation(f"{promise.value}, but one is missing after {age}\n  {transaction}\n  {read}")
            for other in shown:
                if other is transaction or transaction.ended < other.write.began:
                    raise Violation(f"the result is no committed state\n  has {other}\n  lacks {transaction}\n  {read}")
        if read.outcome in ("hit", "miss"):
            self.kept.update({next(self._promises(it, read), None) for it in shown} - {None})

    def _split(self, read: Read, cell: list[Transaction], value: int) -> tuple[list[Transaction], list[Transaction]]:
        """Returns the transaction that has written the value, unless it is the initial one, and all later ones."""
        count = len(cell)
        while count and cell[count - 1].write.value != value:
            count -= 1
        if not count and value:
            fault = "was rolled back" if value == ROLLED_BACK else "nobody has written"
            raise Violation(f"the result has a value that {fault}\n  {read}")
        return cell[:count][-1:], cell[count:]

    def _promises(self, transaction: Transaction, read: Read) -> Iterator[Promise]:
        """Yields those by which the read must contain the transaction."""
        if read.is_replica:
            if transaction.replayed_at + STALENESS_SECONDS < read.began:
                yield Promise.REPLICA
            return
        commit, age = transaction.commit, read.began - transaction.ended
        if age > 0 and commit.is_announced:
            # Overload alone can cause an outage, so the processes also report theirs.
            is_calm = self._calm_since < transaction.write.began and not (commit.had_outage or read.had_outage)
            if transaction.write.process == read.process:
                yield Promise.OWN
            elif is_calm and not read.is_near:
                yield Promise.OTHERS
            elif is_calm and age > NEAR_STALENESS_SECONDS:
                yield Promise.NEAR
        if age > STALENESS_SECONDS:
            yield Promise.BOUND
