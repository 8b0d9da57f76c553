"""The parts of `Cache` and `AsyncCache` that do not wait: settings, names, encoding and statistics."""

import contextlib
import copy
import functools
import os
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar

from ._arguments import KeptCall
from ._clock import monotonic
from ._codec import OTHER_CODEC, Codec, CodecName, CustomCodec, needs_type
from ._connection.memory import NearMemory
from ._functions import FunctionKeys, FunctionNames, return_type
from ._interruption import raise_interruption
from ._keys import Key, encode_key
from ._loading.background import Caller, KeyedCall
from ._loading.core import KEY_BYTES_MAX, Core
from ._loading.deadlock import outer_loads
from ._loading.process import Encoded, Process
from ._loading.refresh import FRESHNESS_EXTRA_SECONDS, Refresh, Registration, Witness
from ._methods import Invalidation, Method
from ._near import NearCache
from ._runtime import Loader, LoaderCall, Runtime, process_identity
from ._settings import Lifetime, Options, Seconds, Settings, Tags, Ttl, _seconds
from ._stats import Stats

K = TypeVar("K", bound=Key)
V = TypeVar("V")

# Tags, or a function that computes them from the arguments of a call.
FunctionTags: TypeAlias = Tags | Callable[..., Tags]


class State(NamedTuple):
    process: Process
    cores: dict[Any, Core]
    """By the scope of their runtime."""


class States(dict[tuple[int, int], State]):
    """By process. A child keeps the state of its parent untouched: closing it could disturb the parent's sockets."""


# The copies of a cache share their state, so each reads the writes of the others at once.
_states_by_id = weakref.WeakValueDictionary[bytes, States]()


class Batch(Generic[K]):
    """The keys of a call. Several may have the same name, as 17 and "17" do."""

    def __init__(self, cache: "BaseCache[Any]", keys: Iterable[K]) -> None:
        if isinstance(keys, str | bytes):
            raise TypeError("keys must be a list of keys, not one key")
        self._cache = cache
        self._pairs = [(cache._prefix + encode_key(key), key) for key in keys]
        self.names = dict(self._pairs)

    def by_key(self, values: Mapping[bytes, V | None]) -> dict[K, V]:
        return {key: value for name, key in self._pairs if (value := values.get(name)) is not None}

    def loader(self, loader: Callable[[list[K]], Any]) -> Loader:
        return functools.partial(self._load, loader)

    async def _load(self, loader: Callable[[list[K]], Any], missing: list[bytes]) -> dict[bytes, Any]:
        rows = await LoaderCall(functools.partial(loader, [self.names[name] for name in missing]))
        if not isinstance(rows, Mapping):
            raise TypeError(f"a loader of many keys must return a mapping, not {type(rows).__qualname__}")
        values = {name: rows.get(self.names[name]) for name in missing}
        if absent := {name for name, value in values.items() if value is None}:
            keys = [(self._cache._prefix + encode_key(_as_key(key)), key) for key in list(rows)]
            values |= {name: it for name, key in keys if name in absent and (it := rows.get(key)) is not None}
            returned = {name for name, _ in keys}
            is_expected = self._cache._settings.extra_rows or returned <= self.names.keys()
            if not is_expected and (doubtful := absent - returned):
                # The database may have matched "Alice" with "alice".
                self._cache._state().process.warn_once(
                    "unrequested",
                    "a loader has returned keys that were not requested, so those that it has left out are not "
                    "cached; return each key as it was requested, with None if it has no value, or set extra_rows=True",
                )
                return {name: it for name, it in values.items() if name not in doubtful}
        return values


def _as_key(key: object) -> Key:
    """Databases also return ids of other types, such as `Decimal`."""
    if isinstance(key, tuple):
        return tuple(map(_as_key, key))
    return key if isinstance(key, int | str | bytes) else bytes(key) if isinstance(key, memoryview) else str(key)


class BaseCache(Generic[V]):
    _label: str | None = None

    def __init__(self, urls: str | Sequence[str], name: str, value_type: Any, options: Options) -> None:
        self._settings = Settings(urls, name, options, self._label)
        self._prefix = self._settings.prefix
        self._verify = self._settings.verify or None
        self._type = Any if value_type is None else value_type
        self._codec = Codec(self._settings.codec, self._type, compression=self._settings.compression)
        self._functions = FunctionNames()
        self._id = os.urandom(16)
        self._states = _states_by_id[self._id] = States()
        self._attach()

    def _attach(self) -> None:
        """Sets the attributes that refer to the state of this process."""

    def __getstate__(self) -> dict[str, Any]:
        local = "_states", "_functions", "_last", "_last_core"
        return {name: it for name, it in vars(self).items() if name not in local}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._functions = FunctionNames()
        self._states = _states_by_id.setdefault(self._id, States())
        self._attach()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._settings.name}>"

    def stats(self) -> Stats:
        """Returns the current counts of this process."""
        process, cores = self._state()
        nears = [core.near for core in list(cores.values())]
        stats = copy.copy(process.stats)
        stats.near_count = sum(map(len, nears))
        stats.near_bytes = sum(near.size for near in nears)
        stats.pending_invalidations = len(process.pending.numbers)
        return stats

    def stop_refreshing(self, key: Key) -> None:
        """Like `stop_refreshing` of a cached function, for the key of one of its calls."""
        self._stop_refreshing([self._prefix + encode_key(key)])

    def _stop_refreshing(self, names: list[bytes]) -> None:
        for core in list(self._state().cores.values()):
            for name in names:
                core.refresher.registered.pop(name, None)

    def _get_near_within(self, core: Core, name: bytes, refresh: Refresh) -> Any:
        """Like `Core.get_near`, but skips a value from `set` whose period has ended."""
        if not isinstance(refresh, Refresh):
            raise TypeError(f"refresh must be a Refresh, as in Refresh(every=30), not {type(refresh).__qualname__}")
        period_end = monotonic() + refresh.every + FRESHNESS_EXTRA_SECONDS
        if core.near.is_fresh_after(name, period_end) and core.first_reads.is_due(name, refresh.every):
            return ...
        return core.get_near(name, self._codec)

    def _state(self) -> State:
        identity = process_identity()
        return self._states.get(identity) or self._states.setdefault(identity, State(Process(self._settings), {}))

    def _add_core(self, runtime: Runtime, near: NearCache | None = None) -> Core:
        process, cores = self._state()
        if near is None:
            kind = NearMemory if self._settings.is_memory else NearCache
            near = kind(self._settings.near_bytes, self._settings.max_staleness, process.stats)
        return cores.setdefault(runtime.scope, Core(self._settings, runtime, near, process))

    def _encode_all(self, values: Mapping[K, V | None]) -> Encoded:
        by_name = {name: values[key] for name, key in Batch(self, values).names.items()}
        return self._state().process.encode_written(by_name, self._codec)


def load_one(loader: Callable[[], Any]) -> Loader:
    # Not a closure, whose annotations would be evaluated at each read.
    return functools.partial(_load_one, loader)


async def _load_one(loader: Callable[[], Any], missing: list[bytes]) -> dict[bytes, Any]:
    return {missing[0]: await LoaderCall(loader)}


async def _load_pickled(loader: Loader, codec: Codec, missing: list[bytes]) -> dict[bytes, Any]:
    """Lets a lazy result, such as a queryset, run its query with the connections of the loader."""
    values = await loader(missing)
    for value in values.values():
        # The load reports this error.
        with contextlib.suppress(Exception):
            codec.encode_optional(value)
    return values


def decorate_now_or_later(decorate: Callable[[Any], Any], function: object) -> Any:
    """For `@cached` and `@cached(...)`."""
    if function is None:
        return decorate
    if not callable(function):
        raise TypeError(f"the options of `cached` need their names, as in cached(ttl=60); got {function!r}")
    return decorate(function)


class Decoration:
    """The arguments of `cached`, for one function."""

    refresh: Refresh | None = None

    def __init__(
        self,
        cache: BaseCache[Any],
        function: Callable[..., Any],
        *,
        name: str | None,
        key: Callable[..., object] | None,
        value_type: Any,
        codec: CodecName | CustomCodec | None,
        ttl: Ttl,
        soft_ttl: Ttl,
        tags: FunctionTags,
        refresh: Seconds | Refresh | None,
    ) -> None:
        self._cache = cache
        self._function = function
        self._type = value_type
        self._tags = tags if callable(tags) else None
        self._lifetime = cache._settings.lifetime(ttl, soft_ttl, () if callable(tags) else tags)
        if refresh is not None:
            if soft_ttl is not ...:
                raise ValueError("the period of `refresh` replaces `soft_ttl`; pass only one of them")
            self.refresh = refresh if isinstance(refresh, Refresh) else Refresh(_seconds("refresh", refresh))
            self._lifetime = cache._settings.refreshed_lifetime(self.refresh.every, ttl, self._lifetime.tags)
        self.keys = FunctionKeys(cache._prefix + cache._functions.register(function, name), function, key)
        self._copies_arguments = key is None and self._lifetime.soft_ttl and cache._settings.background_reload
        self._choice = cache._settings.codec if codec is None else codec
        self._subject = f"a result of {name or function.__qualname__}"
        # Not a `cached_property`: in Python 3.11 that has a lock, which a fork could leave locked.
        self.codec = None if needs_type(self._choice) else self._codec_for(Any)

    def __getstate__(self) -> dict[str, Any]:
        # Another process may lack the names in the return annotation.
        return vars(self) | {"codec": self.codec or self.create_codec()}

    def create_codec(self) -> Codec | None:
        """For the first call, when the names in annotations are defined. Returns None if the type is not supported."""
        try:
            self.codec = self._codec_for(self._type or return_type(self._function, self._cache._type))
        except Exception as error:
            raise_interruption(error)
            message = f"{self._subject} is not cached: {error}; pass another `type=`, {OTHER_CODEC}"
            self._cache._state().process.warn_once(self._subject, message)
        return self.codec

    def _codec_for(self, value_type: Any) -> Codec:
        return Codec(self._choice, value_type, self._subject, compression=self._cache._settings.compression)

    def complete(self, call: Callable[..., Any], delete: Callable[[list[bytes]], Any]) -> Any:
        """Adds `invalidate` and `stop_refreshing` to the wrapper of the function."""
        invalidation = Invalidation(self._function, self.keys, delete)
        call.__dict__["invalidate"] = invalidation.function()
        stopping = Invalidation(self._function, self.keys, self._cache._stop_refreshing)
        call.__dict__["stop_refreshing"] = stopping.function()
        return Method(call, invalidation) if invalidation.is_method else call

    def loader(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Loader:
        if self.refresh:
            loader = load_one(KeptCall(self._function, self.keys, args, kwargs, self._warn_of_changed_key))
            codec = self.codec if self._choice == "pickle" else None
            return functools.partial(_load_pickled, loader, codec) if codec else loader
        if self._copies_arguments:
            # A reload runs after the call has returned, when the caller may have changed them.
            args, kwargs = copy.deepcopy((args, kwargs))
        kind = KeyedCall if self._cache._verify and not self.keys.has_key_function else functools.partial
        return load_one(kind(self._function, *args, **kwargs))

    def _warn_of_changed_key(self) -> None:
        self._cache._state().process.warn_once(
            (self._subject, "refresh"),
            f"{self._subject} is not stored, and its refreshes end: its key depends on a thread-local, or on an object "
            "that has changed since the call; pass that value as an argument, or put it in its own ContextVar",
        )

    def lifetime(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Lifetime:
        if self._tags is None:
            return self._lifetime
        tags = self.keys.apply(self._tags, args, kwargs)
        if self.refresh:
            return self._cache._settings.refreshed_lifetime(self.refresh.every, self._lifetime.ttl, tags)
        return self._cache._settings.lifetime(self._lifetime.ttl, self._lifetime.soft_ttl, tags)

    def keep_refreshing(
        self, core: Core, name: bytes, codec: Codec, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> None:
        """Records a read. Starts the periodic refreshes of its key, unless they are running for this order."""
        if (registration := core.refresher.registered.get(name)) and registration.order == codec.order:
            registration.read_at = monotonic()
        elif self.refresh and len(name) <= KEY_BYTES_MAX and core.refresher.has_room():
            if any(it.table.is_closed for it in outer_loads.get()):
                # A loader that has outlived `close` must not undo it.
                return
            witness = None
            if self.keys.has_key_function:
                witness = Witness(monotonic() + self._cache._settings.lease)
                # So that this call passes the core, which completes the witness.
                core.near.remove([name])
            caller = Caller(core.runtime)
            caller.leave_trace()
            loader, lifetime = caller.adapt(self.loader(args, kwargs)), self.lifetime(args, kwargs)
            check = functools.partial(core.refresh_if_due, name, loader, codec, lifetime, witness)
            core.refresher.add(Registration(name, self.refresh, check, caller.context, codec.order, witness))
