"""The objects under test in the schema `scatterhoard_queries`, and their triggers.

The manual has one exception: a write fails if its trigger can neither mark it nor use the sequence `skips`.
"""

import contextlib
import itertools
import logging
import subprocess
from collections.abc import Callable

import psycopg
import scatterhoard
from application import QUERIED_TABLES_COUNT, Application
from model import REAL, Cause, Error, Steps, Table
from postgres_site import PostgresSite

SCHEMA = "scatterhoard_queries"
# The role of a backup. It has no grants, but like any such role, it is exempt from row security.
DUMPER = "dumper"

log = logging.getLogger(__name__)


def _relation(name: str) -> str:
    """Returns a query for its full name. An earlier act may have removed it."""
    return f"SELECT oid::regclass::text FROM pg_class WHERE oid = to_regclass('{SCHEMA}.{name}')"


class CachedQueries:
    def __init__(self, site: PostgresSite, application: Application) -> None:
        self._site = site
        self._application = application
        self._numbers = itertools.count()
        site.run(f"CREATE USER {DUMPER} BYPASSRLS", databases=(REAL,))
        self._administer(self._install)

    def act_dump_queries_as_another_role(self, _: Table) -> Steps:
        """It may fail only if an earlier act has caused a problem that the product reports."""
        failure = self._dump_failure()
        assert not failure or any(it.needs_install for it in self._status()), failure
        yield None

    def act_revoke_reads_of_marks(self, _: Table) -> Steps:
        """Queries still hit, as with an installation of 0.1.5."""
        yield from self._run("REVOKE SELECT ON @ FROM PUBLIC", "marks")

    def act_install_queries(self, _: Table) -> Steps:
        yield from self._repair_by_install()

    def act_reinstall_queries(self, _: Table) -> Steps:
        self._administer(self._application.queries.uninstall)
        yield None
        yield from self._repair_by_install()

    def act_rename_queries_schema(self, _: Table) -> Steps:
        yield from self._rename_schema(SCHEMA, f"{SCHEMA}{next(self._numbers)}")

    def act_rename_queries_schema_briefly(self, _: Table) -> Steps:
        yield from self._rename_schema(SCHEMA, f"{SCHEMA}_away")
        yield from self._rename_schema(f"{SCHEMA}_away", SCHEMA)

    def act_rename_marks(self, _: Table) -> Steps:
        yield from self._run(f"ALTER TABLE @ RENAME TO marks{next(self._numbers)}", "marks")

    def act_rename_skips(self, _: Table) -> Steps:
        yield from self._run(f"ALTER SEQUENCE @ RENAME TO skips{next(self._numbers)}", "skips")

    def act_rename_marks_and_skips_briefly(self, _: Table) -> Steps:
        for old, new in (("", "_away"), ("_away", "")):
            for name in ("marks", "skips"):
                yield from self._run(f"ALTER TABLE @ RENAME TO {name}{new}", f"{name}{old}")

    def act_drop_marks_and_skips(self, _: Table) -> Steps:
        for kind, name in (("TABLE", "marks"), ("SEQUENCE", "skips")):
            with contextlib.suppress(psycopg.errors.DependentObjectsStillExist):
                self._site.run(f"DROP {kind} @", _relation(name), (REAL,))
            yield Cause.DEADLOCK

    def act_drop_marks_with_cascade(self, _: Table) -> Steps:
        yield from self._run("DROP TABLE @ CASCADE", "marks", Cause.DEADLOCK)

    def act_drop_skips_with_cascade(self, _: Table) -> Steps:
        yield from self._run("DROP SEQUENCE @ CASCADE", "skips", Cause.DEADLOCK)

    def act_truncate_marks(self, _: Table) -> Steps:
        yield from self._run("TRUNCATE @ RESTART IDENTITY", "marks")

    def act_revoke_writes_of_marks(self, _: Table) -> Steps:
        """Readers still get the old marks."""
        yield from self._run("REVOKE INSERT, UPDATE ON @ FROM anna, bert", "marks")

    def act_revoke_writes_of_marks_briefly(self, table: Table) -> Steps:
        yield from self.act_revoke_writes_of_marks(table)
        yield from self._run("GRANT INSERT, UPDATE ON @ TO anna, bert", "marks")

    def act_revoke_skips_from_owners(self, _: Table) -> Steps:
        yield from self._run("REVOKE ALL ON @ FROM anna, bert", "skips")

    def act_revoke_skips_from_all(self, _: Table) -> Steps:
        self._site.has_public_skips = False
        yield from self._run("REVOKE ALL ON @ FROM PUBLIC, anna, bert", "skips")

    def excuses(self, error: Error) -> bool:
        is_forbidden = error.cause is Cause.MARK and "permission denied for sequence skips" in error.message
        return is_forbidden and not self._site.has_public_skips

    def follow_manual(self) -> None:
        """A table with row security is never cached. One table does without it, or most rounds would have no hits."""
        self._application.follow_names()
        name = self._site.tables[1].name
        # A needless command would change the version, and so hide an old result.
        secured = f"SELECT relname FROM pg_class WHERE oid = '{name}'::regclass AND relrowsecurity"
        self._site.run("ALTER TABLE @ DISABLE ROW LEVEL SECURITY", secured)

    def problem(self) -> str:
        reports = [str(it) for it in self._status() if it.needs_install]
        return "\n".join(reports or [it for it in self._outcomes() if "install the cached queries" in it])

    def repair(self, problem: str) -> Steps:
        yield from self._repair_by_install()

    def wrong_result(self) -> str:
        """The call of `problem` has loaded the results."""
        pairs = zip(self._status(), self._outcomes(), strict=False)
        misses = "".join(f"{status}, but: {it}\n" for status, it in pairs if not status.problem and it != "hit")
        return misses or self._dump_failure()

    def _dump_failure(self) -> str:
        """Omits the other schemas: a grant on the tables would change their versions, and so hide an old result."""
        # Renamed objects belong to the administrator.
        renamed = f"--exclude-table={SCHEMA}.(marks|skips)[0-9]+"
        try:
            self._site.dump(REAL, DUMPER, f"--schema={SCHEMA}", renamed)
        except subprocess.CalledProcessError:
            return f"the role {DUMPER} cannot dump the schema {SCHEMA}"
        return ""

    def _outcomes(self) -> list[str]:
        return [self._application.query(it) for it in self._site.tables[:QUERIED_TABLES_COUNT]]

    def _status(self) -> list[scatterhoard.TableStatus]:
        with self._site.connect(REAL, "web") as connection:
            return self._application.queries.status(connection)

    def _repair_by_install(self) -> Steps:
        self._administer(self._install)
        yield None
        with self._site.connect(REAL, self._site.superuser) as connection:
            granted = f"SELECT has_sequence_privilege('public', '{SCHEMA}.skips', 'USAGE')"
            (self._site.has_public_skips,) = connection.execute(granted).fetchone()

    def _install(self, connection: psycopg.Connection) -> None:
        if problems := [str(it) for it in self._application.queries.install(connection) if it.needs_install]:
            raise scatterhoard.InstallFailed("\n".join(problems))

    def _administer(self, command: Callable[[psycopg.Connection], None]) -> None:
        """The owner of the tables cannot change objects that have another owner."""
        site = self._site
        site.run(f"GRANT CREATE ON DATABASE {REAL} TO {site.owner}", databases=(REAL,))
        try:
            with site.connect(REAL, site.owner) as connection:
                command(connection)
        except scatterhoard.InstallFailed as error:
            log.warning("the owner needs the superuser: %s", error)
            with site.connect(REAL, site.superuser) as connection:
                command(connection)

    def _rename_schema(self, old: str, new: str) -> Steps:
        schema = f"SELECT nspname FROM pg_namespace WHERE nspname = '{old}'"
        self._site.run(f"ALTER SCHEMA @ RENAME TO {new}", schema, (REAL,))
        yield None

    def _run(self, sql: str, relation: str, allowed: Cause | None = None) -> Steps:
        self._site.run(sql, _relation(relation), (REAL,))
        yield allowed
