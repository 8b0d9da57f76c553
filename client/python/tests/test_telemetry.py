"""Metrics and spans, as the SDK of OpenTelemetry receives them."""

import asyncio
import gc
import os
import pickle
import re
import subprocess
import sys

import blog_models  # noqa: F401 (configures Django)
import pytest
from conftest import PATIENT
from django.core.cache import cache as site_cache
from django.core.cache import caches
from django.http import HttpResponse
from django.test import AsyncClient, Client, override_settings
from django.urls import path
from loads import HeldLoad, in_thread, near_hit, never
from opentelemetry import baggage, context
from opentelemetry.trace import SpanKind, StatusCode
from servers import PATIENCE, ROOT, until
from telemetry import exporter, series, spans, tracer

from scatterhoard import Cache, NotDone, Refresh


def counts(name):
    """By names such as `hits_total near`."""
    pattern = rf'scatterhoard_cache_(\w+){{cache="{name}"(?:,\w+="(.*)")?}}'
    return {" ".join(filter(None, it.groups())): n for text, n in series().items() if (it := re.match(pattern, text))}


def operations(name):
    return [it.attributes.get("db.operation.name", it.name) for it in spans(name)]


def query():
    with tracer.start_as_current_span("query"):
        return "secret value"


async def async_page(_):
    return HttpResponse(await site_cache.aget_or_set("secret-key", query))


urlpatterns = [path("", lambda _: HttpResponse(site_cache.get_or_set("secret-key", query))), path("async", async_page)]


@pytest.fixture
def site(node, name):
    options = {"name": name, "near_bytes": 1 << 20, "max_staleness": PATIENCE, "metrics": True, "spans": True}
    backend = {"BACKEND": "scatterhoard.django.ScatterhoardCache", "LOCATION": node.url(), "OPTIONS": options | PATIENT}
    with override_settings(CACHES={"default": backend}, ROOT_URLCONF=__name__):
        yield


@pytest.mark.parametrize(
    "visit", [lambda: Client().get("/"), lambda: asyncio.run(AsyncClient().get("/async"))], ids=["wsgi", "asgi"]
)
def test_a_django_site_has_spans_and_the_metrics_of_rust(site, name, visit):
    exporter.clear()
    with tracer.start_as_current_span("page") as page:
        assert [visit().content for _ in range(5)] == [b"secret value"] * 5
    assert operations(name) == ["HOARD.GET", "scatterhoard.load", "HOARD.FILL", "HOARD.GET"]
    lookup, inner, load, *_ = exporter.get_finished_spans()
    assert (inner.parent, lookup.name, lookup.kind) == (load.context, "scatterhoard.request", SpanKind.CLIENT)
    assert load.attributes == {"scatterhoard.cache": name, "scatterhoard.keys_count": 1}
    database = {"db.system.name": "redis", "db.operation.name": "HOARD.GET"}
    assert lookup.attributes == {**load.attributes, **database, "cache.hit": False}
    assert spans(name)[-1].attributes["cache.hit"] is True
    assert all(it.parent == page.context and "secret" not in it.to_json() for it in spans(name))

    seen, levels = counts(name), ("total", "near", "cluster")
    assert [[seen[f"{kind}_total {it}"] for it in levels] for kind in ("hits", "misses")] == [[4, 3, 1], [1, 2, 1]]
    assert seen["loads_total"] == seen["near_count"] == seen["load_duration_seconds_count"] == 1
    assert seen["near_bytes"] == site_cache.stats().near_bytes and "load_duration_seconds_bucket 0.005" in seen
    of_rust = set(re.findall(r'"scatterhoard_cache_(\w+)"', (ROOT / "client/src/stats/metrics.rs").read_text()))
    own = {re.sub(r"(?<=seconds)_.*| .*", "", it) for it in seen}
    assert of_rust - own == {"write_duration_seconds"}


def test_each_request_of_the_django_backend_has_a_span(site, name):
    site_cache.set_many({"a": 1, "b": 2})
    assert (site_cache.incr("a"), site_cache.delete("b"), site_cache.keys("*")) == (2, True, ["a"])
    site_cache.clear()
    assert list(dict.fromkeys(operations(name))) == ["HOARD.SET", "EVAL", "DEL", "SCAN", "GETRANGE", "HOARD.INVALIDATE"]
    assert spans(name)[0].attributes["scatterhoard.keys_count"] == 2


def test_failures_have_their_type_but_not_their_message(connect, relay, name):
    cache = connect(relay.url, spans=True, span_keys=True, metrics=True, timeout=0.01)
    relay.close()
    with pytest.raises(KeyError):
        cache.get_or_load(b"\xff", lambda: {}["secret"])
    with pytest.raises(NotDone):
        cache.set(b"\xff", 1)
    assert [it.attributes["error.type"] for it in spans(name)] == ["NotDone", "KeyError", "NotDone"]
    for span in spans(name):
        assert (span.status.status_code, span.attributes["scatterhoard.key"]) == (StatusCode.ERROR, f"{name}:\ufffd")
        assert "secret" not in span.to_json()
    assert counts(name)["load_failures_total"] == counts(name)["degraded_loads_total"] == 1


def test_the_span_of_an_unanswered_read_has_the_error_of_its_call(connect, relay, name):
    cache, relay.hold_after = connect(relay.url, spans=True, timeout=0.1), b"HOARD.GET"
    with pytest.raises(NotDone):
        cache.get(1)
    assert [it.attributes["error.type"] for it in spans(name)] == ["NotDone"]


def test_polls_and_near_hits_of_batches_have_no_spans(connect, relay, name):
    held = HeldLoad(connect(), 1, "value")
    cache = connect(relay.url, spans=True, near_bytes=1 << 20, max_staleness=PATIENCE)
    waiting = in_thread(cache.get_or_load, 1, never)
    until(lambda: relay.requests.count(b"HOARD.GET") > 2)
    assert held.finish() == waiting.result(PATIENCE) == cache.get_many([1])[1]
    assert (operations(name), counts(name)) == (["HOARD.GET"], {})


@pytest.mark.parametrize("has_spans", [False, True])
def test_each_refresh_is_one_new_trace_with_the_baggage_of_the_first_caller(name, has_spans):
    def select():
        with tracer.start_as_current_span("query") as span:
            return queries.append((span.context.trace_id, baggage.get_baggage("tenant"))) or 1

    queries, token = [], context.attach(baggage.set_baggage("tenant", "acme"))
    with Cache("memory://", name, spans=has_spans) as cache, tracer.start_as_current_span("page") as page:
        cache.cached(refresh=Refresh(0.01, PATIENCE))(select)()
        until(lambda: len(queries) > 3)
    context.detach(token)
    (first, second, third), tenants = zip(*queries[:3], strict=True)
    assert first == page.context.trace_id and len({first, second, third}) == 3 and set(tenants) == {"acme"}
    own = [it.attributes.get("db.operation.name", it.name) for it in spans(name) if it.context.trace_id == second]
    assert own == ["scatterhoard.load", "HOARD.FILL", "scatterhoard.refresh"] * has_spans


def test_the_aliases_of_django_have_their_own_labels(name):
    backend = {"BACKEND": "scatterhoard.django.ScatterhoardCache", "OPTIONS": {"metrics": True, "spans": True}}
    aliases = {it: {**backend, "LOCATION": f"memory://{name}", "KEY_PREFIX": it} for it in ("default", name)}
    with override_settings(CACHES=aliases):
        caches[name].set("key", 1)
        assert (caches["default"].get("key"), caches[name].get("key")) == (None, 1)
    assert counts("django")["misses_total total"] == counts(f"django:{name}")["hits_total total"] == 1
    assert operations(f"django:{name}") == ["HOARD.SET", "HOARD.GET"]
    assert Cache(f"memory://{name}", "django", codec="pickle").delete(f"{name}:1:key")


def test_caches_with_one_name_add_up_also_after_their_end(name):
    def use():
        cache = Cache("memory://", name, metrics=True, spans=True, near_bytes=1 << 20, **PATIENT)
        copy = pickle.loads(pickle.dumps(cache))
        return near_hit(cache, lambda: copy.get_or_load(1, lambda: 1)) and cache

    caches = [use(), use()]
    assert counts(name)["hits_total near"] == counts(name)["near_count"] == 2
    caches.pop().close()
    caches.clear()
    until(lambda: gc.collect() >= 0 and counts(name)["near_count"] == 0)
    use()
    assert counts(name)["hits_total near"] == 3


LATE_PROVIDERS = """
import os, sys, scatterhoard

sys.modules["opentelemetry"] = None
scatterhoard.Cache("memory://", "c").get(1)
try:
    scatterhoard.AsyncCache("memory://", "c", metrics=True)
except ImportError as error:
    print(error, flush=True)
del sys.modules["opentelemetry"]

cache = scatterhoard.Cache("memory://", "c", metrics=True, spans=True)
cache.get_many([1, 2])
import telemetry
if os.fork():
    os.wait()
cache.get(1)
print(telemetry.series()['scatterhoard_cache_misses_total{cache="c",level="total"}'], len(telemetry.spans("c")))
"""


def test_the_api_is_optional_and_providers_may_be_late_and_a_child_counts_from_zero():
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    output = subprocess.check_output([sys.executable, "-c", LATE_PROVIDERS], env=environment, text=True)
    error, *processes = output.splitlines()
    assert "opentelemetry-api" in error and processes == ["1 1", "3 1"]
