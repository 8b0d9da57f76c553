"""SQL databases, each with a real hoard-writer. Their harnesses are in `tests/sql` of the repository."""

import contextlib

from servers import PORT
from writer_process import Writer, execute_in_sqlite


class Sqlite:
    def __init__(self, file):
        self.file, self.url = file, f"sqlite://{file}"
        self.execute("PRAGMA journal_mode = WAL")

    def execute(self, sql):
        return execute_in_sqlite(self.file, sql)


@contextlib.contextmanager
def working(database, urls, queue, tables, folder, offset=0, flags=()):
    """With --strict-keys, a key that is not in the form of the Rust library becomes a dead letter."""
    arguments = ["--database", database.url, "--nodes", *urls, "--queue", queue, "--table", *tables]
    variables = {"HOARD_WRITER_HTTP": f"127.0.0.1:{PORT + 3000 + offset}"}
    writer = Writer([*arguments, *flags, "--strict-keys", "--period", "50"], variables, folder / "writer.log")
    try:
        writer.start()
        yield
    finally:
        writer.kill()
