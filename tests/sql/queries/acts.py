"""A round has one *fault* of the whole deployment, and meanwhile one *act* on each pair of tables."""

import contextlib
import random
import signal
import time
from collections.abc import Iterator

import redis
from deployment import Deployment, WorkerProcess
from history import QUIET_PAIRS, ROLLED_BACK, ClusterFault, Tables, parts_of, update_sql
from promises import STALENESS_SECONDS
from servers import until

TRIGGER = "scatterhoard_mark"


class Acts:
    """The argument of each is one table of a pair, or both."""

    # These also work without the objects of the library.
    WRITES = (
        *("commit_by_orm", "commit_by_sql", "commit_and_announce", "commit_out_of_order", "commit_strictly"),
        *("roll_back", "roll_back_past_orm", "roll_back_savepoint", "read_old_snapshot"),
    )
    ALL = (*WRITES, "disable_trigger", "drop_trigger", "alter_using")

    def __init__(self, deployment: Deployment, rng: random.Random) -> None:
        self._deployment = deployment
        self._rng = rng
        self._execute = deployment.owner.execute

    def commit_by_orm(self, tables: Tables) -> None:
        self._rng.choice(self._deployment.workers).call("commit", tables)

    def commit_by_sql(self, tables: Tables) -> None:
        self._commit(tables, "{update}")

    def commit_and_announce(self, tables: Tables) -> None:
        self._rng.choice(self._deployment.workers).call("commit_by_sql_and_announce", tables)

    def commit_out_of_order(self, tables: Tables) -> None:
        """The first transaction commits after readers have cached the result of the second."""
        row, connection = self._deployment.other_row, self._deployment.other_owner
        with connection.transaction():
            connection.execute(update_sql(tables, row.id, row.begin(tables)))
            self.commit_by_orm(tables)
            self._deployment.call_all("read", [tables], False)
        row.end()

    def commit_strictly(self, tables: Tables) -> None:
        """Another transaction replaces the marks after the snapshot."""
        row, connection = self._deployment.other_row, self._deployment.other_owner
        with connection.transaction():
            level = self._rng.choice(["REPEATABLE READ", "SERIALIZABLE"])
            connection.execute(f"SET TRANSACTION ISOLATION LEVEL {level}; SELECT 1")
            self.commit_by_orm(tables)
            self._deployment.call_all("read", [tables], False)
            connection.execute(update_sql(tables, row.id, row.begin(tables)))
        row.end()

    def roll_back(self, tables: Tables) -> None:
        self._orm().call("roll_back", tables, True)

    def roll_back_past_orm(self, tables: Tables) -> None:
        self._orm().call("roll_back", tables, False)

    def roll_back_savepoint(self, tables: Tables) -> None:
        """The rollback undoes the first mark of the transaction."""
        undone = update_sql(tables, self._deployment.row.id, ROLLED_BACK)
        self._commit(tables, f"BEGIN; SAVEPOINT s; {undone}; ROLLBACK TO s; {{update}}; COMMIT")

    def read_old_snapshot(self, tables: Tables) -> None:
        self._orm().call("read_old_snapshot", tables)

    # Each of these locks one table, because locks on several could deadlock with the application.

    def disable_trigger(self, tables: Tables) -> None:
        alter, separator = f"ALTER TABLE {tables[0]}", self._rng.choice([";", "; COMMIT; BEGIN;"])
        steps = [f"{alter} DISABLE TRIGGER {TRIGGER}", "{update}", f"{alter} ENABLE ALWAYS TRIGGER {TRIGGER}"]
        self._commit(tables[:1], f"BEGIN; {separator.join(steps)}; COMMIT")

    def drop_trigger(self, tables: Tables) -> None:
        self._execute(f"DROP TRIGGER {TRIGGER} ON {tables[0]}")
        self.commit_by_sql(tables)
        self._deployment.install()

    def alter_using(self, tables: Tables) -> None:
        value = "CASE id WHEN {id} THEN {value} ELSE value END"
        self._commit(tables[:1], f"ALTER TABLE {tables[0]} ALTER value TYPE integer USING {value}")

    def _commit(self, tables: Tables, template: str) -> None:
        row = self._deployment.row
        value = row.begin(tables)
        self._execute(template.format(update=update_sql(tables, row.id, value), id=row.id, value=value))
        row.end()

    def _orm(self) -> WorkerProcess:
        return self._rng.choice([it for it in self._deployment.workers if it.has_transactions])


class Faults:
    """Each is a context manager around the acts of a round."""

    # Queries still hit during these.
    MILD = "none", "pause_replica", "stop_workers"
    ALL = (*MILD, "skip_marks", "reinstall", "kill_node", "pause_node", "lose_all_data")

    def __init__(self, deployment: Deployment, rng: random.Random, acts: Acts) -> None:
        self._deployment = deployment
        self._rng = rng
        self._acts = acts
        self._cluster = deployment.cluster

    def none(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    @contextlib.contextmanager
    def pause_replica(self) -> Iterator[None]:
        """The last round has waited for it, so it pauses without a lock on a table."""
        replica = self._deployment.replica
        replica.execute("SELECT pg_wal_replay_pause()")
        until(lambda: replica.execute("SELECT pg_get_wal_replay_pause_state()") == [("paused",)])
        yield
        replica.execute("SELECT pg_wal_replay_resume()")

    @contextlib.contextmanager
    def stop_workers(self) -> Iterator[None]:
        """Before the acts, three workers miss commits for longer than the bound: one after a check, one after a query,
        and one anywhere."""
        after_check, after_query, anywhere = workers = self._rng.sample(self._deployment.workers, 3)
        pair = self._rng.choice(QUIET_PAIRS)
        for worker, point in ((after_check, "check"), (after_query, "query")):
            worker.send("stop_in_call", self._rng.choice(parts_of(pair)), point)
        until(lambda: after_check.is_stopped() and after_query.is_stopped())
        anywhere.process.send_signal(signal.SIGSTOP)
        self._acts.commit_by_sql(pair)
        time.sleep(STALENESS_SECONDS + self._rng.uniform(0, 0.3))
        for worker in workers:
            worker.process.send_signal(signal.SIGCONT)
        after_check.reply()
        after_query.reply()
        yield

    @contextlib.contextmanager
    def skip_marks(self) -> Iterator[None]:
        owner = self._deployment.owner
        owner.execute("REVOKE INSERT, UPDATE ON scatterhoard_queries.marks FROM owner")
        self._acts.commit_by_sql(self._rng.choice(QUIET_PAIRS))
        assert owner.execute("SELECT is_called FROM scatterhoard_queries.skips").fetchone()[0], "not tested: no skip"
        yield
        self._deployment.install()

    @contextlib.contextmanager
    def reinstall(self) -> Iterator[None]:
        self._deployment.uninstall()
        yield
        self._deployment.install()

    @contextlib.contextmanager
    def kill_node(self) -> Iterator[None]:
        with self._disturbing_cluster(), self._cluster.killed(self._rng.choice(self._cluster.nodes)):
            yield

    @contextlib.contextmanager
    def pause_node(self) -> Iterator[None]:
        with self._disturbing_cluster(), self._rng.choice(self._cluster.nodes).paused():
            yield

    @contextlib.contextmanager
    def lose_all_data(self) -> Iterator[None]:
        """The acts run while the nodes start again."""
        with self._disturbing_cluster():
            self._command("SET", "witness", 1)
            for node in self._cluster.nodes:
                node.kill()
            for node in self._cluster.nodes:
                node.start()
            yield
        assert not self._command("EXISTS", "witness"), "not tested: the cluster has kept its data"

    def _command(self, *words: object) -> object:
        def attempt() -> list[object] | None:
            with contextlib.suppress(redis.RedisError), self._cluster.nodes[0].client() as client:
                return [client.execute_command(*words)]
            return None

        return until(attempt)[0]

    @contextlib.contextmanager
    def _disturbing_cluster(self) -> Iterator[None]:
        self._deployment.history.append(ClusterFault(time.monotonic(), is_over=False))
        yield
        self._cluster.wait_until_ready()
        self._deployment.history.append(ClusterFault(time.monotonic(), is_over=True))
