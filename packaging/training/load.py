"""Sends episodes and conversations to a cluster. Amounts are counts, so the weights do not depend on the machine."""

import binascii
import math
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, islice
from random import Random
from typing import TypeVar

import application_episodes
import collection_episodes
import string_episodes
from clusters import Cluster
from connection import Connection, Endpoint, TransientError
from conversations import CONVERSATIONS
from scope import Commands, Episode, Scope

T = TypeVar("T")

SLOTS_COUNT = 16384
TAGS = [f"t{number}" for number in range(3000)]
# More interruptions of one series than this are no accident of a busy machine.
ATTEMPTS_MAX = 5
# For an election, or for eviction to catch up.
PAUSE_SECONDS = 1

SMALL, MEDIUM, LARGE = range(4, 40), range(100, 600), range(2000, 6000)


@dataclass(frozen=True)
class Shape:
    clients: int
    # Commands that a client sends before it reads their replies.
    depth: int
    # True if only one client at a time has a request, as at a server far below saturation.
    takes_turns: bool = False


SINGLE, CONCURRENT, PIPELINED, BULK = Shape(1, 1), Shape(24, 1), Shape(6, 12), Shape(1, 120)
LONE = Shape(12, 1, takes_turns=True)


@dataclass(frozen=True)
class Target:
    endpoint: Endpoint
    # On the cluster port: episodes use only the slots that the node leads.
    is_routed: bool = False
    # Then most episodes have no hash tags, like programs for a single Redis.
    is_unsharded: bool = False


def with_resp3(endpoint: Endpoint) -> Endpoint:
    return replace(endpoint, greeting=(*endpoint.greeting, "HELLO 3"))


def own_tags(endpoint: Endpoint) -> list[str]:
    """Returns the hash tags whose slots the node at this cluster port leads."""
    with Connection(endpoint) as client:
        rows = client.call("CLUSTER SLOTS")
    slots = {slot for row in rows if int(row[2][1]) == endpoint.port for slot in range(int(row[0]), int(row[1]) + 1)}
    return [tag for tag in TAGS if binascii.crc_hqx(tag.encode(), 0) % SLOTS_COUNT in slots]


class Load:
    def __init__(self, cluster: Cluster, random: Random, scale: float, attempts_max: int = ATTEMPTS_MAX) -> None:
        self.cluster = cluster
        self.random = random
        self.scale = scale
        self.attempts_max = attempts_max

    def scaled(self, count: float) -> int:
        return math.ceil(count * self.scale)

    def applications(self, target: Target, amount: float) -> None:
        """Sends the frequent commands in every shape: about 100,000 for the amount 1."""
        for shape, count in ((SINGLE, 1200), (CONCURRENT, 1400), (PIPELINED, 2400), (BULK, 1400)):
            episodes = self.random.choices(application_episodes.EPISODES, k=self.scaled(count * amount))
            self.run(target, shape, episodes, SMALL)

    def lone_requests(self, target: Target, amount: float) -> None:
        """Sends the requests of a cache far below saturation, each with its own round: 40,000 for the amount 1."""
        self.run(target, LONE, [application_episodes.objects] * self.scaled(2000 * amount), SMALL)

    def families(self, target: Target, amount: float) -> None:
        """Sends every command on data. Large values are rare, because their loops would have most of the counts."""
        episodes = string_episodes.EPISODES + collection_episodes.EPISODES
        for shape, sizes, count in (
            (SINGLE, SMALL, 10),
            (CONCURRENT, SMALL, 15),
            (PIPELINED, SMALL, 60),
            (BULK, SMALL, 25),
            (CONCURRENT, MEDIUM, 2),
            (PIPELINED, MEDIUM, 10),
            (SINGLE, LARGE, 0.5),
            (PIPELINED, LARGE, 1.5),
        ):
            chosen = episodes * math.ceil(self.scale * amount * count)
            self.random.shuffle(chosen)
            self.run(target, shape, chosen[: self.scaled(amount * count * len(episodes))], sizes)

    def conversations(self, here: Endpoint, there: Endpoint, amount: float) -> None:
        for number in range(self.scaled(60 * amount)):
            ends = (with_resp3(here), with_resp3(there)) if number % 2 else (here, there)
            for conversation in CONVERSATIONS:
                size = self.random.choice(MEDIUM if number % 5 == 4 else SMALL)
                scope = Scope(self.random, self.random.choice(TAGS[:200]), size, needs_one_slot=False)
                self.retry(partial(conversation, scope, *ends))

    def run(self, target: Target, shape: Shape, episodes: Iterable[Episode], sizes: range) -> None:
        # After an interruption, the episodes that were in progress are skipped.
        self.retry(partial(self.send, target, shape, iter(episodes), sizes))

    def retry(self, action: Callable[[], T]) -> T:
        for _ in range(self.attempts_max - 1):
            try:
                return action()
            except TransientError as error:
                print(f"continuing after {error}", file=sys.stderr)
                time.sleep(PAUSE_SECONDS)
                self.cluster.wait_until_ready()
        return action()

    def send(self, target: Target, shape: Shape, episodes: Iterator[Episode], sizes: range) -> None:
        tags = own_tags(target.endpoint) if target.is_routed else TAGS
        # Large values replace each other, which limits the memory.
        tags = tags[: len(tags) if sizes == SMALL else 2 * shape.clients]

        def commands(own: Sequence[str]) -> Iterator[Commands]:
            for episode in episodes:
                tag, size = self.random.choice(own), self.random.choice(sizes)
                spans_slots = target.is_unsharded and self.random.random() < 0.7
                yield episode(Scope(self.random, tag, size, target.is_routed, spans_slots))

        with ExitStack() as stack:
            clients = {}
            for number in range(min(shape.clients, len(tags))):
                endpoint = with_resp3(target.endpoint) if self.random.random() < 0.3 else target.endpoint
                connection = stack.enter_context(Connection(endpoint))
                clients[connection] = chain.from_iterable(commands(tags[number :: shape.clients]))
            while clients:
                for group in [[it] for it in clients] if shape.takes_turns else [list(clients)]:
                    for connection in group:
                        connection.send(islice(clients[connection], shape.depth))
                    for connection in group:
                        connection.receive()
                clients = {connection: stream for connection, stream in clients.items() if connection.pending}
