"""Random keys and values for one episode: a series of commands that needs no reply, and no earlier episode."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from random import Random

from connection import Command

SHARED_KEYS_COUNT = 60_000
CORPUS_BYTES = 2 << 20


@cache
def corpus() -> str:
    """Compressible text without spaces."""
    random = Random(0)
    words = ["".join(random.choices("etaoinshrdlucmfw", k=random.randint(3, 9))) for _ in range(300)]
    records = (
        f'{{"id":{random.randrange(10**6)},"title":"{"-".join(random.choices(words, k=3))}","visible":true}},'
        for _ in range(3000)
    )
    text = "".join(records)
    return text * (CORPUS_BYTES // len(text) + 1)


@dataclass
class Scope:
    random: Random
    # The hash tag of the episode's own keys. No concurrent episode has it.
    tag: str
    # The number of elements of a collection, at least 4.
    size: int
    # True on the cluster port, where all keys of a command must be in one slot.
    needs_one_slot: bool
    # True if the episode's own keys are in different slots, which needs an unsharded database.
    spans_slots: bool = False

    @property
    def size_bytes(self) -> int:
        """The length of a string or bitmap: from a few bytes to several hundred kilobytes."""
        return int(self.size**1.5)

    def below(self, limit: int) -> int:
        return int(self.random.random() * limit)

    def pick(self, *options: str) -> str:
        return options[self.below(len(options))]

    def keys(self, kind: str, count: int) -> list[str]:
        tag = self.tag if self.spans_slots else f"{{{self.tag}}}"
        return [f"{kind}:{tag}:{number}" for number in range(count)]

    def shared_key(self, kind: str) -> str:
        """A key that other clients use, too. Few of these get most requests."""
        number = int(SHARED_KEYS_COUNT * self.random.random() ** 3)
        return f"{kind}:{{{self.tag}}}:{number % 100}" if self.needs_one_slot else f"{kind}:{number}"

    def text(self, length: int) -> str:
        start = self.below(CORPUS_BYTES - length)
        return corpus()[start : start + length]

    def value(self) -> str:
        """A typical value of a cache: most have less than 200 bytes, and a few several kilobytes."""
        return self.text(1 + int(min(self.random.lognormvariate(4.3, 1.3), 50_000)))

    def elements(self) -> list[str]:
        """Distinct elements of one style, because integers, short and long strings have different encodings."""
        numbers = self.random.sample(range(4 * self.size), self.size)
        suffix = self.text(self.below(1000 if self.size < 200 else 100))
        prefix, suffix = self.random.choice([("", ""), ("item:", ""), ("user:", ":seen"), ("job:", suffix)])
        return [f"{prefix}{number}{suffix}" for number in numbers]

    def repetitions(self) -> range:
        """For the commands on single elements. Without them, those on whole collections would have all the counts."""
        return range(2 + self.size // 200)


Commands = Iterator[Command]
Episode = Callable[[Scope], Commands]


def batches(command: str, arguments: list[str]) -> Commands:
    """Adds the arguments to a collection: the first singly, the others in growing batches."""
    start = 0
    while start < len(arguments):
        end = start + 1 + min(2 * start, 500)
        yield f"{command} {' '.join(arguments[start:end])}"
        start = end
