"""Plain SQL with `Queries.fetch`. It has no transactions."""

from typing import Any

import scatterhoard
from history import TABLES, Tables, update_sql

# One for each thread.
CONNECTIONS_COUNT = 2


class Client:
    has_transactions = False

    def __init__(self, driver: str, databases: list[str], urls: list[str], options: dict[str, Any]) -> None:
        self._queries = scatterhoard.Queries(urls, tables=TABLES, **options)
        self._pools = [_pool(driver, it) for it in databases]
        self.explain = self._queries.explain
        self.changed = self._queries.changed

    def select(self, tables: Tables, id_min: int, *, is_replica: bool) -> list[Any]:
        values = ", ".join(f"{it}.value" for it in tables)
        sql = f"SELECT id, {values} FROM {' JOIN '.join(tables)} {'USING (id)' * (len(tables) - 1)}"
        return self._queries.fetch(self._pools[is_replica], f"{sql} WHERE id >= %s ORDER BY id", [id_min])

    def update(self, tables: Tables, id: int, value: int) -> None:
        self._queries.fetch(self._pools[0], update_sql(tables, id, value))


def _pool(driver: str, url: str) -> Any:
    if driver == "psycopg2":
        from psycopg2.pool import ThreadedConnectionPool

        return ThreadedConnectionPool(CONNECTIONS_COUNT, CONNECTIONS_COUNT, url)
    from psycopg_pool import ConnectionPool

    return ConnectionPool(url, min_size=CONNECTIONS_COUNT, timeout=3600, open=True)
