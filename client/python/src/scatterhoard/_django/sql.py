"""The statements that `Writes` runs on Django's connection: loads, and the direct writes of `memory://`."""

import contextlib
import datetime as dt
import functools
import zlib
from collections.abc import Sequence
from typing import Any

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from .._rows import Row
from .._sql_values import Json, decode_value, encode_value, split_object
from .._writes.effects import Columns, apply, change_of
from .._writes.operations import Write
from ..writes import Selected

RECEIPTS = "scatterhoard_batches"


def query(connection: BaseDatabaseWrapper, sql: str, values: Sequence[Any]) -> list[Any]:
    """On the cursor of the driver, so that `assertNumQueries` counts only the queries of the application."""
    with connection.cursor() as cursor, connection.wrap_database_errors:
        cursor.cursor.execute(sql, values)
        return list(cursor.fetchall()) if cursor.description else []


def quoted(connection: BaseDatabaseWrapper, table_or_column: str) -> str:
    quote = "`" if connection.vendor == "mysql" else '"'
    parts = (it.strip(quote).replace(quote, 2 * quote).replace("%", "%%") for it in table_or_column.split("."))
    return ".".join(quote + it + quote for it in parts)


def select(
    connection: BaseDatabaseWrapper, row: Row, columns: list[str], receipts: str | None, bucket: str
) -> Selected:
    receipt = f"SELECT number FROM {quoted(connection, receipts)} WHERE bucket = %s" if receipts else "NULL"
    selected = ", ".join("found." + connection.ops.quote_name(it).replace("%", "%%") for it in columns)
    condition = " AND ".join(f"found.{quoted(connection, it)} = %s" for it in row.key)
    with connection.cursor() as cursor:
        cursor.execute(
            f"SELECT ({receipt}), {selected} "
            f"FROM (SELECT 1) AS one LEFT JOIN {quoted(connection, row.table.name)} AS found ON {condition}",
            [*([bucket] if receipts else []), *row.key.values()],
        )
        number, *values = cursor.fetchone()
    found = dict(zip(columns, values, strict=True))
    return None if found[next(iter(row.key))] is None else found, number


def write_directly(connection: BaseDatabaseWrapper, write: Write) -> None:
    """Not through the models: like a worker, it sends no signal, and ignores managers and `on_delete`."""
    quote = functools.partial(quoted, connection)
    table, key, column = quote(write.row[0].decode()), split_object(write.row[1]), change_of(write).column
    is_postgres = connection.vendor == "postgresql"
    # SQLite takes an unknown name without its table for a text.
    where = " AND ".join(f"{table}.{quote(it)} = %s" for it in key)
    read = f"SELECT {f'{table}.{quote(column)}' if column else 1} FROM {table} WHERE {where}"

    def execute(sql: str, *parts: Columns) -> list[Any]:
        return query(connection, sql, [_parameter(it) for columns in parts for it in columns.values()])

    def placeholder(name: str, value: bytes) -> str:
        if is_postgres and value.startswith((b"[", b'{"$json":[')):
            # The column may be a document or an array.
            return f"(json_populate_record(NULL::{table}, json_build_object('{name}', %s::json))).{quote(name)}"
        return "%s"

    def insert(new: Columns) -> None:
        values = ", ".join(placeholder(*it) for it in new.items())
        execute(f"INSERT INTO {table} ({', '.join(map(quote, new))}) VALUES ({values})", new)

    with transaction.atomic(connection.alias, savepoint=False), contextlib.ExitStack() as locks:
        # Other threads wait from before the read, also if the row is missing.
        if is_postgres:
            query(
                connection, "SELECT pg_advisory_xact_lock(hashtext(%s), hashtext(%s))", [table, write.row[1].decode()]
            )
        elif connection.vendor == "mysql":
            read += " FOR UPDATE"
            if not execute(read, key):
                # Once the row is inserted, its own lock lasts until the commit.
                query(connection, "DO GET_LOCK(%s, @@innodb_lock_wait_timeout)", [name := _lock_name(write)])
                locks.callback(query, connection, "DO RELEASE_LOCK(%s)", [name])
        else:
            execute(f"DELETE FROM {table} WHERE 0")
        if not (found := execute(read, key)):
            if (new := apply(write, None)) is not None:
                insert(new | key)
        elif (new := apply(write, {column: encode_value(found[0][0]).json} if column else {})) is None:
            execute(f"DELETE FROM {table} WHERE {where}", key)
        elif new:
            changes = ", ".join(f"{quote(name)} = {placeholder(name, it)}" for name, it in new.items())
            execute(f"UPDATE {table} SET {changes} WHERE {where}", new, key)


def _lock_name(write: Write) -> str:
    """MySQL allows 64 characters."""
    return f"scatterhoard {zlib.crc32(write.row[0] + write.row[1])}"


def _parameter(encoded: bytes) -> object:
    value = decode_value(encoded)
    return value.text if isinstance(value, Json) else value.isoformat() if isinstance(value, dt.datetime) else value
