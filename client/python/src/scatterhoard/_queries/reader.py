"""Decides how a statement is answered. Two rules keep the bound on staleness:

1. A result is stored under the versions that its connection has seen both before and after the query. A version never
   returns, so the rows are those of these versions, whatever the cluster loses or restores.
2. A call uses versions from a *check* that began at most `max_staleness` before it, in the same scope. It also needs a
   new check after a commit of this process, or if a bell has changed since just before that check.

A check belongs to a table, so all statements share it. Unchanged tables keep their results.
"""

import hashlib
import math
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from .._clock import boottime
from .._interruption import raise_interruption
from .drivers import IDLE, Result, ServedCursor
from .lexing import EXACT_TIME, Statement, lex, names_in
from .memo import Memo, valid_for
from .options import Settings
from .reports import Expected, Reports, Uncached
from .sessions import CheckFailed, Scope, ScopeChanged, Session
from .store import Store
from .tables import TableName

# Part of each key. Another encoding of results needs another number.
RESULT_FORMAT = "1"
ANALYSIS_SECONDS = 60
# Each failed check is an error in the log of the database.
FAILURE_PAUSE_SECONDS = 5
# A statement is *busy* after so many misses in a row with new versions. Then the cache only costs time.
BUSY_MISSES, BUSY_PAUSE_SECONDS = 4, 1
LARGE_PAUSE_SECONDS = 60
# A table that has changed recently will probably change soon, and its results are garbage then.
TTL_PER_AGE, TTL_SECONDS_MIN = 10, 5
# The load of another caller can wait behind a migration that waits for the locks of this one. PostgreSQL cannot see
# that deadlock, so a caller in a transaction ends it after the usual `deadlock_timeout`.
LOCKED_WAIT_SECONDS = 1
# A new scope and new versions can each take one more attempt.
ATTEMPTS_COUNT_MAX = 3

VERSIONS = ", scatterhoard_queries.versions(%s::text[])"
ANALYSIS = """, scatterhoard_queries.unrepeatable(%s::text[], %s::text[], %s::text[])
    LEFT JOIN scatterhoard_queries.relations(%s::text[]) ON true"""

STREAMED = "it streams its rows"
BUSY = "its tables change too often"
NEW_TIME = "it has a new time with a fraction of a second; if that is the current time, round it"


@dataclass(slots=True)
class Analysis:
    tables: dict[str, str]
    """Each name as the statement has it, and without its schema."""
    problem: str | None = None
    is_confirmed: bool = False
    """It was repeated after a successful run. Before that, a table may be missing because it did not exist yet."""


class Table(NamedTuple):
    """A table of a call."""

    name: str
    unqualified: str
    bell: bytes


class Check(NamedTuple):
    version: str | None
    problem: str | None
    age: float
    has_namesake: bool
    bell: bytes


class Streak(NamedTuple):
    versions: Sequence[str | None]
    misses_count: int


class OtherVersions(Exception):
    """The connection has other versions than assumed. The memo has them now."""


@dataclass(slots=True)
class Call:
    session: Session
    cursor: Any
    execute: Callable[[], object]
    tenant: object
    started_at: float
    template: int
    """The hash of the SQL without its values."""
    may_hold_locks: bool
    must_check: bool
    result: Result | None = None
    """Set once the statement has run."""


class Query(NamedTuple):
    """The assumptions of one attempt."""

    scope: Scope
    statement: Statement
    analysis: Analysis
    tables: list[Table]
    versions: list[str | None]


class Reader:
    def __init__(self, store: Store, tables: Iterable[TableName], settings: Settings, reports: Reports) -> None:
        self._store = store
        self._watched = {it.unqualified for it in tables}
        self._settings = settings
        self._reports = reports
        self._analyses = Memo[Analysis]()
        self._checks = Memo[Check]()
        self._streaks = Memo[Streak]()
        # The hashes of the statements with an exact time that this process has seen.
        self._timed = Memo[bool]()
        # The reasons to bypass a database, a template or a statement for a while.
        self._pauses = Memo[tuple[type[Uncached], str]]()

    def read(
        self,
        session: Session,
        cursor: Any,
        sql: Any,
        params: Any,
        execute: Callable[[], object],
        *,
        tenant: object = None,
        must_check: bool = False,
    ) -> ServedCursor | None:
        """Returns a cursor with the rows, or None if the caller must execute the statement as usual. `execute` runs it
        on `cursor`. With `must_check`, it trusts no earlier check, so the rows are as current as without a cache.
        Raises only the errors of the statement, and that of a lost connection."""
        text = sql if isinstance(sql, str) else repr(sql)
        call = Call(session, cursor, execute, tenant, boottime(), hash(text), session.status() != IDLE, must_check)
        try:
            result = self._read(call, sql, params)
        except Uncached as reason:
            if isinstance(reason, CheckFailed):
                self._pause(session.address, Uncached, str(reason), FAILURE_PAUSE_SECONDS)
            self._reports.bypassed(text, reason)
            return ServedCursor(session.driver, cursor, call.result, is_hit=False) if call.result else None
        self._reports.served(text, "miss" if call.result else "hit")
        return ServedCursor(session.driver, cursor, result, is_hit=not call.result)

    def _read(self, call: Call, sql: Any, params: Any) -> Result:
        session, now = call.session, call.started_at
        if getattr(call.cursor, "name", None):
            raise Expected(STREAMED)
        self._raise_if_paused(session.address, now)
        scope = session.scope(now - self._settings.max_staleness, call.tenant)
        self._raise_if_paused((scope, call.template), now)
        try:
            text, binding = session.driver.render(call.cursor, sql, params)
        except Exception as error:
            raise_interruption(error)
            raise Expected("the driver cannot render the statement") from None
        statement = lex(text, binding)
        self._raise_if_paused((scope, hash(statement.text)), now)
        self._raise_if_time_is_new(statement, now)
        for _ in range(ATTEMPTS_COUNT_MAX):
            try:
                return self._attempt(call, scope, statement)
            except ScopeChanged:
                if call.result:
                    raise Expected("a setting of the connection has changed during the query") from None
                scope = session.scope(now, call.tenant)
            except OtherVersions:
                pass
        raise Expected(BUSY)

    def _attempt(self, call: Call, scope: Scope, statement: Statement) -> Result:
        analysis = self._analyses.get((scope, statement.digest), call.started_at) or self._analyse(
            call, scope, statement
        )
        if analysis.problem:
            raise Uncached(analysis.problem)
        bells = self._store.bells(list(analysis.tables.values()))
        tables = [Table(*it, bell) for it, bell in zip(analysis.tables.items(), bells, strict=True)]
        checks = self._trusted_checks(call, scope, tables)
        # The search path may have changed unobserved.
        if any(it.has_namesake for it in checks) and call.session.scope(call.started_at, call.tenant) != scope:
            raise ScopeChanged
        for table, check in zip(tables, checks, strict=True):
            if check.problem:
                raise Uncached(f"the table {table.name} {check.problem}")
        query = Query(scope, statement, analysis, tables, [it.version for it in checks])
        ttl = min(self._settings.ttl, max(TTL_SECONDS_MIN, TTL_PER_AGE * min(it.age for it in checks)))
        patience = LOCKED_WAIT_SECONDS if call.may_hold_locks else math.inf
        result = self._store.get_or_load(_key(query), lambda: self._load(call, query), ttl, patience)
        if call.result is None:
            self._streaks.remove((scope, call.template))
        return result

    def _trusted_checks(self, call: Call, scope: Scope, tables: list[Table]) -> list[Check]:
        checks = {}
        for name, _, bell in [] if call.must_check else tables:
            if (check := self._checks.get((scope, name), call.started_at)) and check.bell == bell:
                checks[name] = check
        if len(checks) < len(tables):
            checks |= self._check(call, scope, [it for it in tables if it.name not in checks])
        return [checks[it.name] for it in tables]

    def _check(self, call: Call, scope: Scope, tables: list[Table]) -> dict[str, Check]:
        bells = {it.name: it.bell for it in tables}
        validities = {it.name: valid_for(self._settings.max_staleness, it.unqualified) for it in tables}
        self._reports.counts.checks += 1
        checks = {}
        for name, version, problem, age, has_namesake in call.session.ask(VERSIONS, [list(bells)]):
            check = Check(version, problem, float(age or 0), bool(has_namesake), bells[name])
            checks[name] = self._checks.put((scope, name), check, validities[name])
            call.session.seen[name] = version
        return checks

    def _has_versions(self, call: Call, query: Query) -> bool:
        checks = self._check(call, query.scope, query.tables)
        return [checks[it.name].version for it in query.tables] == query.versions

    def _load(self, call: Call, query: Query) -> Result:
        """Runs the statement. Returns the result only if it belongs to the versions."""
        session = call.session
        # They may be those of another connection.
        if [session.seen.get(it.name) for it in query.tables] != query.versions and not self._has_versions(call, query):
            raise OtherVersions
        result = call.result = session.driver.capture(call.cursor, call.execute)
        if result.size() > (size_max := self._settings.result_bytes_max):
            reason = f"the result exceeds result_bytes_max, {size_max} bytes"
            self._pause((query.scope, hash(query.statement.text)), Uncached, reason, LARGE_PAUSE_SECONDS)
            raise Uncached(reason)
        if not query.analysis.is_confirmed:
            if (again := self._analyse(call, query.scope, query.statement)) != Analysis(query.analysis.tables):
                raise Expected("a table or function was created or dropped during the query")
            again.is_confirmed = True
        is_unchanged = self._has_versions(call, query)
        self._count_miss(call, query)
        if not is_unchanged:
            raise Expected("a table has changed during the query")
        return result

    def _analyse(self, call: Call, scope: Scope, statement: Statement) -> Analysis:
        validity = valid_for(ANALYSIS_SECONDS)
        try:
            names = names_in(statement.shape)
        except Uncached as reason:
            analysis = Analysis({}, str(reason))
        else:
            rows = call.session.ask(ANALYSIS, [names.calls, names.fields, names.operators, names.relations])
            analysis = Analysis(dict(sorted((name, table) for _, name, table in rows if name)))
            if rows[0][0]:
                analysis.problem = f"the result of {rows[0][0]} can change without a write"
            elif unwatched := set(analysis.tables.values()) - self._watched:
                analysis.problem = f"the table {min(unwatched)} is not in the list of watched models or tables"
            elif not analysis.tables:
                analysis.problem = "the statement reads no table"
        return self._analyses.put((scope, statement.digest), analysis, validity)

    def _count_miss(self, call: Call, query: Query) -> None:
        key = query.scope, call.template
        last = self._streaks.get(key, call.started_at)
        count = last.misses_count + 1 if last and last.versions != query.versions else 1
        self._streaks.put(key, Streak(query.versions, count), valid_for(2 * BUSY_PAUSE_SECONDS))
        if count >= BUSY_MISSES:
            self._pause(key, Expected, BUSY, BUSY_PAUSE_SECONDS)

    def _pause(self, key: Hashable, kind: type[Uncached], reason: str, seconds: float) -> None:
        self._pauses.put(key, (kind, reason), valid_for(seconds))

    def _raise_if_paused(self, key: Hashable, now: float) -> None:
        if pause := self._pauses.get(key, now):
            kind, reason = pause
            raise kind(reason)

    def _raise_if_time_is_new(self, statement: Statement, now: float) -> None:
        """The reading of a clock never repeats, so its result would be garbage. A stored time does repeat, such as the
        cursor of a page."""
        if EXACT_TIME.search(statement.text) and not self._timed.get(key := hash(statement.text), now):
            self._timed.put(key, True, valid_for(self._settings.ttl, subject=None))
            raise Uncached(NEW_TIME)


def _key(query: Query) -> str:
    """It has the names of the tables, so a process with an incomplete analysis finds no result."""
    versions = repr([list(query.analysis.tables), query.versions])
    text = "\0".join((RESULT_FORMAT, query.scope.settings, versions, query.statement.text))
    return hashlib.blake2b(text.encode(errors="surrogatepass"), digest_size=20).hexdigest()
