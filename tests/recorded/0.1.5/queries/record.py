"""Wrote `postgres.sql` and `cache.json` with the Python package 0.1.5, an empty PostgreSQL 15 and an empty database.

    python record.py 'postgres://app@localhost:5432/postgres' redis://127.0.0.1:6379/1

`cache.json` has the rows of each query, the versions of the tables, and the keys of the results and the bells.
"""

import json
import re
import subprocess
import sys
import time
from pathlib import Path

import psycopg
import redis

FOLDER = Path(__file__).parent
SERVER_URL, CACHE_URL = sys.argv[1:]
URL = SERVER_URL.replace("5432/postgres", "5432/recorded")
TABLES = ["books", 'shop."Orders"']


def run(*command):
    return subprocess.check_output(command, text=True)


run("psql", "-X", "-v", "ON_ERROR_STOP=1", "-f", FOLDER / "settings.sql", SERVER_URL)
run(sys.executable, FOLDER / "application.py", URL, CACHE_URL, "create")
# The results of a table that has just changed expire soon.
time.sleep(5)
results = json.loads(run(sys.executable, FOLDER / "application.py", URL, CACHE_URL, "read"))
assert {outcome for outcome, _ in results.values()} == {"miss"}, results
with redis.Redis.from_url(CACHE_URL) as client, psycopg.connect(URL) as connection:
    versions = connection.execute("SELECT name, version FROM scatterhoard_queries.versions(%s)", [TABLES]).fetchall()
    keys = {key.decode(): client.get(key).hex() for key in sorted(client.keys("*"))}
recorded = {"rows": {label: rows for label, (_, rows) in results.items()}, "versions": dict(versions), "keys": keys}
(FOLDER / "cache.json").write_text(json.dumps(recorded, indent=2) + "\n")
# Older versions of psql do not know these commands.
(FOLDER / "postgres.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*\n", "", run("pg_dump", URL)))
