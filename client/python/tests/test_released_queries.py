"""The installations of cached queries that earlier releases made, and the results that they stored."""

import json
import subprocess

import psycopg
import pytest
from servers import ROOT
from test_released import DATABASE, content, run

RELEASES = ["0.1.5", "0.1.6"]
# It has the application and the settings of all recordings.
FOLDER = ROOT / "tests/recorded/0.1.5/queries"

# A version includes the ids of transactions and files, so a restore changes it. This gives each table its recorded
# version, for as long as the recorded function returns the restored one.
RECORDED_VERSIONS = """
    ALTER FUNCTION scatterhoard_queries.versions RENAME TO restored_versions;
    CREATE TABLE scatterhoard_queries.aliases AS
      SELECT version, value AS recorded
      FROM json_each_text(%s), scatterhoard_queries.restored_versions(ARRAY[key]);
    CREATE FUNCTION scatterhoard_queries.versions(names text[])
    RETURNS TABLE (name text, version text, problem text, age float8, has_namesake boolean) LANGUAGE sql STABLE AS $$
      SELECT name, coalesce(recorded, version), problem, age, has_namesake
      FROM scatterhoard_queries.restored_versions(names) LEFT JOIN scatterhoard_queries.aliases USING (version)
    $$"""
# The results of a table that has just changed would expire during a slow test.
OLD_MARKS = "UPDATE scatterhoard_queries.marks SET created = now() - interval '1 day'"
# The recorded application has no such action.
MIGRATE = "import runpy, sys; del sys.argv[0]; runpy.run_path(sys.argv[0])['call_command']('migrate')"


class Installation:
    def __init__(self, folder, url, cache_url, client):
        self.urls, self.client = (url, cache_url), client
        self.recorded = json.loads((folder / "cache.json").read_text())

    def execute(self, sql, params=None):
        with psycopg.connect(self.urls[0], cursor_factory=psycopg.ClientCursor) as connection:
            connection.execute(sql, params)

    def restore_versions(self):
        self.execute(RECORDED_VERSIONS, [json.dumps(self.recorded["versions"])])

    def restore_keys(self):
        for key, value in self.recorded["keys"].items():
            self.client.set(key, bytes.fromhex(value))

    def run(self, *actions):
        """Returns the result of each `read`."""
        return [json.loads(it) for it in run(FOLDER / "application.py", *self.urls, *actions).splitlines()]

    def results(self, outcome, title="Tea"):
        return {label: [outcome, rows.replace("Tea", title)] for label, rows in self.recorded["rows"].items()}


@pytest.fixture(params=RELEASES)
def installation(request, postgres, node):
    folder = ROOT / "tests/recorded" / request.param / "queries"
    url = postgres.url.replace("/postgres?", "/recorded?")
    for file, target in (FOLDER / "settings.sql", postgres.url), (folder / "postgres.sql", url):
        postgres.run("psql", "-X", "-v", "ON_ERROR_STOP=1", "-f", str(file), target)
    with node.client(DATABASE) as client:
        client.flushdb()
        installation = Installation(folder, url, node.url(DATABASE), client)
        installation.execute(OLD_MARKS)
        yield installation
    postgres.execute("DROP DATABASE recorded (FORCE)")


def test_results_and_bells_are_written_as_the_release_wrote_them(installation):
    def contents(keys):
        return {key: None if ":bell:" in key else content(it) for key, it in keys.items()}

    installation.restore_versions()
    assert installation.run("read") == [installation.results("miss")]
    written = {key.decode(): installation.client.get(key) for key in installation.client.keys("*")}
    assert contents(written) == contents({key: bytes.fromhex(it) for key, it in installation.recorded["keys"].items()})


def test_the_results_of_the_release_are_hits_until_the_application_writes(installation):
    installation.restore_versions()
    installation.restore_keys()
    reads = installation.run("read", "write", "read")
    assert reads == [installation.results("hit"), installation.results("miss", "Coffee")]


def test_the_triggers_of_the_release_notice_the_write_of_another_program(installation):
    installation.restore_versions()
    installation.restore_keys()
    installation.execute("""UPDATE books SET title = 'Milk' WHERE id = 1; UPDATE shop."Orders" SET title = 'Milk'""")
    assert installation.run("read") == [installation.results("miss", "Milk")]


def test_a_restored_database_has_new_results_which_survive_another_installation(installation):
    installation.restore_keys()
    reads = installation.run("read", "install", "read", "write", "read")
    assert reads == [installation.results("miss"), installation.results("hit"), installation.results("miss", "Coffee")]


@pytest.fixture
def backup_url(installation, postgres, name):
    """The URL for a role that may read the tables of the application."""
    installation.execute(
        f"""CREATE USER {name}; GRANT USAGE ON SCHEMA shop TO {name};
        GRANT SELECT ON ALL TABLES IN SCHEMA public, shop TO {name}"""
    )
    return postgres.url.replace("app@", f"{name}@").replace("/postgres?", "/recorded?")


@pytest.mark.parametrize("installation", ["0.1.6"], indirect=True)
def test_a_backup_role_can_dump_without_another_installation(installation, postgres, backup_url):
    assert "COPY scatterhoard_queries.marks" in postgres.run("pg_dump", backup_url)


@pytest.mark.parametrize("installation", ["0.1.5"], indirect=True)
def test_the_next_migrate_lets_a_backup_role_dump_and_keeps_the_results(installation, postgres, backup_url):
    with pytest.raises(subprocess.CalledProcessError):
        postgres.run("pg_dump", backup_url)
    assert installation.run("read") == [installation.results("miss")]
    run("-c", MIGRATE, FOLDER / "application.py", *installation.urls)
    assert "COPY scatterhoard_queries.marks" in postgres.run("pg_dump", backup_url)
    assert installation.run("read") == [installation.results("hit")]
