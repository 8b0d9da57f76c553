"""Two-level cache for Scatterhoard. The guide is `docs/library/python.md` in the repository.

`cache` and `async_cache` are the interfaces. Both run the same core (`_loading`, `_cluster`, `_channel`), which reaches
sockets, threads and tasks only through `_runtime`. So does `_queue`, the core of `writes`.
"""

from ._codec import CustomCodec
from ._functions import CachedFunction
from ._keys import Key
from ._refresh import Refresh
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
    "Full",
    "InDoubt",
    "Json",
    "Key",
    "NotDone",
    "NotWritten",
    "Options",
    "Overloaded",
    "PermissionDenied",
    "Refresh",
    "Refused",
    "Row",
    "Stats",
    "Table",
    "Unavailable",
    "Writes",
    "WrongServer",
]
