"""The parts of `Cache` and `AsyncCache` that do not wait: settings, names, encoding and statistics."""

import copy
import functools
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Generic, TypeAlias, TypeVar

from ._codec import Codec
from ._functions import FunctionKeys, FunctionNames, return_type
from ._keys import Key, encode_key
from ._loading import Core, Loader
from ._near import NearCache
from ._outage import PendingInvalidations
from ._runtime import LoaderCall, Runtime, process_identity
from ._settings import Lifetime, Options, Settings, Tags, Ttl
from ._stats import Stats

K = TypeVar("K", bound=Key)
V = TypeVar("V")

# Tags, or a function that computes them from the arguments of a call.
FunctionTags: TypeAlias = Tags | Callable[..., Tags]


class Process:
    """The state of a cache in one process."""

    def __init__(self, settings: Settings) -> None:
        self.stats = Stats()
        self.pending = PendingInvalidations(settings.pending_max, settings.databases)
        self.codec_warning = threading.Lock()
        """Locked once a value of another codec was logged."""
        self.cores: dict[Any, Core] = {}
        """By the scope of their runtime."""


class BaseCache(Generic[V]):
    def __init__(self, urls: str | Sequence[str], name: str, value_type: Any, options: Options) -> None:
        self._settings = Settings(urls, name, options)
        self._prefix = self._settings.prefix
        self._type = Any if value_type is None else value_type
        self._codec = Codec(self._settings.codec, self._type)
        self._functions = FunctionNames()
        # A child keeps the state of its parent untouched: closing it could disturb the parent's sockets.
        self._processes: dict[tuple[int, int], Process] = {}

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._settings.name}>"

    def stats(self) -> Stats:
        """Returns the current counts of this process."""
        process = self._process()
        nears = [core.near for core in list(process.cores.values())]
        return replace(
            process.stats,
            near_count=sum(map(len, nears)),
            near_bytes=sum(near.size for near in nears),
            pending_invalidations=len(process.pending.numbers),
        )

    def _process(self) -> Process:
        identity = process_identity()
        return self._processes.get(identity) or self._processes.setdefault(identity, Process(self._settings))

    def _new_near(self, process: Process) -> NearCache:
        return NearCache(self._settings.near_bytes, self._settings.max_staleness, process.stats)

    def _add_core(self, process: Process, runtime: Runtime, near: NearCache) -> Core:
        core = Core(self._settings, runtime, near, process.stats, process.pending, process.codec_warning)
        return process.cores.setdefault(runtime.scope, core)

    def _names(self, keys: Iterable[K]) -> dict[bytes, K]:
        if isinstance(keys, str | bytes):
            raise TypeError("keys must be a list of keys, not one key")
        return {self._prefix + encode_key(key): key for key in keys}

    def _encode_all(self, values: Mapping[K, V | None]) -> dict[bytes, bytes | None]:
        return {name: self._codec.encode_optional(values[key]) for name, key in self._names(values).items()}


def load_one(loader: Callable[[], Any]) -> Loader:
    async def load(missing: list[bytes]) -> dict[bytes, Any]:
        return {missing[0]: await LoaderCall(loader)}

    return load


def load_many(loader: Callable[[list[K]], Any], keys: Mapping[bytes, K]) -> Loader:
    async def load(missing: list[bytes]) -> dict[bytes, Any]:
        values = await LoaderCall(functools.partial(loader, [keys[name] for name in missing]))
        if not isinstance(values, Mapping):
            raise TypeError(f"a loader of many keys must return a mapping, not {type(values).__qualname__}")
        return {name: values.get(keys[name]) for name in missing}

    return load


def by_key(keys: Mapping[bytes, K], values: Mapping[bytes, V | None]) -> dict[K, V]:
    return {key: value for name, key in keys.items() if (value := values.get(name)) is not None}


def decorate_now_or_later(decorate: Callable[[Any], Any], function: object) -> Any:
    """For `@cached` and `@cached(...)`."""
    if function is None:
        return decorate
    if not callable(function):
        raise TypeError(f"the options of `cached` need their names, as in cached(ttl=60); got {function!r}")
    return decorate(function)


class Decoration:
    """The arguments of `cached`, for one function."""

    def __init__(
        self,
        cache: BaseCache[Any],
        function: Callable[..., Any],
        *,
        name: str | None,
        key: Callable[..., object] | None,
        value_type: Any,
        ttl: Ttl,
        soft_ttl: Ttl,
        tags: FunctionTags,
    ) -> None:
        self._cache = cache
        self._function = function
        self._type = value_type
        self._tags = tags if callable(tags) else None
        self._lifetime = cache._settings.lifetime(ttl, soft_ttl, () if callable(tags) else tags)
        self.keys = FunctionKeys(cache._prefix + cache._functions.register(function, name), function, key)
        self._copies_arguments = key is None and self._lifetime.soft_ttl and cache._settings.background_reload
        # Not a `cached_property`: in Python 3.11 that has a lock, which a fork could leave locked.
        self.codec = cache._codec if cache._settings.codec == "pickle" else None

    def create_codec(self) -> Codec:
        """For the first call, when the names in annotations are defined."""
        self.codec = Codec(self._cache._settings.codec, self._type or return_type(self._function, self._cache._type))
        return self.codec

    def loader(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Loader:
        if self._copies_arguments:
            # A reload runs after the call has returned, when the caller may have changed them.
            args, kwargs = copy.deepcopy((args, kwargs))
        return load_one(functools.partial(self._function, *args, **kwargs))

    def lifetime(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Lifetime:
        if self._tags is None:
            return self._lifetime
        tags = self.keys.apply(self._tags, args, kwargs)
        return self._cache._settings.lifetime(self._lifetime.ttl, self._lifetime.soft_ttl, tags)
