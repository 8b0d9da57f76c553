"""The differences between psycopg 2 and 3.

A result is stored as the database has sent it, and each reader converts it with the adapters of its own cursor. So rows
have their exact types, also those of extensions, and no stored byte can run code.
"""

import contextlib
import functools
import importlib
import itertools
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Protocol

import msgspec

from .reports import Uncached

# The states of a transaction in libpq.
IDLE, IN_TRANSACTION = 0, 2

Row = tuple[Any, ...]


class Result(msgspec.Struct, array_like=True):
    names: list[str]
    types: list[int]
    rows: list[list[bytes | None]]
    is_binary: bool = False

    def size(self) -> int:
        """Returns about the bytes of its encoding."""
        return 2 * len(self.rows) * len(self.types) + sum(map(len, filter(None, itertools.chain(*self.rows))))


class Driver(Protocol):
    error: type[Exception]

    def run(self, connection: Any, sql: str, params: Any = None) -> list[Row]:
        """Returns the rows of the last statement. It uses a plain cursor, which the ORM and its tools do not see."""

    def cursor(self, connection: Any) -> Any:
        """Returns a cursor whose rows are tuples."""

    def render(self, cursor: Any, sql: Any, params: Any) -> tuple[str, str]:
        """Returns the statement with its values, and their *binding*: anything else that its meaning depends on."""

    def capture(self, cursor: Any, execute: Callable[[], object]) -> Result: ...

    def convert(self, cursor: Any, result: Result) -> Iterator[Row]: ...


class Psycopg3:
    def __init__(self) -> None:
        self._module: Any = importlib.import_module("psycopg")
        self.error: type[Exception] = self._module.Error

    def run(self, connection: Any, sql: str, params: Any = None) -> list[Row]:
        with self._module.ClientCursor(connection, row_factory=self._module.rows.tuple_row) as cursor:
            cursor.execute(sql, params)
            while cursor.nextset():
                pass
            return list(cursor.fetchall()) if cursor.pgresult.nfields else []

    def cursor(self, connection: Any) -> Any:
        return connection.cursor(row_factory=self._module.rows.tuple_row)

    def render(self, cursor: Any, sql: Any, params: Any) -> tuple[str, str]:
        if hasattr(cursor, "mogrify"):
            return cursor.mogrify(sql, params), ""
        # The server binds them, and then 1.5 has another type as a float than as a Decimal.
        values = sorted(params.items()) if isinstance(params, Mapping) else enumerate(params or ())
        types = repr([int(cursor.format), *(type(it).__name__ for _, it in values)])
        return self._module.ClientCursor(cursor.connection).mogrify(sql, params), types

    def capture(self, cursor: Any, execute: Callable[[], object]) -> Result:
        execute()
        result = cursor.pgresult
        columns, value = range(result.nfields), result.get_value
        rows = [[value(row, it) for it in columns] for row in range(result.ntuples)]
        names = [result.fname(it).decode(cursor.connection.info.encoding) for it in columns]
        return Result(names, [result.ftype(it) for it in columns], rows, bool(columns and result.fformat(0)))

    def convert(self, cursor: Any, result: Result) -> Iterator[Row]:
        transformer = self._module.adapt.Transformer(cursor)
        transformer.set_loader_types(result.types, self._module.pq.Format(int(result.is_binary)))
        return map(transformer.load_sequence, result.rows)


class Psycopg2:
    def __init__(self) -> None:
        self._extensions: Any = importlib.import_module("psycopg2.extensions")
        self.error: type[Exception] = importlib.import_module("psycopg2").Error

    def run(self, connection: Any, sql: str, params: Any = None) -> list[Row]:
        with self.cursor(connection) as cursor:
            cursor.execute(sql, params)
            return list(cursor.fetchall()) if cursor.description else []

    def cursor(self, connection: Any) -> Any:
        return connection.cursor(cursor_factory=self._extensions.cursor)

    def render(self, cursor: Any, sql: Any, params: Any) -> tuple[str, str]:
        return cursor.mogrify(sql, params).decode(self._encoding(cursor)), ""

    def capture(self, cursor: Any, execute: Callable[[], object]) -> Result:
        if isinstance(cursor, _row_cursors()):
            raise Uncached("the cursor of the connection does not return plain tuples")
        # It selects the converters while it executes. Types without one stay text.
        own = cursor.string_types
        types = {*self._extensions.string_types, *cursor.connection.string_types, *(own or ())}
        cursor.string_types = dict.fromkeys(types, self._extensions.UNICODE)
        try:
            execute()
        finally:
            cursor.string_types = own
        encoding, columns = self._encoding(cursor), cursor.description
        rows = [[None if it is None else it.encode(encoding) for it in row] for row in cursor.fetchall()]
        return Result([it[0] for it in columns], [it[1] for it in columns], rows)

    def convert(self, cursor: Any, result: Result) -> Iterator[Row]:
        return (tuple(map(cursor.cast, result.types, row)) for row in result.rows)

    def _encoding(self, cursor: Any) -> str:
        return str(self._extensions.encodings[cursor.connection.encoding])


@functools.cache
def _row_cursors() -> tuple[type, ...]:
    extras = importlib.import_module("psycopg2.extras")
    return extras.DictCursorBase, extras.NamedTupleCursor


def driver_of(connection: object) -> Driver | None:
    """Returns None for other drivers, and for asyncio."""
    # Not `type`: the proxies of tracers forward `__class__`.
    kind: type = connection.__class__
    return _driver_of(kind)


@functools.cache
def _driver_of(kind: type) -> Driver | None:
    bases = {(it.__module__.partition(".")[0], it.__name__) for it in kind.__mro__}
    if ("psycopg", "Connection") in bases:
        return Psycopg3()
    return Psycopg2() if ("psycopg2", "connection") in bases else None


class ServedCursor:
    """Takes the place of a cursor, with the rows of a result. They are converted when they are fetched, as usual."""

    def __init__(self, driver: Driver, cursor: Any, result: Result, *, is_hit: bool) -> None:
        self.original = cursor
        self.is_hit = is_hit
        self.rowcount = len(result.rows)
        self._result = result
        self._rows = driver.convert(cursor, result)

    @property
    def description(self) -> list[Row]:
        columns = zip(self._result.names, self._result.types, strict=True)
        return [(name, kind, None, None, None, None, None) for name, kind in columns]

    def fetchone(self) -> Row | None:
        return next(self._rows, None)

    def fetchmany(self, size: int | None = None) -> list[Row]:
        return list(itertools.islice(self._rows, size or self.original.arraysize))

    def fetchall(self) -> list[Row]:
        return list(self._rows)

    def __iter__(self) -> Iterator[Row]:
        return self._rows

    def __getattr__(self, name: str) -> Any:
        return getattr(self.original, name)


def status_of(connection: Any) -> int:
    return int(connection.info.transaction_status)


@contextlib.contextmanager
def isolated(driver: Driver, connection: Any) -> Iterator[None]:
    """Makes the statements inside one transaction, or a savepoint of the caller's. An error undoes only them."""
    is_nested = status_of(connection) != IDLE
    if is_nested or connection.autocommit:
        driver.run(connection, "SAVEPOINT scatterhoard" if is_nested else "BEGIN")
    try:
        if not is_nested:
            driver.run(connection, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        yield
    except BaseException:
        with contextlib.suppress(driver.error):
            _end(driver, connection, "ROLLBACK TO scatterhoard; RELEASE scatterhoard" if is_nested else "ROLLBACK")
        raise
    _end(driver, connection, "RELEASE scatterhoard" if is_nested else "COMMIT")


def _end(driver: Driver, connection: Any, sql: str) -> None:
    # psycopg2 must learn of the end of a transaction that it has begun.
    if sql in ("COMMIT", "ROLLBACK") and not connection.autocommit:
        getattr(connection, sql.lower())()
    else:
        driver.run(connection, sql)
