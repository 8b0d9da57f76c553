"""Takes, renews and releases a worker id. `client/src/ids.rs` explains the protocol, which all languages share.

One step serves the first claim, the wait for its start, and each renewal: it raises the end of the range in the key by
compare-and-set. After an error, the next step finds the outcome in the key, because each claim has its own holder.
"""

import secrets
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

from .._clock import monotonic
from .._connection.channel import Channel, Request
from .._connection.handshake import PROBE
from .._keys import slot_of
from .._resp import Command, Reply
from ..errors import Error, NotDone, Refused
from .sequence import TIME_COUNT, WORKER_IDS_COUNT, AllTaken, NotInEpoch, Range, Sequence

# The format, the holder, and the end of its range in milliseconds since 1970.
CLAIM = struct.Struct("<BQQ")
FORMAT = 1
NO_HOLDER = 0
# Keys in one request.
KEYS_COUNT_MAX = 64
# The difference of wall clocks that is covered if keys were lost.
CLOCK_SKEW_MS_MAX = 1000
# The number of a recovery has the generation of the partition, and its first slot in five digits.
RECOVERY_SLOTS = 100_000

# As in `_clock`, this is the real time under freezegun.
wall_ns = (
    partial(time.clock_gettime_ns, time.CLOCK_REALTIME) if hasattr(time, "clock_gettime_ns") else partial(time.time_ns)
)


@dataclass(frozen=True)
class Config:
    name: str
    epoch_ms: int
    preferred: int | None
    lease_ms: int
    waits_for_lost_keys: bool

    def now(self) -> int:
        now = wall_ns() // 1_000_000 - self.epoch_ms
        if not 0 <= now < TIME_COUNT:
            raise NotInEpoch("the clock is before the epoch of the ids, or more than 69 years after it")
        return now

    def first_wait_ms(self) -> int:
        """After this time, no generator uses a claim that the cluster has lost."""
        return self.lease_ms + CLOCK_SKEW_MS_MAX if self.waits_for_lost_keys else 0


@dataclass
class Claim:
    worker_id: int
    holder: int
    stored: bytes | None
    """The last known value of the key."""
    start: int
    until: int
    is_checked: bool = False
    """True once `start` is after all claims that a recovery may have lost."""


class Lease:
    def __init__(self, config: Config, channel: Channel) -> None:
        self.sequence = Sequence(config.now)
        self.awaits_start = False
        self._config = config
        self._channel = channel
        self._preferred = config.preferred
        self._claim: Claim | None = None

    async def step(self) -> float:
        """Returns the seconds until the next step."""
        config = self._config
        if self._claim is None:
            self._claim = await self._find(floor=self.sequence.stop())
        claim, sent_at = self._claim, monotonic()
        if not await self._extend(claim):
            self.sequence.stop()
            # From a random place, so that generators which start together do not meet again.
            self._claim = self._preferred = None
            return 0
        if not claim.is_checked:
            lost_until, claim.is_checked = await self._end_of_lost_claims(claim.worker_id), True
            if lost_until > claim.start:
                claim.start = max(lost_until, self.sequence.stop())
                return 0
        wait_ms = claim.start - config.now()
        self.awaits_start = wait_ms > 0
        if self.awaits_start:
            return min(wait_ms, config.lease_ms / 3) / 1000
        seconds = config.lease_ms / 1000
        self.sequence.range = Range(claim.worker_id, claim.start, claim.until, sent_at + seconds * 7 / 8)
        return sent_at + seconds / 3 - monotonic()

    async def release(self) -> None:
        """Without it, the worker id is free when its range ends."""
        unused_from, claim = self.sequence.stop(), self._claim
        if claim and (stored := await self._own_value(claim)):
            await self._swap([claim.worker_id], stored, self._encode(NO_HOLDER, max(unused_from, claim.start)))

    async def _find(self, floor: int) -> Claim:
        """Chooses a worker id that is free now, or else one that has no holder."""
        config = self._config
        first = secrets.randbelow(WORKER_IDS_COUNT) if self._preferred is None else self._preferred
        unknown: list[int] = []
        free_soon = None

        def claim(worker_id: int, stored: bytes | None, free_from: int) -> Claim:
            start = max(free_from, floor, config.now())
            return Claim(worker_id, secrets.randbits(64) | 1, stored, start, min(start + config.lease_ms, TIME_COUNT))

        for offset in range(first, first + WORKER_IDS_COUNT, KEYS_COUNT_MAX):
            chunk = [(offset + it) % WORKER_IDS_COUNT for it in range(KEYS_COUNT_MAX)]
            for worker_id, stored in zip(chunk, await self._read(chunk), strict=True):
                if stored is None:
                    unknown.append(worker_id)
                    continue
                holder, until = self._decode(stored)
                if until <= config.now() + (CLOCK_SKEW_MS_MAX if holder == NO_HOLDER else 0):
                    return claim(worker_id, stored, until)
                if holder == NO_HOLDER and until <= config.now() + config.lease_ms + CLOCK_SKEW_MS_MAX:
                    free_soon = free_soon or claim(worker_id, stored, until)
        if unknown and not config.waits_for_lost_keys:
            return claim(unknown[0], None, 0)
        if free_soon:
            return free_soon
        if not unknown:
            raise AllTaken(f"all worker ids of {config.name!r} are in use; create one generator for each process")
        # One wait counts for all worker ids without a key.
        free_from = config.now() + config.first_wait_ms()
        marker = self._encode(NO_HOLDER, free_from)
        for offset in range(0, len(unknown), KEYS_COUNT_MAX):
            await self._swap(unknown[offset : offset + KEYS_COUNT_MAX], None, marker)
        return claim(unknown[0], marker, free_from)

    async def _extend(self, claim: Claim) -> bool:
        """Returns false if the key is lost, or has another holder."""
        until = min(max(self._config.now(), claim.start) + self._config.lease_ms, TIME_COUNT)
        new = self._encode(claim.holder, until := max(until, claim.until))
        if await self._swap([claim.worker_id], claim.stored, new):
            # After a late renewal: another generator may have taken over, and a recovery may have lost its claim.
            claim.is_checked &= self._config.now() + CLOCK_SKEW_MS_MAX < claim.until
            claim.stored, claim.until = new, until
            return True
        if stored := await self._own_value(claim):
            claim.stored = stored
            raise NotDone("an earlier renewal was applied instead")
        return False

    async def _end_of_lost_claims(self, worker_id: int) -> int:
        """Called after the own claim, so that it includes each recovery before that."""
        if not self._config.waits_for_lost_keys:
            return 0
        slot, (partitions,) = slot_of(self._key(worker_id)), await self._send([PROBE])
        if not (partition := next((it for it in partitions if it[0] <= slot <= it[1]), None)):
            raise NotDone("the partition of the worker id has no leader")
        first_slot, _, generation, *_ = partition
        if generation <= 1:
            return 0
        name = f"recovery:{generation * RECOVERY_SLOTS + first_slot}"
        if stored := (await self._read([name]))[0]:
            return self._decode(stored)[1]
        end = self._config.now() + self._config.first_wait_ms()
        await self._swap([name], None, self._encode(NO_HOLDER, end))
        return end

    async def _own_value(self, claim: Claim) -> bytes | None:
        (stored,) = await self._read([claim.worker_id])
        return stored if stored and self._decode(stored)[0] == claim.holder else None

    async def _read(self, names: Iterable[int | str]) -> list[bytes | None]:
        # The any-key port may answer `GET` from its near cache.
        replies = await self._send([(b"HOARD.GET", self._key(it)) for it in names])
        return [it[1] if it[0] in (b"value", b"stale") else None for it in replies]

    async def _swap(self, names: Iterable[int | str], expected: bytes | None, new: bytes) -> bool:
        condition = (b"NX",) if expected is None else (b"IFEQ", expected)
        return all(await self._send([(b"HOARD.SET", self._key(it), new, *condition) for it in names]))

    async def _send(self, commands: list[Command]) -> list[Reply]:
        replies = await self._channel.exchange(Request(commands), monotonic() + 2 * self._channel.silence_max)
        if error := next((it for it in replies if isinstance(it, Error)), None):
            raise error
        return replies

    def _key(self, name: int | str) -> bytes:
        return f"ids:{self._config.name}:{name}".encode()

    def _encode(self, holder: int, until: int) -> bytes:
        return CLAIM.pack(FORMAT, holder, self._config.epoch_ms + until)

    def _decode(self, stored: bytes) -> tuple[int, int]:
        if len(stored) != CLAIM.size or stored[0] != FORMAT:
            raise Refused(f"a key of the ids {self._config.name!r} has a foreign value; choose another name")
        _, holder, until = CLAIM.unpack(stored)
        return holder, until - self._config.epoch_ms
