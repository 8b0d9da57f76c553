"""The near caches of one connection. A push or a probe costs the same for any number of idle ones."""

import threading
import weakref
from collections.abc import Iterable, Sequence

from .._near import NearCache, Proofs

Reference = weakref.ref[NearCache]


class Tracking:
    def __init__(self) -> None:
        self.proofs = Proofs()
        self.users: set[Reference] = set()
        """The near cache of each open cache, also if its size is 0."""
        self.used: set[Reference] = set()
        """Those with a hit since the last probe."""
        # By the name of their cache. It may also have former users. Only `join` takes the lock.
        self._routes: dict[bytes, list[Reference]] = {}
        self._lock = threading.Lock()

    def join(self, near: NearCache, name: bytes) -> None:
        reference = weakref.ref(near, self.users.discard)
        with self._lock:
            self.users.add(reference)
            if len(self._routes) > 2 * len(self.users):
                self._routes = {other: it for other, it in self._routes.items() if not self.users.isdisjoint(it)}
            self._routes[name] = [reference, *(it for it in self._routes.get(name, ()) if it in self.users)]
        near.follow(self.proofs)

    def leave(self, near: NearCache) -> None:
        self.users.discard(weakref.ref(near))
        near.follow(Proofs())

    def invalidate(self, names: Sequence[bytes] | None) -> None:
        """Processes a push. None means all keys."""
        for near in alive(self.users.copy()) if names is None else ():
            near.clear()
        for name in names or ():
            for near in alive(self._routes.get(name.partition(b":")[0], ())):
                near.remove([name])

    def prove(self, claims: Iterable[Sequence[int]], sent: float) -> None:
        self.proofs.extend(claims, sent)
        for reference in self.used.copy():
            if (near := reference()) is None or near.trusts(sent):
                # In this order, a concurrent hit cannot leave the flag set outside `used`.
                self.used.discard(reference)
                if near is not None:
                    near.is_used = False

    def reset(self) -> None:
        """Removes all entries and proofs, because their connection has ended."""
        self.proofs.reset()
        self.used.clear()
        for near in alive(self.users.copy()):
            near.follow(self.proofs)


def alive(references: Iterable[Reference]) -> list[NearCache]:
    return [near for it in references if (near := it()) is not None]
