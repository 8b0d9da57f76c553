"""Errors of caches and queues. Each states the effect on data. Invalid arguments raise `TypeError` or `ValueError`."""


class Error(Exception):
    """Base of all errors of this package."""


class Unavailable(Error):
    """The cluster did not confirm a request in time."""


class NotDone(Unavailable):
    """No effect, now or later. It is safe to retry."""


class InDoubt(Unavailable):
    """The write may have been executed, or may still be."""


class Refused(Error):
    """No effect: the server rejected the command."""


class PermissionDenied(Refused):
    """No effect: the user may not use the command or the key."""


class Full(Refused):
    """No effect: the bucket of the row is full, until a worker has written it."""


class NotWritten(Error):
    """A wait has timed out. The operations stay in the queue."""


class DeadLetters(Error):
    """The queue is written, except for `count` rows that the database has rejected, at any time."""

    def __init__(self, count: int) -> None:
        super().__init__(count)
        self.count = count

    def __str__(self) -> str:
        return f"{self.count} rows were rejected, and are dead letters: see `hoard queues dead-letters`"


class WrongServer(Error):
    """An address is not the any-key port of a Scatterhoard node, or does not accept the settings of its URL."""


class Overloaded(Error):
    """The loader was not called: the cluster is unavailable, and too many other loaders are running."""
