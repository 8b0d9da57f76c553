"""Outcomes of cached queries: statistics, the log, and `explain`."""

import logging
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Literal

from .._statements import reads_rows

log = logging.getLogger("scatterhoard")

# Further reasons are counted together. They can contain the names of any number of tables.
REASONS_COUNT_MAX = 1000
SHOWN_SQL_MAX = 200

NOT_ASKED = "it does not ask for the cache"


class Uncached(Exception):
    """The statement must read the database. The message is the reason, and has no value of the statement."""


class Expected(Uncached):
    """A reason that needs no attention, so it is no warning."""


@dataclass(slots=True)
class QueryStats:
    """Counts of this process. Each statement that asks for the cache is a hit, a miss or a bypass."""

    hits: int = 0
    misses: int = 0
    """Statements whose result was not in the cache, and could be stored."""
    bypasses: int = 0
    """Statements that read the database for one of the `reasons`."""
    checks: int = 0
    """Queries for the versions of tables."""
    reasons: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of one statement."""

    sql: str
    kind: Literal["hit", "miss", "bypass"]
    reason: str | None = None
    """The cause of a bypass."""

    def __str__(self) -> str:
        verdict = {"hit": "cached (hit)", "miss": "cached (stored now)", "bypass": f"not cached: {self.reason}"}
        sql = " ".join(self.sql.split())
        sql = sql if len(sql) <= SHOWN_SQL_MAX else f"{sql[: SHOWN_SQL_MAX // 2]} … {sql[-SHOWN_SQL_MAX // 2 :]}"
        return printable(verdict[self.kind]) + (f"\n  {printable(sql)}" if sql else "")


@dataclass(frozen=True, repr=False)
class Explanation:
    """The outcomes of all queries of a call in their order, also of those that did not ask for the cache. Print it to
    read them."""

    outcomes: Sequence[Outcome]

    @property
    def is_cached(self) -> bool:
        """True if there were queries, and none was a bypass."""
        return bool(self.outcomes) and not self.reasons

    @property
    def reasons(self) -> list[str]:
        return [it.reason for it in self.outcomes if it.reason]

    def __repr__(self) -> str:
        return "\n".join(map(str, self.outcomes)) or "not cached: there was no query"


_explained = ContextVar[list[Outcome] | None]("explained", default=None)


def explain(call: Callable[[], object]) -> Explanation:
    outcomes: list[Outcome] = []
    restore = _explained.set(outcomes)
    try:
        call()
    finally:
        _explained.reset(restore)
    return Explanation(outcomes)


def explain_unasked(sql: object) -> None:
    """Adds a statement that does not ask for the cache to a running `explain`. Statistics and the log omit it."""
    if (outcomes := _explained.get()) is None or not (isinstance(sql, str) and reads_rows(sql)):
        return
    if outcomes and not outcomes[-1].sql:
        # A queryset has reported its own reason before it had a statement.
        outcomes[-1] = replace(outcomes[-1], sql=sql)
    else:
        outcomes.append(Outcome(sql, "bypass", NOT_ASKED))


def printable(text: str) -> str:
    """Escapes control characters, which names and errors may contain."""
    return text if text.isprintable() else "".join(it if it.isprintable() else ascii(it)[1:-1] for it in text)


class Reports:
    def __init__(self) -> None:
        self.counts = QueryStats()

    def stats(self) -> QueryStats:
        return replace(self.counts, reasons=self.counts.reasons.copy())

    def served(self, sql: str, kind: Literal["hit", "miss"]) -> None:
        if kind == "hit":
            self.counts.hits += 1
        else:
            self.counts.misses += 1
        if (outcomes := _explained.get()) is not None:
            outcomes.append(Outcome(sql, kind))

    def bypassed(self, sql: str, cause: Uncached) -> None:
        reason, reasons = str(cause), self.counts.reasons
        if (outcomes := _explained.get()) is not None:
            outcomes.append(Outcome(sql, "bypass", reason))
        if reason not in reasons and len(reasons) >= REASONS_COUNT_MAX:
            reason = "other reasons"
        if reason not in reasons:
            level = logging.INFO if isinstance(cause, Expected) else logging.WARNING
            log.log(level, "a query is not cached: %s", printable(reason))
        reasons[reason] = reasons.get(reason, 0) + 1
        self.counts.bypasses += 1
