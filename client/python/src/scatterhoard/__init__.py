"""Two-level cache for Scatterhoard. The guide is `docs/library/python.md` in the repository.

`cache` and `async_cache` are the interfaces. Both run the same core (`_loading`, `_connection`), which reaches
sockets, threads and tasks only through `_runtime`. So does `_writes`, the core of `writes`. `tests/test_imports.py` has
the order of the modules.
"""

from ._codec import CustomCodec
from ._functions import CachedFunction
from ._keys import Key
from ._loading.refresh import Refresh
from ._queries.api import Queries
from ._queries.installation import InstallFailed, TableStatus
from ._queries.options import QueryOptions
from ._queries.reports import Explanation, Outcome, QueryStats
from ._rows import Row, Table
from ._settings import Options
from ._sql_values import Json
from ._stats import Stats
from .async_cache import AsyncCache
from .cache import Cache
from .errors import (
    DeadLetters,
    Error,
    Full,
    InDoubt,
    NotDone,
    NotWritten,
    Overloaded,
    PermissionDenied,
    Refused,
    Unavailable,
    WrongServer,
)
from .writes import AsyncWrites, Writes

__all__ = [
    "AsyncCache",
    "AsyncWrites",
    "Cache",
    "CachedFunction",
    "CustomCodec",
    "DeadLetters",
    "Error",
    "Explanation",
    "Full",
    "InDoubt",
    "InstallFailed",
    "Json",
    "Key",
    "NotDone",
    "NotWritten",
    "Options",
    "Outcome",
    "Overloaded",
    "PermissionDenied",
    "Queries",
    "QueryOptions",
    "QueryStats",
    "Refresh",
    "Refused",
    "Row",
    "Stats",
    "Table",
    "TableStatus",
    "Unavailable",
    "Writes",
    "WrongServer",
]
