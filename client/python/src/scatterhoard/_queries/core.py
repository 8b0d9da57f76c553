"""The parts that the adapters share."""

from collections.abc import Iterable, Sequence

from .commits import Commits
from .options import QueryOptions, Settings
from .reader import Reader
from .reports import Reports, Uncached
from .store import Store
from .tables import TableName


class Core:
    def __init__(self, urls: str | Sequence[str], tables: Iterable[TableName], options: QueryOptions) -> None:
        self.settings = Settings(options)
        self.tables = list(dict.fromkeys(tables))
        self.reports = Reports()
        self.store = Store(urls, self.settings)
        self.reader = Reader(self.store, self.tables, self.settings, self.reports)
        self.commits = Commits(self.store, self.tables)

    def changed(self, tables: Iterable[TableName]) -> None:
        names = {it.unqualified for it in tables}
        if unknown := names - {it.unqualified for it in self.tables}:
            raise ValueError(f"the table {min(unknown)!r} is not watched")
        self.commits.announce(names)


def unsupported(database: str) -> Uncached:
    return Uncached(f"cached queries need PostgreSQL with psycopg 2 or 3, without asyncio, but this is {database}")
