"""Two-level cache for Scatterhoard. The guide is `docs/library/python.md` in the repository.

`cache` and `async_cache` are the interfaces. Both run the same core (`_loading`, `_cluster`, `_channel`), which reaches
sockets, threads and tasks only through `_runtime`.
"""

from ._codec import CustomCodec
from ._functions import CachedFunction
from ._keys import Key
from ._settings import Options
from ._stats import Stats
from .async_cache import AsyncCache
from .cache import Cache
from .errors import Error, InDoubt, NotDone, Overloaded, PermissionDenied, Refused, Unavailable, WrongServer

__all__ = [
    "AsyncCache",
    "Cache",
    "CachedFunction",
    "CustomCodec",
    "Error",
    "InDoubt",
    "Key",
    "NotDone",
    "Options",
    "Overloaded",
    "PermissionDenied",
    "Refused",
    "Stats",
    "Unavailable",
    "WrongServer",
]
