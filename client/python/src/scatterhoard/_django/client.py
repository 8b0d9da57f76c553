"""The parts of django-redis that are no calls of the cache: its options, and the raw client."""

import math
from dataclasses import dataclass
from typing import Any, Self

import redis

DEFAULT_CLIENTS = "django_redis.client.DefaultClient", "django_redis.client.default.DefaultClient"
OPTIONS = "CLIENT_CLASS", "SOCKET_TIMEOUT", "SOCKET_CONNECT_TIMEOUT"

# Django creates a backend for each thread. A pool of redis-py is thread-safe, and starts empty after a fork.
_clients: dict["Client", redis.Redis] = {}


@dataclass(frozen=True, repr=False)
class Client:
    url: str
    socket_timeout: float | None
    connect_timeout: float | None

    @classmethod
    def from_options(cls, url: str, options: dict[str, Any]) -> Self:
        """Removes its options. Raises `ValueError`."""
        if (kind := options.pop("CLIENT_CLASS", DEFAULT_CLIENTS[0])) not in DEFAULT_CLIENTS:
            raise ValueError(f"CLIENT_CLASS must be {DEFAULT_CLIENTS[0]} or absent, not {kind!r}")
        return cls(url, _pop_seconds(options, "SOCKET_TIMEOUT"), _pop_seconds(options, "SOCKET_CONNECT_TIMEOUT"))

    def get_client(self, write: bool = True) -> redis.Redis:
        """Returns a client of redis-py for the first URL. Each node serves both reads and writes."""
        if self.url.startswith("memory://"):
            raise NotImplementedError("memory:// has no raw client; use the URL of a node")
        if self not in _clients:
            url = self.url if "://" in self.url else f"redis://{self.url}"
            timeouts = {"socket_timeout": self.socket_timeout, "socket_connect_timeout": self.connect_timeout}
            pool = redis.ConnectionPool.from_url(url, **{name: it for name, it in timeouts.items() if it})
            _clients.setdefault(self, redis.Redis(connection_pool=pool))
        return _clients[self]


def _pop_seconds(options: dict[str, Any], name: str) -> float | None:
    """As in django-redis, None and 0 mean the default."""
    seconds = options.pop(name, None) or None
    if seconds is not None and not (isinstance(seconds, int | float) and 0 < seconds < math.inf):
        raise ValueError(f"{name} must be a number of seconds, not {seconds!r}")
    return seconds
