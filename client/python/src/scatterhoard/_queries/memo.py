"""The memory of a process for facts about the database, which end with time and with its own commits."""

import itertools
from collections import OrderedDict
from collections.abc import Hashable, Iterable
from typing import Generic, NamedTuple, TypeVar

from .._clock import boottime

V = TypeVar("V")

ENTRIES_COUNT_MAX = 8192
# The subject of statements that may create or alter objects. No table has this name.
DEFINITIONS = ""

_next_number = itertools.count(1).__next__
# For each table, a number that each commit replaces. All `Queries` of the process share it.
_commits: dict[str | None, int] = {}


def record_commit(subjects: Iterable[str]) -> None:
    _commits.update(dict.fromkeys(subjects, _next_number()))


class Validity(NamedTuple):
    until: float
    subject: str | None
    commit: int | None


def valid_for(seconds: float, subject: str | None = DEFINITIONS) -> Validity:
    """It also ends with the next commit to the subject. Call this before the query for a fact: a pause or a commit
    after that query must not extend the trust in it."""
    return Validity(boottime() + seconds, subject, _commits.get(subject))


class Memo(Generic[V]):
    """A bounded dict whose entries expire. It has no lock: a race only loses an entry."""

    def __init__(self) -> None:
        self._entries = OrderedDict[Hashable, tuple[V, Validity]]()

    def get(self, key: Hashable, now: float) -> V | None:
        if (entry := self._entries.get(key)) is None:
            return None
        value, (until, subject, commit) = entry
        return value if now < until and _commits.get(subject) == commit else None

    def put(self, key: Hashable, value: V, validity: Validity) -> V:
        self._entries[key] = value, validity
        if len(self._entries) > ENTRIES_COUNT_MAX:
            self._entries.popitem(last=False)
        return value

    def remove(self, key: Hashable) -> None:
        self._entries.pop(key, None)
