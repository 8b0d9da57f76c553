"""Checks the history of a workload. An operation with an error has an unknown outcome."""

import re
from collections import Counter
from dataclasses import dataclass

LOCK_SECONDS = 3
RATE_LIMIT = 3
# After a failover, a key may expire this much too early (docs/use/guarantees.md, "Expiry and clocks").
EARLY_EXPIRY_SECONDS = 0.25
# Successful operations of each workload, at each node and in each phase.
PROGRESS_COUNT_MIN = 5

# Errors of an election. An overloaded machine has elections without kills. Some libraries hide the cause.
UNAVAILABLE = re.compile(
    "CLUSTERDOWN|ClusterDownError|INDOUBT|TimeoutError|TTL exhausted|SessionUnavailable|Unable to fully release"
)
DISCONNECTED = re.compile(
    "ConnectionError|ECONNREFUSED|ECONNRESET|EPIPE|SocketClosedUnexpectedly|MaxRetriesPerRequest|client is offline"
    "|Redis connection failed|Connection lost|went away|read error on connection|socket error on read"
)


class Failure(Exception):
    """The test has failed."""


@dataclass
class Operation:
    """Times are seconds of CLOCK_MONOTONIC. Without a result and an error, another client was faster."""

    node: int
    workload: str
    kind: str
    start: float
    end: float
    result: object = None
    error: str | None = None


def require(condition, text):
    if not condition:
        raise Failure(text)


def successful(history):
    return [it for it in history if it.result is not None]


def has_progress(history, live):
    done = successful(history)
    if len(done) < PROGRESS_COUNT_MIN:
        return False
    return done[0].kind != "messages" or live <= {sender for it in done for sender, _ in it.result}


def check(history, first_kill):
    for it in history:
        if it.error is not None:
            is_expected = UNAVAILABLE.search(it.error) or it.end >= first_kill and DISCONNECTED.search(it.error)
            require(is_expected, f"unexpected error: {it}")
    KINDS[history[0].kind](history, first_kill)


def check_counter(history, first_kill):
    """Result: the new values of counters that all applications increment together."""
    done = sorted(successful(history), key=lambda it: it.result[0])
    latest = done[0]
    for earlier, it in zip([None, *done], done):
        require(len(set(it.result)) == 1, f"partial transaction: {it}")
        require(not earlier or earlier.result != it.result, f"lost increment: {earlier}, {it}")
        require(it.end >= latest.start, f"the counter went back: {it}, {latest}")
        latest = max(latest, it, key=lambda operation: operation.start)
        # Libraries send a command again after a lost connection, so there is no upper bound after a kill.
        if it.end < first_kill:
            require(it.result[0] <= sum(other.start <= it.end for other in history), f"repeated increment: {it}")


def check_session(history, _first_kill):
    """Result: a number that one application has read, incremented and stored."""
    stored = Counter()
    for it in successful(history):
        require(it.result > stored[it.node], f"lost write of {stored[it.node]}: {it}")
        stored[it.node] = it.result


def check_lock(history, _first_kill):
    """Result: the start and the end of the critical section. It counts only until the lock may have expired."""
    holder, held_until = None, 0
    for it in sorted(successful(history), key=lambda it: it.result):
        entered, left = it.result[0], min(it.result[1], it.start + LOCK_SECONDS - EARLY_EXPIRY_SECONDS)
        if entered < left:
            require(entered >= held_until, f"two holders of a lock: {holder}, {it}")
            holder, held_until = it, left
    require(any(it.result is None and it.error is None for it in history), "not tested: the lock was always free")


def check_limit(history, _first_kill):
    """Result: a user, and true if the request was allowed. The window is longer than the test."""
    results = [it.result for it in successful(history)]
    [(user, count)] = Counter(user for user, is_allowed in results if is_allowed).most_common(1) or [(None, 0)]
    require(count == RATE_LIMIT, f"{count} requests of user {user} were allowed instead of {RATE_LIMIT}")
    require(not all(is_allowed for _, is_allowed in results), "not tested: no request was rejected")


def check_messages(history, first_kill):
    """Result: the received messages, each a node and its sequence number. Kills may lose and repeat messages."""
    received = {}
    for it in successful(history):
        for sender, number in it.result if it.end < first_kill else []:
            previous = received.get((sender, it.node), number - 1)
            require(number == previous + 1, f"message {number} of node {sender} follows {previous}: {it}")
            received[sender, it.node] = number


KINDS = {
    "counter": check_counter,
    "session": check_session,
    "lock": check_lock,
    "limit": check_limit,
    "messages": check_messages,
}
