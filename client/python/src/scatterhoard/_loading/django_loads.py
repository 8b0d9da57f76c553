"""Runs a loader outside the request that has created it, as Django would run another request."""

import asyncio
from typing import Any

from asgiref import sync
from django import urls
from django.db import connections
from django.utils import timezone, translation

from .._runtime import Loader, Runtime, Signal


class DjangoCaller:
    """Django keeps these settings for each thread."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._language = translation.get_language()
        self._zone = timezone.get_current_timezone()
        self._urlconf = urls.get_urlconf()
        self._script_prefix = urls.get_script_prefix()

    def commits(self) -> list[Signal]:
        """Returns a signal for the commit of each transaction of this thread."""
        signals = []
        for connection in connections.all(initialized_only=True):
            if connection.in_atomic_block:
                signals.append(self._runtime.signal())
                connection.on_commit(signals[-1].set)
        return signals

    async def load(self, loader: Loader, names: list[bytes]) -> dict[bytes, Any]:
        """The loader has its own connections. Only closing them returns them to a pool."""
        urls.set_urlconf(self._urlconf)
        urls.set_script_prefix(self._script_prefix)
        with translation.override(self._language), timezone.override(self._zone):
            if isinstance(self._runtime.scope, asyncio.AbstractEventLoop):
                return await _load_in_task(loader, names)
            try:
                return await loader(names)
            finally:
                connections.close_all()


async def _load_in_task(loader: Loader, names: list[bytes]) -> dict[bytes, Any]:
    # Its methods have no annotations.
    own_thread: Any = sync.ThreadSensitiveContext()
    async with own_thread:
        try:
            return await loader(names)
        finally:
            await sync.sync_to_async(connections.close_all)()
