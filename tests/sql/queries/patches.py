"""All uses of the library's internals: rules that are switched off, and observers. Each fails if its target is gone."""

import functools
import signal
import threading
from collections.abc import Callable
from typing import Any

from scatterhoard._connection.cluster import Cluster
from scatterhoard._queries import installation, memo, reader, sessions, store


def _wrap(owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
    """The first argument of the wrapper is the original."""
    assert hasattr(owner, name), f"a patch no longer applies: {owner.__name__} has no {name}"
    original = getattr(owner, name)
    setattr(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


def _edit_schema(replacements: dict[str, str]) -> None:
    def edited(original: Callable[[], str]) -> str:
        text = original()
        for old, new in replacements.items():
            assert text.count(old) == 1, f"a patch no longer applies: schema.sql must have this once: {old}"
            text = text.replace(old, new)
        return text

    _wrap(installation, "_schema", edited)


def _without_lanes() -> None:
    """Writers share a lane. They keep the previous mark, whose lock would put their commits in order."""
    _edit_schema(
        {
            "NOT pg_try_advisory_xact_lock(id, own_lane)": "false",
            "IF current_setting('transaction_isolation') = 'read committed'": "IF false",
        }
    )


def _without_catalog() -> None:
    """A version lacks the rows of the trigger, the table and its columns in the catalog."""
    _edit_schema({"c.xmin, watcher.edition, ": "", "SELECT xmin FROM pg_attribute": "SELECT 0 FROM pg_attribute"})


def _without_checks_of_loads() -> None:
    """A result is stored without checks on its own connection."""
    _wrap(reader.Reader, "_has_versions", lambda *_: True)


def _without_early_trust() -> None:
    """The trust in a check counts from its end."""

    def check(original: Any, self: Any, call: Any, scope: Any, tables: Any) -> Any:
        checks = original(self, call, scope, tables)
        for it in tables:
            validity = memo.valid_for(self._settings.max_staleness, it.unqualified)
            self._checks.put((scope, it.name), checks[it.name], validity)
        return checks

    _wrap(reader.Reader, "_check", check)


def _without_bells() -> None:
    """A commit deletes no bell."""
    _wrap(store.Store, "ring", lambda *_: None)


WITHOUT = {
    1: _without_lanes,
    4: _without_catalog,
    11: _without_checks_of_loads,
    12: _without_early_trust,
    19: _without_bells,
}


class Outages:
    """Counts the deletions that this process has left to the background. The library does so when an outage begins,
    and for each commit during one."""

    def __init__(self) -> None:
        self.count = 0
        self._lock = threading.Lock()
        _wrap(Cluster, "delete_later", self._delete_later)

    def watch(self) -> Callable[[], bool]:
        """The result returns true if there was one since this call."""
        count = self.count
        return lambda: self.count != count

    def _delete_later(self, original: Any, *arguments: Any) -> Any:
        with self._lock:
            self.count += 1
        return original(*arguments)


class Stops:
    """Lets the main thread send SIGSTOP to its process at a point inside a call."""

    def __init__(self) -> None:
        self.point: str | None = None
        """`check`: when the versions have arrived. `query`: before the check that follows a query. None afterwards."""
        _wrap(sessions.Session, "ask", self._ask)
        _wrap(reader.Reader, "_load", self._load)

    def _ask(self, original: Any, session: Any, joins: str, params: Any) -> Any:
        rows = original(session, joins, params)
        if "versions(" in joins:
            self._reach("check")
        return rows

    def _load(self, original: Any, owner: Any, call: Any, query: Any) -> Any:
        call.execute = functools.partial(self._execute, call.execute)
        return original(owner, call, query)

    def _execute(self, execute: Callable[[], object]) -> None:
        execute()
        self._reach("query")

    def _reach(self, point: str) -> None:
        if point == self.point and threading.current_thread() is threading.main_thread():
            self.point = None
            signal.raise_signal(signal.SIGSTOP)
