"""The SDK of OpenTelemetry. A process can set its global providers only once, so all tests share these."""

import prometheus_client
from opentelemetry import metrics, trace
from opentelemetry.exporter.prometheus import PrometheusMetricReader
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

exporter = InMemorySpanExporter()
metrics.set_meter_provider(MeterProvider([PrometheusMetricReader()]))
trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(SimpleSpanProcessor(exporter))
tracer = trace.get_tracer("application")


def series():
    """Returns the values that Prometheus would scrape, by texts such as `name{first="a",second="b"}`."""
    values = {}
    for family in prometheus_client.REGISTRY.collect():
        for sample in family.samples:
            labels = [f'{name}="{it}"' for name, it in sorted(sample.labels.items()) if not name.startswith("otel_")]
            values[f"{sample.name}{{{','.join(labels)}}}"] = sample.value
    return values


def spans(name):
    """Returns those of a cache or queue, in the order of their ends."""
    return [it for it in exporter.get_finished_spans() if name in it.attributes.values()]
