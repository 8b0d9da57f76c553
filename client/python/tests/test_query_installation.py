"""Installing and removing the objects of cached queries."""

import contextlib

import psycopg
import pytest
import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from loads import in_thread
from query_sites import Database
from servers import until

from scatterhoard import InstallFailed, Queries
from scatterhoard._queries import installation
from scatterhoard.alembic import include_object

TRIGGERS = "SELECT tgrelid::regclass::text, xmin::text FROM pg_trigger ORDER BY 1"


@pytest.fixture
def database(postgres):
    with contextlib.closing(Database(postgres)) as database:
        database.execute("CREATE TABLE a (id int); CREATE TABLE b (id int)")
        yield database


@pytest.fixture(params=["psycopg", "psycopg2"])
def engine(request, database):
    engine = sa.create_engine(database.url().replace("postgres:", f"postgresql+{request.param}:"))
    yield engine
    engine.dispose()


def queries(*tables, **options):
    return Queries("memory://", tables=tables, **options)


def problems(status):
    return [it.problem and it.problem.partition(";")[0] for it in status]


def test_a_second_installation_changes_no_trigger_and_removal_leaves_nothing(database, engine):
    before = database.postgres.run("pg_dump", database.url())
    assert problems(queries("a").status(engine)) == ["has no working trigger"]
    assert problems(queries("a", "public.b", "c").install(engine)) == [None, None, "does not exist"]
    triggers = database.execute(TRIGGERS)
    queries("a", "b").install(engine)
    assert database.execute(TRIGGERS) == triggers != []
    for _ in range(2):
        queries().uninstall(engine)
    after = database.postgres.run("pg_dump", database.url())
    assert [it for it in after.splitlines() if "restrict" not in it] == [
        it for it in before.splitlines() if "restrict" not in it
    ]


def test_only_the_application_that_installed_a_trigger_removes_it(database):
    queries("a", "b", name="shop").install(database.connection)
    for other in (queries(), queries(name="blog")):
        other.install(database.connection)
        assert len(database.execute(TRIGGERS)) == 2
    queries("b", name="shop").install(database.connection)
    assert [it for it, _ in database.execute(TRIGGERS)] == ["b"]


def test_names_stay_text(database, engine):
    name = "A'); DROP TABLE b; --%s \\ $$ $when$ \" ü.\n:x"
    table = sa.Table(name, sa.MetaData(), sa.Column("id", sa.Integer))
    quoted = '"' + name.replace('"', '""') + '"'
    database.execute(f"CREATE TABLE {quoted} (id int)")
    site = queries(table, quoted, name="it's")
    database.execute(site.install_sql())
    assert problems(site.status(engine)) == [None]
    site.uninstall(engine)
    (status,) = site.install(engine)
    assert str(status).endswith("\\n:x: watched")
    assert [site.fetch(engine, f"TABLE {quoted}") for _ in range(2)] == [[], []]
    assert (site.stats().hits, database.execute("TABLE b")) == (1, [])


def test_both_forms_work_in_a_migration_and_autogenerate_ignores_the_objects(database, engine):
    metadata = sa.MetaData()
    metadata.reflect(engine)
    with engine.begin() as connection:
        operations = Operations(MigrationContext.configure(connection))
        operations.execute(queries("a").install_sql())
        operations.execute("CREATE TABLE c (id int)")
        assert problems(queries("c").install(operations.get_bind())) == [None]
        operations.execute("DROP TABLE c")
    assert problems(queries("a").status(engine)) == [None]
    offline = MigrationContext.configure(dialect_name="postgresql", opts={"as_sql": True})
    with pytest.raises(TypeError, match="offline mode, use"):
        queries("a").install(Operations(offline).get_bind())
    with engine.connect() as connection:
        options = {"include_schemas": True, "include_object": include_object}
        assert compare_metadata(MigrationContext.configure(connection, opts=options), metadata) == []


def test_an_installation_waits_for_a_long_transaction_and_lets_others_write(database, monkeypatch):
    monkeypatch.setattr(installation, "PAUSE_SECONDS", 0.01)
    with database.connect(autocommit=False) as long, database.connect() as own:
        long.execute("INSERT INTO b VALUES (1)")
        installing = in_thread(lambda: queries("a", "b").install(own))
        until(lambda: database.execute("SELECT 1 FROM pg_locks WHERE NOT granted"))
        database.execute("INSERT INTO a VALUES (2); INSERT INTO b VALUES (2)")
        long.commit()
        assert problems(installing.result()) == [None, None]


def test_a_role_without_rights_gets_an_error_and_can_use_the_script_of_an_administrator(database):
    role = database.new_role()
    database.execute(f"ALTER TABLE a OWNER TO {role}; GRANT SELECT ON b TO {role}")
    with database.connect(role) as connection:
        with pytest.raises(InstallFailed, match="cannot create the schema scatterhoard_queries: permission denied"):
            queries("a").install(connection)
        database.execute(queries().install_sql())
        with pytest.raises(InstallFailed, match=r"^cannot watch b: (permission denied|must be owner)"):
            queries("b", "a").install(connection)
        assert problems(queries("b", "a").status(connection)) == ["has no working trigger", None]
        connection.execute("INSERT INTO a VALUES (1)")
        assert problems(queries("a").status(connection)) == [None]


def test_an_older_release_keeps_a_later_format(database):
    queries().install(database.connection)
    database.execute("CREATE OR REPLACE FUNCTION scatterhoard_queries.format() RETURNS int LANGUAGE sql AS 'SELECT 2'")
    assert problems(queries("a").install(database.connection)) == [None]
    assert database.execute("SELECT scatterhoard_queries.format()") == [(2,)]


def test_a_broken_trigger_is_removed_from_a_table_that_cannot_be_cached(database):
    queries("a", "b").install(database.connection)
    database.execute("ALTER TABLE a ENABLE ROW LEVEL SECURITY; ALTER SCHEMA scatterhoard_queries RENAME TO former")
    assert problems(queries("a", "b").install(database.connection)) == ["has row-level security", None]
    assert [it for it, _ in database.execute(TRIGGERS)] == ["b"]


@pytest.mark.parametrize("installer", ["owner", "administrator"])
def test_the_roles_that_could_dump_the_database_still_can(database, installer):
    owner, backup = database.new_role(), database.new_role()
    database.execute(
        f"""ALTER DATABASE {database.name} OWNER TO {owner}; ALTER TABLE a OWNER TO {owner};
        ALTER TABLE b OWNER TO {owner}; GRANT SELECT ON a, b TO {backup}"""
    )
    with database.connect(owner if installer == "owner" else "app") as connection:
        queries("a").install(connection)
    for role in owner, backup:
        assert "COPY scatterhoard_queries.marks" in database.postgres.run("pg_dump", database.url(role))
    with database.connect(backup) as connection, pytest.raises(psycopg.errors.InsufficientPrivilege):
        connection.execute("DELETE FROM scatterhoard_queries.marks")


@pytest.mark.parametrize("relation", ["marks", "marks_serial_seq", "skips"])
def test_a_role_that_cannot_repair_dumps_gets_a_warning(database, relation, caplog):
    database.execute(f"ALTER TABLE a OWNER TO {(role := database.new_role())}")
    database.execute(queries("a").install_sql())
    database.execute(f"REVOKE SELECT ON scatterhoard_queries.{relation} FROM PUBLIC")
    with database.connect(role) as connection:
        assert queries("a").install(connection) == [("a", None, True)]
        assert "a: watched, but pg_dump by other roles fails" in caplog.text
        database.execute(queries("a").install_sql())
        assert queries("a").status(connection) == [("a", None, False)]
