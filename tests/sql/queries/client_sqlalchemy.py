"""SQLAlchemy, with a session for each transaction or statement."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any

import scatterhoard
import sqlalchemy as sa
from history import TABLES, Tables
from sqlalchemy import orm


class Base(orm.DeclarativeBase):
    id = orm.mapped_column(sa.Integer, primary_key=True)
    value = orm.mapped_column(sa.Integer)


MODELS = {it: type(it, (Base,), {"__tablename__": it}) for it in TABLES}


class Current(threading.local):
    session: orm.Session | None = None


class Client:
    has_transactions = True

    def __init__(self, driver: str, databases: list[str], urls: list[str], options: dict[str, Any]) -> None:
        queries = scatterhoard.Queries(urls, tables=MODELS.values(), **options)
        self._engines = [sa.create_engine(it.replace("postgres:", f"postgresql+{driver}:")) for it in databases]
        for engine in self._engines:
            queries.attach(engine)
        self._current = Current()
        self.explain = queries.explain
        self.changed = queries.changed

    def select(self, tables: Tables, id_min: int, *, is_replica: bool) -> list[Any]:
        first, *others = models = [MODELS[it] for it in tables]
        query = sa.select(first.id, *(it.value for it in models)).where(first.id >= id_min).order_by(first.id)
        for other in others:
            query = query.join(other, other.id == first.id)
        with self._session(is_replica=is_replica) as session:
            return session.execute(query.execution_options(cached=True)).all()

    def update(self, tables: Tables, id: int, value: int) -> None:
        with self._session() as session:
            for table in tables:
                session.get(MODELS[table], id).value = value
                session.flush()

    @contextlib.contextmanager
    def transaction(self, on_commit: Callable[[], None] = lambda: None) -> Iterator[None]:
        def after_commit(session: orm.Session) -> None:
            # Savepoints have this event too.
            if not session.in_nested_transaction():
                on_commit()

        with self._session() as session:
            sa.event.listen(session, "after_commit", after_commit)
            self._current.session = session
            try:
                yield
            finally:
                self._current.session = None

    def savepoint(self) -> Any:
        return self._current.session.begin_nested()

    def execute(self, sql: str) -> None:
        self._current.session.execute(sa.text(sql))

    def driver_connection(self) -> Any:
        return self._current.session.connection().connection.dbapi_connection

    @contextlib.contextmanager
    def _session(self, *, is_replica: bool = False) -> Iterator[orm.Session]:
        if self._current.session:
            yield self._current.session
        else:
            with orm.Session(self._engines[is_replica]) as session, session.begin():
                yield session
