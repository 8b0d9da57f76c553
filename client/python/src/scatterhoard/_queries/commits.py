"""Observes the statements of the ORM, and announces its commits: first to this process, and then by the bells.

Between transactions, it also sweeps the marks that strict transactions have left.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from .._clock import boottime
from .._statements import NONE, effect_of, words_of
from .drivers import IDLE
from .memo import DEFINITIONS, Memo, record_commit, valid_for
from .sessions import Session
from .store import Store
from .tables import TableName

SWEEP_SECONDS = 60
# Until then, a foreign key that another process has added has only the bound.
CASCADES_SECONDS = 60


class Cascade(NamedTuple):
    """A deletion that has these words can change this watched table."""

    words: frozenset[str]
    table: str


class Commits:
    def __init__(self, store: Store, tables: Iterable[TableName]) -> None:
        self._store = store
        self._words = {it.unqualified: words_of(it.name) for it in tables}
        self._swept = Memo[bool]()
        self._cascades = Memo[list[Cascade]]()

    def before(self, session: Session, sql: object) -> None:
        """Call this before each statement."""
        # The last transaction may have ended unobserved.
        self.after(session)
        if (effect := effect_of(session.text_of(sql))) is NONE:
            return
        if effect.may_set:
            session.has_set = True
            session.forget_scope()
        session.has_written |= effect.writes
        session.has_defined |= effect.may_define
        if effect.reaches_all:
            session.changed.update(self._words)
        elif effect.words:
            session.changed.update(table for table, words in self._words.items() if words <= effect.words)
        if effect.deletes:
            session.deleted |= effect.words

    def after(self, session: Session) -> None:
        """Call this after each statement and commit, also if it has failed: its outcome may be unknown."""
        if (session.has_written or session.has_set) and session.status() == IDLE:
            self._end_transaction(session)
        if session.has_marks and not self._swept.get(session.address, boottime()) and session.status() == IDLE:
            self._swept.put(session.address, True, valid_for(SWEEP_SECONDS, subject=None))
            session.sweep()

    def _end_transaction(self, session: Session) -> None:
        if session.has_set:
            session.forget_scope()
        if session.has_defined:
            record_commit([DEFINITIONS])
        tables, session.changed = session.changed, set()
        deleted, session.deleted = session.deleted, set()
        if deleted and len(tables) < len(self._words):
            tables.update(it.table for it in self._cascades_of(session) if it.words <= deleted)
        session.has_written = session.has_set = session.has_defined = False
        session.has_marks |= bool(tables)
        self.announce(tables)

    def _cascades_of(self, session: Session) -> list[Cascade]:
        if (known := self._cascades.get(session.address, boottime())) is not None:
            return known
        validity = valid_for(CASCADES_SECONDS)
        if (pairs := session.cascades(self._words)) is None:
            cascades = [Cascade(frozenset(), it) for it in self._words]
        else:
            cascades = [Cascade(words_of(parent), table) for parent, table in pairs]
        return self._cascades.put(session.address, cascades, validity)

    def announce(self, tables: Collection[str]) -> None:
        if tables:
            record_commit(tables)
            self._store.ring(tables)
