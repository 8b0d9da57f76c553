"""Opens a connection: the login, the database, tracking, and the check that the server can serve a cache."""

from collections.abc import Sequence

from .._address import Address
from .._resp import Command, Malformed, NotLoggedIn, Push, Reply
from .._runtime import Connection
from ..errors import Error, NotDone, Unavailable, WrongServer

PROBE = (b"HOARD.PROBE",)

# A user may lack the permission for the first command. With the second, the requests that share a connection do not
# wait for each other: only those for one key need their order. The third keeps the reads of locks at the leader, also
# in a database with `--replica-reads`.
_OPTIONAL: tuple[Command, ...] = (
    (b"CLIENT", b"SETINFO", b"LIB-NAME", b"scatterhoard-python"),
    (b"CLIENT", b"INDEPENDENT", b"ON"),
    (b"CLIENT", b"NEAR", b"OFF"),
)


async def log_in(connection: Connection, address: Address, timeout: float) -> None:
    command: Command = (b"HELLO", b"3")
    option = address.options.get
    if option("username") or option("password"):
        command += b"AUTH", option("username", "default").encode(), option("password", "").encode()
    if name := option("client_name"):
        command += b"SETNAME", name.encode()
    try:
        (hello,) = await _ask(connection, address, [command], timeout)
    except Malformed:
        raise WrongServer(
            f"{address.label} does not speak the Redis protocol; use the any-key port of a node"
        ) from None
    if isinstance(hello, NotLoggedIn):
        raise WrongServer(f"{address.label} does not accept the user and password of the URL: {hello}")
    if isinstance(hello, Unavailable):
        raise hello
    if not isinstance(hello, dict):
        raise WrongServer(f"{address.label} rejects the connection: {hello}")
    if hello.get(b"mode") == b"cluster":
        raise WrongServer(
            f"{address.label} is the cluster port of a node; use its any-key port, which is 1000 higher by default, "
            "or 1000 lower with --standalone"
        )


async def prepare(connection: Connection, address: Address, timeout: float, *, is_tracked: bool) -> Reply:
    """Returns the reply to the first probe."""
    commands: list[Command] = []
    if address.database:
        commands.append((b"SELECT", b"%d" % address.database))
    if is_tracked:
        commands.append((b"CLIENT", b"TRACKING", b"ON"))
    replies = await _ask(connection, address, [*_OPTIONAL, *commands, PROBE], timeout)
    *others, probe = replies[len(_OPTIONAL) :]
    if isinstance(probe, Error) and "unknown command" in str(probe):
        raise WrongServer(
            f"{address.label} is not the any-key port of a Scatterhoard node: it lacks HOARD.PROBE, like Redis, "
            "Valkey and ports for Sentinel"
        )
    for reply in *others, probe:
        if isinstance(reply, Unavailable):
            raise reply
        if isinstance(reply, Error):
            raise WrongServer(f"{address.label} cannot serve this cache: {reply}")
    return probe


async def _ask(connection: Connection, address: Address, commands: Sequence[Command], timeout: float) -> list[Reply]:
    connection.send(commands)
    replies: list[Reply] = []
    while len(replies) < len(commands):
        if not await connection.wait(timeout):
            raise NotDone(f"{address.label} does not respond")
        replies += [it for it in connection.receive() if not isinstance(it, Push)]
    return replies[: len(commands)]
