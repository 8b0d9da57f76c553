"""The metrics and spans of a queue. It imports OpenTelemetry only if an option needs it."""

from collections.abc import Awaitable
from typing import TypeVar

from .._clock import monotonic
from .._resp import Command
from .._settings import _flag
from ..errors import Error, InDoubt

T = TypeVar("T")


class Telemetry:
    def __init__(self, queue: str, *, metrics: bool, spans: bool, span_keys: bool) -> None:
        self._labels = {"queue": queue} if _flag("metrics", metrics) else None
        self._spans = None
        _flag("span_keys", span_keys)
        if _flag("spans", spans) or metrics:
            from .._telemetry import Spans

            self._spans = Spans({"scatterhoard.queue": queue}, has_keys=span_keys) if spans else None

    def request(self, command: bytes, row: Command, work: Awaitable[T]) -> Awaitable[T]:
        return self._spans.request(command, [b":".join(row[:2])] if row else [], work) if self._spans else work

    async def write(self, row: Command, work: Awaitable[None]) -> None:
        # An interrupted operation is in doubt, too.
        outcome, started_at = "in_doubt", monotonic()
        try:
            await self.request(b"HOARD.WRITE", row, work)
            outcome = "accepted"
        except Error as error:
            outcome = "in_doubt" if isinstance(error, InDoubt) else "failed"
            raise
        finally:
            if labels := self._labels:
                from .._telemetry import counter, histogram

                counter("scatterhoard.queue.operations", "Calls of Writes").add(1, labels | {"outcome": outcome})
                durations = histogram("scatterhoard.queue.write_duration_seconds", "Duration of the calls of Writes")
                durations.record(monotonic() - started_at, labels)
