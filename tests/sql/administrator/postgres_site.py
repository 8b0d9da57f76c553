"""PostgreSQL with the tables and the outbox that release 0.1.4 has recorded, and the acts of its administrator.

The administrator knows only the application: acts keep its tables usable, and hit the other objects by accident.
`web`, `relay` and `worker` are the roles of the programs. `anna` and `bert` take turns as owners, and are no superusers.
"""

import contextlib
import itertools
import re
import time
from collections.abc import Callable

import psycopg
from model import DATABASES, REAL, TWIN, Cause, Error, Event, Steps, Table, other
from postgres import Postgres
from servers import PATIENCE, ROOT, until

RECORDING = ROOT / "tests/recorded/0.1.4/outbox"
# Queries for names. The objects of the system have lower OIDs.
TABLES = "SELECT oid::regclass::text FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p')"
APPLICATION_TABLES = f"{TABLES} AND relname !~ '^scatterhoard' AND relnamespace::regnamespace::text !~ '^scatterhoard'"
OUTBOX_TABLES = f"{TABLES} AND relname ~ '^scatterhoard_(outbox|templates)_cache$'"
WORKER_TABLES = f"{TABLES} AND relname ~ '^scatterhoard_(batches|replays|migrations)$'"
WORKER_VIEWS = "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'v' AND relname ~ '^scatterhoard'"
WORKER_SCHEMA = "SELECT nspname FROM pg_namespace WHERE nspname = 'scatterhoard_writes'"
FUNCTIONS = "SELECT oid::regprocedure::text FROM pg_proc WHERE oid >= 16384"
ATTACH = "ATTACH PARTITION high FOR VALUES FROM (10) TO (MAXVALUE)"


class PostgresSite:
    error_type = psycopg.Error
    superuser = "app"
    has_cached_queries = has_old_outbox = True

    def __init__(self, server: Postgres) -> None:
        self._server = server
        self._numbers = itertools.count()
        self.events: set[Event] = set()
        self.has_public_grants = True
        """Those of the outbox."""
        self.has_public_skips = True
        """All roles may use the sequence `skips` of the cached queries."""
        self._has_public_reads = True
        """All roles may read the schemas of the outbox and the receipts. Nothing restores that."""
        for role in ("anna", "bert", "web", "relay", "worker", "backup BYPASSRLS"):
            server.execute(f"CREATE USER {role}")
        server.execute('ALTER ROLE ALL SET search_path = public, main, "Shop"')
        server.execute(f"ALTER ROLE web SET statement_timeout = '{PATIENCE // 2}s'")
        self._load_recording()

    def url(self, role: str, database: str = REAL) -> str:
        return self._server.url.replace("app@", f"{role}@").replace("/postgres?", f"/{database}?")

    def connect(self, database: str, role: str) -> psycopg.Connection:
        return psycopg.connect(self.url(role, database), autocommit=True)

    def classify(self, error: psycopg.Error) -> Error:
        if error.sqlstate in (None, "57P01") and isinstance(error, psycopg.OperationalError):
            return Error(Cause.OTHER, "no connection")
        cause = Cause.OTHER
        if error.sqlstate == "40P01":
            cause = Cause.DEADLOCK
        elif "scatterhoard_queries" in (error.diag.context or ""):
            cause = Cause.MARK
        elif error.sqlstate in ("42501", "42P01", "3F000") and "scatterhoard" in (error.diag.context or ""):
            cause = Cause.APPEND
        return Error(cause, f"{error.sqlstate}: {error.diag.message_primary}")

    def run(self, sql: str, each: str = "SELECT ''", databases: tuple[str, ...] = DATABASES) -> None:
        """Runs a transaction for each result of the query `each`, which replaces the `@`."""
        for database in databases:
            with self.connect(database, self.superuser) as connection:
                for (name,) in sorted(connection.execute(each)):
                    until(lambda name=name: _unless_deadlocked(connection, sql.replace("@", name)))

    def dump(self, database: str, role: str, *flags: str) -> str:
        return self._server.run("pg_dump", *flags, self.url(role, database))

    def outbox_file(self) -> str:
        """Returns the recorded file with the current names."""
        sections = (RECORDING / "postgres.toml").read_text().split("\n\n")
        for at, table in itertools.product(range(len(sections)), self.tables):
            if f'"{table.cache}:' in sections[at]:
                section = re.sub(r'\w+(?="?\]\nkeys)', table.name, sections[at])
                sections[at] = section.replace("${id}", f"${{{table.key}}}")
        return "\n\n".join(sections)

    def grant_to_relay(self) -> None:
        self.run("GRANT SELECT, DELETE ON @ TO relay", f"{OUTBOX_TABLES} AND relname ~ 'outbox'", (REAL,))

    def grant_to_worker(self) -> None:
        self.run("GRANT USAGE ON SCHEMA @ TO worker", WORKER_SCHEMA, (REAL,))
        self.run("GRANT SELECT, INSERT, UPDATE ON @ TO worker", f"{WORKER_TABLES} UNION {WORKER_VIEWS}", (REAL,))

    def allow_new_receipts(self) -> None:
        self.run("GRANT CREATE ON SCHEMA @ TO worker", WORKER_SCHEMA, (REAL,))

    def sessions_count(self, role: str) -> int:
        return len(self._server.execute(f"SELECT pid FROM pg_stat_activity WHERE usename = '{role}'"))

    def grant_to_backup(self) -> None:
        """As the operator of a database does, it names only the schemas of the application."""
        schemas = f'{self.schema}, "Shop"'
        self.run(f"GRANT USAGE ON SCHEMA {schemas} TO backup")
        for kind in ("TABLES", "SEQUENCES"):
            self.run(f"GRANT SELECT ON ALL {kind} IN SCHEMA {schemas} TO backup")

    def check_backup(self) -> None:
        # Cached queries have an act of their own, and renamed objects belong to the administrator.
        if self._has_public_reads:
            self.dump(REAL, "backup", "--exclude-schema=scatterhoard_queries*", "--exclude-table=*.scatterhoard_unused*")

    def disable_row_security_of_worker(self) -> None:
        self.run("ALTER TABLE @ DISABLE ROW LEVEL SECURITY", WORKER_TABLES, (REAL,))

    # Servers

    def act_switch_over_briefly(self, _: Table) -> Steps:
        """New sessions are read-only. Those from that time stay so, as if they had reached the former primary."""
        for database in DATABASES:
            self._server.execute(f"ALTER DATABASE {database} SET default_transaction_read_only = on")
        self._server.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename ~ 'relay|worker'")
        yield None
        time.sleep(1)
        for database in DATABASES:
            self._server.execute(f"ALTER DATABASE {database} RESET default_transaction_read_only")
        self._server.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'web'")
        yield None

    # Owners

    def act_change_owner_of_tables(self, _: Table) -> Steps:
        self.run(f"ALTER TABLE @ OWNER TO {self._next_owner()}", TABLES)
        yield Cause.APPEND

    def act_change_owner_of_functions(self, _: Table) -> Steps:
        self.run(f"ALTER FUNCTION @ OWNER TO {other(self.owner, 'anna', 'bert')}", FUNCTIONS)
        yield Cause.APPEND

    def act_change_all_owners(self, table: Table) -> Steps:
        yield from self.act_change_owner_of_functions(table)
        yield from self.act_change_owner_of_tables(table)

    def act_retire_former_owner(self, _: Table) -> Steps:
        former = other(self.owner, "anna", "bert")
        self.run(f"REASSIGN OWNED BY {former} TO {self.owner}")
        yield Cause.DEADLOCK
        self.run(f"DROP OWNED BY {former}")
        yield Cause.APPEND

    # Grants

    def act_allow_own_schemas(self, _: Table) -> Steps:
        """The next new outbox or receipts leave `public`."""
        self._server.execute(f"GRANT CREATE ON DATABASE {REAL} TO anna, bert, worker")
        yield None

    def act_revoke_from_programs(self, _: Table) -> Steps:
        yield from self._revoke("ALL TABLES IN SCHEMA", "web, relay, worker")

    def act_revoke_from_owners(self, _: Table) -> Steps:
        yield from self._revoke("ALL TABLES IN SCHEMA", "anna, bert")

    def act_revoke_from_public(self, _: Table) -> Steps:
        self.has_public_grants = self.has_public_skips = self._has_public_reads = False
        for kind in ("TABLES", "SEQUENCES", "FUNCTIONS"):
            self.run(f"REVOKE ALL ON ALL {kind} IN SCHEMA @ FROM PUBLIC", self._schemas())
        yield None

    def act_revoke_schema(self, _: Table) -> Steps:
        self._has_public_reads = False
        yield from self._revoke("SCHEMA", "PUBLIC, anna, bert, relay")

    # Row security

    def act_enable_row_security(self, _: Table) -> Steps:
        self.run("DROP POLICY IF EXISTS open ON @; CREATE POLICY open ON @ USING (true)", APPLICATION_TABLES)
        self.run("ALTER TABLE @ ENABLE ROW LEVEL SECURITY", TABLES)
        yield None

    def act_hide_rows_from_worker_briefly(self, table: Table) -> Steps:
        name = self.tables[0].name
        yield from self.act_enable_row_security(table)
        self.run(f"CREATE POLICY hidden ON {name} AS RESTRICTIVE TO worker USING (false)")
        yield None
        time.sleep(1)
        self.run(f"DROP POLICY hidden ON {name}")
        yield None

    def act_force_row_security(self, table: Table) -> Steps:
        self.run("ALTER TABLE @ FORCE ROW LEVEL SECURITY", TABLES)
        yield from self.act_enable_row_security(table)

    def act_force_row_security_briefly(self, table: Table) -> Steps:
        yield from self.act_force_row_security(table)
        self.run("ALTER TABLE @ DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY", TABLES)
        yield None

    # Names

    def act_rename_schema(self, _: Table) -> Steps:
        self.events.add(Event.RENAMED)
        yield from self._rename_schema()

    def act_rename_schema_briefly(self, _: Table) -> Steps:
        yield from self._rename_schema()
        yield from self._rename_schema()

    def act_rename_table(self, table: Table) -> Steps:
        self.events.add(Event.RENAMED)
        name = f"table{next(self._numbers)}"
        self.run(f"ALTER TABLE {table.name} RENAME TO {name}")
        yield None
        table.name = name
        yield None

    def act_rename_key(self, table: Table) -> Steps:
        self.events |= {Event.RENAMED, Event.BYPASSED}
        key = other(table.key, "id", "number")
        self.run(f"ALTER TABLE {table.name} RENAME {table.key} TO {key}")
        yield None
        table.key = key
        yield None

    def act_rename_outbox(self, _: Table) -> Steps:
        name = f"scatterhoard_unused{next(self._numbers)}"
        self.run(f"ALTER TABLE @ RENAME TO {name}", f"{OUTBOX_TABLES} AND relname ~ 'outbox'")
        yield None

    # Columns, and changes that fire no trigger

    def act_add_column(self, table: Table) -> Steps:
        yield from self._bypass(f"ALTER TABLE {table.name} ADD column{next(self._numbers)} integer DEFAULT 7")

    def act_add_column_briefly(self, table: Table) -> Steps:
        yield from self._bypass(f"ALTER TABLE {table.name} ADD brief integer")
        yield from self._bypass(f"ALTER TABLE {table.name} DROP brief")

    def act_replace_column(self, table: Table) -> Steps:
        yield from self._bypass(f"ALTER TABLE {table.name} DROP note, ADD note text DEFAULT '{next(self._numbers)}'")

    def act_change_type_of_keys(self, _: Table) -> Steps:
        """PostgreSQL refuses this for the partitioned table."""
        kind = ("bigint", "integer", "numeric(12, 0)")[next(self._numbers) % 3]
        for table in self.tables[1:-1]:
            yield from self._bypass(f"ALTER TABLE {table.name} ALTER {table.key} TYPE {kind}")

    def act_disable_triggers(self, table: Table) -> Steps:
        self.run(f"ALTER TABLE {table.name} DISABLE TRIGGER USER")
        yield None

    def act_disable_triggers_briefly(self, table: Table) -> Steps:
        yield from self.act_disable_triggers(table)
        yield from self._bypass(f"ALTER TABLE {table.name} ENABLE TRIGGER USER")

    def act_detach_partition_briefly(self, _: Table) -> Steps:
        yield from self._bypass(f"ALTER TABLE {self.tables[-1].name} DETACH PARTITION high")
        yield from self._bypass(f"ALTER TABLE {self.tables[-1].name} {ATTACH}")

    # Drops

    def act_truncate(self, table: Table) -> Steps:
        # It fails whenever the writes of the application do.
        try:
            self.run(f"TRUNCATE {table.name}")
        except psycopg.Error as error:
            assert self.classify(error).cause in (Cause.APPEND, Cause.MARK), error
        yield None

    def act_rebuild_table(self, _: Table) -> Steps:
        name = self.tables[1].name
        self.run(
            f"LOCK {name}; CREATE TABLE rebuilt AS TABLE {name}; DROP TABLE {name}; GRANT ALL ON rebuilt TO web;"
            f"ALTER TABLE rebuilt OWNER TO {self.owner}; ALTER TABLE rebuilt RENAME TO {name}"
        )
        yield None

    def act_drop_outbox(self, _: Table) -> Steps:
        with contextlib.suppress(psycopg.errors.DependentObjectsStillExist):
            self.run("DROP TABLE @", OUTBOX_TABLES)
        yield Cause.DEADLOCK

    def act_drop_outbox_with_cascade(self, _: Table) -> Steps:
        self.run("DROP TABLE @ CASCADE", OUTBOX_TABLES)
        yield Cause.DEADLOCK

    def act_drop_templates(self, _: Table) -> Steps:
        self.run("DROP TABLE @", f"{OUTBOX_TABLES} AND relname ~ 'templates'")
        yield None

    def act_drop_functions(self, _: Table) -> Steps:
        self.run("DROP FUNCTION @ CASCADE", FUNCTIONS)
        yield Cause.DEADLOCK

    def act_drop_receipts(self, _: Table) -> Steps:
        self.run("DROP TABLE @ CASCADE", WORKER_TABLES)
        yield None

    def act_drop_views_of_receipts(self, _: Table) -> Steps:
        self.run("DROP VIEW @", WORKER_VIEWS)
        yield None

    # Dumps

    def act_restore(self, _: Table) -> Steps:
        yield from self._restore(self._dump, self.superuser)

    def act_restore_without_owners_and_grants(self, _: Table) -> Steps:
        self.has_public_grants = self.has_public_skips = self._has_public_reads = False
        yield from self._restore(lambda it: self._dump(it, "--no-owner", "--no-acl"), self._next_owner())

    def act_restore_older_dump(self, _: Table) -> Steps:
        self.events.add(Event.REWOUND)
        dumps = {it: self._dump(it) for it in DATABASES}
        yield None
        yield from self._restore(dumps.__getitem__, self.superuser)

    def _next_owner(self) -> str:
        self.owner = other(self.owner, "anna", "bert")
        self._grant_to_application()
        return self.owner

    def _grant_to_application(self) -> None:
        roles = f"web, worker, {self.owner}"
        tables = f"SELECT string_agg(name, ', ') FROM ({APPLICATION_TABLES}) AS tables (name)"
        self.run(f'GRANT ALL ON SCHEMA {self.schema}, "Shop" TO {roles}; GRANT ALL ON @ TO {roles}', tables)

    def _revoke(self, objects: str, roles: str) -> Steps:
        self.run(f"REVOKE ALL ON {objects} @ FROM {roles}", self._schemas())
        yield Cause.APPEND
        self._grant_to_application()
        yield None

    def _schemas(self) -> str:
        """Returns a query for the application's schema, and those of the cached queries."""
        return f"SELECT nspname FROM pg_namespace WHERE nspname = '{self.schema}' OR nspname ~ '^scatterhoard'"

    def _rename_schema(self) -> Steps:
        """Both names are in the search path."""
        name = other(self.schema, "public", "main")
        self.run(f"ALTER SCHEMA {self.schema} RENAME TO {name}")
        self.schema = name
        yield Cause.APPEND

    def _bypass(self, sql: str) -> Steps:
        self.events.add(Event.BYPASSED)
        self.run(sql)
        yield None

    def _dump(self, database: str, *flags: str) -> str:
        return self.dump(database, self.superuser, *flags)

    def _restore(self, dump: Callable[[str], str], role: str) -> Steps:
        self._limit_connections(0)
        sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename IN ('web', 'relay', 'worker')"
        until(lambda: not self._server.execute(sessions))
        yield None
        # A session that was still starting would write after the dump.
        until(lambda: not self._server.execute(sessions))
        for database in DATABASES:
            self._create(database, dump(database), role)
        self._grant_to_application()
        self._limit_connections(-1)
        yield None

    def _limit_connections(self, count: int) -> None:
        """Superusers have no limit."""
        for database in DATABASES:
            self._server.execute(f"ALTER DATABASE {database} CONNECTION LIMIT {count}")

    def _create(self, database: str, dump: str, role: str) -> None:
        self._server.execute(f"DROP DATABASE IF EXISTS {database} (FORCE)")
        self._server.execute(f"CREATE DATABASE {database} OWNER {role} CONNECTION LIMIT 0")
        script = f"SET ROLE {role};\n{dump}\n" + ("" if self.schema == "public" else "DROP SCHEMA public;")
        self._server.run("psql", "-X", "-vON_ERROR_STOP=1", self.url(self.superuser, database), input=script)
        self._server.execute(f"ALTER DATABASE {database} OWNER TO {self.superuser}")

    def _load_recording(self) -> None:
        self.owner = "anna"
        self.schema = "public"
        # `users` has a child table, and `orders` has partitions in another schema.
        self.tables = [
            Table("post", "posts"),
            Table("third", "edited"),
            Table("user", "users"),
            Table("order", "orders"),
        ]
        for database in DATABASES:
            self._create(database, (RECORDING / "postgres.sql").read_text(), self.owner)
        self.run("DROP FUNCTION @ CASCADE", FUNCTIONS, (TWIN,))
        self.run("DROP TABLE @", f"{TABLES} EXCEPT {APPLICATION_TABLES}", (TWIN,))
        self.run(f"ALTER TABLE orders DETACH PARTITION high; ALTER TABLE orders {ATTACH}")
        self.run("ALTER TABLE posts ALTER likes SET DEFAULT 0")
        self.run("".join(f"ALTER TABLE {it.name} ADD note text; CREATE INDEX ON {it.name} (id);" for it in self.tables))
        self._grant_to_application()
        self.grant_to_relay()
        self._limit_connections(-1)


def _unless_deadlocked(connection: psycopg.Connection, sql: str) -> bool:
    with contextlib.suppress(psycopg.errors.DeadlockDetected):
        connection.execute(sql)
        return True
    return False
