"""The statements that `Writes` runs on Django's connection: loads, and the direct writes of `memory://`."""

import datetime as dt
from collections.abc import Sequence
from typing import Any

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ._effects import Columns, apply, change_of
from ._operations import Write
from ._rows import Row
from ._sql_values import Json, decode_value, encode_value, split_object
from .writes import Selected

RECEIPTS = "scatterhoard_batches"


def query(connection: BaseDatabaseWrapper, sql: str, values: Sequence[Any]) -> list[Any]:
    """On the cursor of the driver, so that `assertNumQueries` counts only the queries of the application."""
    with connection.cursor() as cursor, connection.wrap_database_errors:
        cursor.cursor.execute(sql, values)
        return list(cursor.fetchall()) if cursor.description else []


def quoted(table_or_column: str) -> str:
    return ".".join(
        '"' + it.strip('"').replace('"', '""').replace("%", "%%") + '"' for it in table_or_column.split(".")
    )


def select(
    connection: BaseDatabaseWrapper, row: Row, columns: list[str], receipts: str | None, bucket: str
) -> Selected:
    receipt = f"SELECT number FROM {quoted(receipts)} WHERE bucket = %s" if receipts else "NULL"
    selected = ", ".join("found." + connection.ops.quote_name(it).replace("%", "%%") for it in columns)
    condition = " AND ".join(f"found.{quoted(it)} = %s" for it in row.key)
    with connection.cursor() as cursor:
        cursor.execute(
            f"SELECT ({receipt}), {selected} "
            f"FROM (SELECT 1) AS one LEFT JOIN {quoted(row.table.name)} AS found ON {condition}",
            [*([bucket] if receipts else []), *row.key.values()],
        )
        number, *values = cursor.fetchone()
    found = dict(zip(columns, values, strict=True))
    return None if found[next(iter(row.key))] is None else found, number


def write_directly(connection: BaseDatabaseWrapper, write: Write) -> None:
    """Not through the models: like a worker, it sends no signal, and ignores managers and `on_delete`."""
    table, key, column = quoted(write.row[0].decode()), split_object(write.row[1]), change_of(write).column
    is_postgres = connection.vendor == "postgresql"
    # SQLite takes an unknown name without its table for a text.
    where = " AND ".join(f"{table}.{quoted(it)} = %s" for it in key)
    read = f"SELECT {f'{table}.{quoted(column)}' if column else 1} FROM {table} WHERE {where}"

    def execute(sql: str, *parts: Columns) -> list[Any]:
        return query(connection, sql, [_parameter(it) for columns in parts for it in columns.values()])

    def placeholder(name: str, value: bytes) -> str:
        if is_postgres and value.startswith((b"[", b'{"$json":[')):
            # The column may be a document or an array.
            return f"(json_populate_record(NULL::{table}, json_build_object('{name}', %s::json))).{quoted(name)}"
        return "%s"

    def insert(new: Columns) -> None:
        values = ", ".join(placeholder(*it) for it in new.items())
        execute(f"INSERT INTO {table} ({', '.join(map(quoted, new))}) VALUES ({values})", new)

    with transaction.atomic(connection.alias, savepoint=False):
        # Other threads wait from before the read, also if the row is missing.
        if is_postgres:
            query(
                connection, "SELECT pg_advisory_xact_lock(hashtext(%s), hashtext(%s))", [table, write.row[1].decode()]
            )
        else:
            execute(f"DELETE FROM {table} WHERE 0")
        if not (found := execute(read, key)):
            if (new := apply(write, None)) is not None:
                insert(new | key)
        elif (new := apply(write, {column: encode_value(found[0][0]).json} if column else {})) is None:
            execute(f"DELETE FROM {table} WHERE {where}", key)
        elif new:
            changes = ", ".join(f"{quoted(name)} = {placeholder(name, it)}" for name, it in new.items())
            execute(f"UPDATE {table} SET {changes} WHERE {where}", new, key)


def _parameter(encoded: bytes) -> object:
    value = decode_value(encoded)
    return value.text if isinstance(value, Json) else value.isoformat() if isinstance(value, dt.datetime) else value
