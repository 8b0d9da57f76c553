"""Errors of a cache. Each states the effect on data. Invalid arguments raise `TypeError` or `ValueError`."""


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


class WrongServer(Error):
    """An address is not the any-key port of a Scatterhoard node, or does not accept the settings of its URL."""


class Overloaded(Error):
    """The loader was not called: the cluster is unavailable, and too many other loaders are running."""
