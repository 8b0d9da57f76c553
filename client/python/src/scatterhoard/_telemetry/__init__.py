"""Instruments and spans, from the global providers of OpenTelemetry. Its API passes them on to providers that are set
later. The API is optional, so import this module only for the options `metrics` and `spans`.

Spans have no values and no messages of errors, which often quote data.
"""

import contextlib
import functools
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from ..errors import Error

try:
    from opentelemetry import context, trace
    from opentelemetry.metrics import Counter, Histogram, get_meter
except ImportError as error:
    raise ImportError("the options `metrics` and `spans` need the package opentelemetry-api; install it") from error

T = TypeVar("T")

# The default buckets are for milliseconds.
BUCKETS_SECONDS = 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60
# A key may have hundreds of kilobytes.
KEY_BYTES_MAX = 256

meter = get_meter("scatterhoard")
_tracer = trace.get_tracer("scatterhoard")


@functools.cache
def counter(name: str, description: str) -> Counter:
    """For Prometheus, exporters replace the dots of the name, and append `_total`."""
    return meter.create_counter(name, description=description)


@functools.cache
def histogram(name: str, description: str) -> Histogram:
    """For durations. The name ends with `_seconds`."""
    return meter.create_histogram(name, "s", description, explicit_bucket_boundaries_advisory=BUCKETS_SECONDS)


class Spans:
    """Those of one cache or queue. With `has_keys`, each has the first of its keys."""

    def __init__(self, attributes: Mapping[str, str], *, has_keys: bool = False) -> None:
        self._attributes = attributes
        self._has_keys = has_keys

    async def request(self, operation: bytes, names: Sequence[bytes], work: Awaitable[T]) -> T:
        """It has also failed if it returns an `Error`, or a list with one."""
        database = {"db.system.name": "redis", "db.operation.name": operation.decode()}
        with self._span("scatterhoard.request", trace.SpanKind.CLIENT, names, database) as span:
            result = await work
            replies: list[Any] = result if isinstance(result, list) else [result]
            if error := next((it for it in replies if isinstance(it, Error)), None):
                _fail(span, error)
            elif operation == b"HOARD.GET":
                span.set_attribute("cache.hit", all(it[0] in (b"value", b"stale", b"negative") for it in replies))
            return result

    def load(self, names: Sequence[bytes], work: Awaitable[T]) -> Awaitable[T]:
        return self._parent("scatterhoard.load", names, work)

    def refresh(self, names: Sequence[bytes], work: Awaitable[T]) -> Awaitable[T]:
        """Joins the load and the fill of a refresh in one trace."""
        return self._parent("scatterhoard.refresh", names, work)

    async def _parent(self, name: str, names: Sequence[bytes], work: Awaitable[T]) -> T:
        with self._span(name, trace.SpanKind.INTERNAL, names, {}) as span:
            token = context.attach(trace.set_span_in_context(span))
            try:
                return await work
            finally:
                # The garbage collector closes the coroutine of a stopped loop in another context.
                if trace.get_current_span() is span:
                    context.detach(token)

    @contextlib.contextmanager
    def _span(
        self, name: str, kind: trace.SpanKind, names: Sequence[bytes], more: Mapping[str, str]
    ) -> Iterator[trace.Span]:
        attributes: dict[str, str | int] = {**self._attributes, **more, "scatterhoard.keys_count": len(names)}
        if self._has_keys and names:
            attributes["scatterhoard.key"] = names[0][:KEY_BYTES_MAX].decode(errors="replace")
        span = _tracer.start_span(name, kind=kind, attributes=attributes)
        try:
            yield span
        except BaseException as error:
            _fail(span, error)
            raise
        finally:
            span.end()


def _fail(span: trace.Span, error: BaseException) -> None:
    # The private errors of this package are named by their public base.
    kind = next(it for it in type(error).__mro__ if not it.__module__.startswith("scatterhoard._"))
    span.set_attribute("error.type", kind.__qualname__)
    span.set_status(trace.StatusCode.ERROR)
