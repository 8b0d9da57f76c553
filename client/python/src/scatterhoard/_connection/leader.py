"""`prefer_leader`: finds the address of the database's leader.

Each address is asked itself, because the nodes may know each other under other names.
"""

import random
from dataclasses import dataclass

from .._address import Address
from .._clock import monotonic
from .._resp import Reply
from .._runtime import Connection, Runtime
from .._settings import Route
from ..errors import Error
from .handshake import log_in, prepare

# The time between two checks is random, so that processes do not all empty their near caches at once.
CHECK_SECONDS_MAX = 30.0
# Additional time after a search among the other addresses, which may have changed the node.
SEARCH_SECONDS_MIN = 60.0

LAST_SLOT = 16383


@dataclass(frozen=True)
class Leader:
    """A connection to the leader, after its handshake."""

    address: Address
    connection: Connection
    probe: Reply
    probe_sent_at: float


class LeaderSearch:
    def __init__(self, route: Route, runtime: Runtime) -> None:
        self._route = route
        self._runtime = runtime
        self._check_at = 0.0

    def is_due(self) -> bool:
        return monotonic() >= self._check_at

    def postpone(self, seconds_min: float = 0.0) -> None:
        # Not with the shared generator: workers may all have the same seed.
        self._check_at = monotonic() + seconds_min + random.SystemRandom().uniform(0, CHECK_SECONDS_MAX)

    async def find(self, current: Address, probe: Reply) -> Leader | None:
        """Returns the leader, if the reply to a probe at the current address shows that it is another one."""
        if _log_index(probe) != 0:
            return None
        try:
            for address in self._route.addresses:
                if address != current and (leader := await self._open_if_leader(address)):
                    return leader
            return None
        finally:
            self.postpone(SEARCH_SECONDS_MIN)

    async def _open_if_leader(self, address: Address) -> Leader | None:
        connection = leader = None
        timeout = self._route.timeout
        try:
            connection = await self._runtime.connect(address, timeout)
            await log_in(connection, address, timeout)
            sent_at = monotonic()
            probe = await prepare(connection, address, timeout, is_tracked=self._route.is_tracked)
            if _log_index(probe):
                leader = Leader(address, connection, probe, sent_at)
        except Error:
            pass
        finally:
            if connection and not leader:
                connection.close()
        return leader


def _log_index(probe: Reply) -> int | None:
    """It is 0 at a node that forwards. None: the database has no single leader, or the probe has failed."""
    match probe:
        case [[0, last_slot, _, _, int(index)]] if last_slot == LAST_SLOT:
            return index
    return None
