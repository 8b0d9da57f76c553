"""The option `compression`."""

import asyncio
import http
import pickle
import random

import pytest
from conftest import PATIENT
from django.core.exceptions import ImproperlyConfigured
from loads import never

from scatterhoard import AsyncCache, Cache
from scatterhoard._codec import Codec
from scatterhoard._values.format import has_stamp, stamped, unwrap, wrap
from scatterhoard.django import ScatterhoardCache

LONG = "la " * 2000
BLOCK = 128 << 10


def stored_of(client, name):
    return [client.get(key) for key in client.scan_iter(f"{name}:*")]


@pytest.mark.parametrize("soft_ttl", [None, 500], ids=["plain", "stamped"])
@pytest.mark.parametrize("value", [LONG, [LONG, http.HTTPMethod.GET]], ids=["text", "patched"])
@pytest.mark.parametrize(("options", "others"), [({}, "none"), ({"compression": "none"}, "zstd")])
def test_the_option_decides_how_values_are_written_and_any_cache_reads_them(
    connect, client, name, options, others, value, soft_ttl
):
    writer, reader = connect(soft_ttl=soft_ttl, **options), connect(compression=others)
    writer.set(1, value)
    writer.set_many({2: value})
    writer.get_or_load(3, lambda: value)
    writer.get_or_load_many([4], lambda _: {4: value})
    assert [LONG.encode() in it for it in stored_of(client, name)] == [bool(options)] * 4
    assert [repr(reader.get_or_load(key, never)) for key in range(1, 5)] == [repr(value)] * 4


@pytest.mark.parametrize("codec", [None, "json", "pickle"])
def test_functions_and_copies_have_the_compression_of_their_cache(node, client, name, codec):
    def text() -> str:
        return LONG

    async def async_text() -> str:
        return LONG

    async def main():
        async with AsyncCache(node.url(), name, compression="none", **PATIENT) as cache:
            await cache.cached(codec=codec)(async_text)()

    asyncio.run(main())
    with pickle.loads(pickle.dumps(Cache(node.url(), name, compression="none", **PATIENT))) as cache:
        cache.cached(codec=codec)(text)()
        cache.set(1, LONG)
    assert [LONG.encode() in it for it in stored_of(client, name)] == [True] * 3


def test_django_has_the_option(node, client, name):
    def backend(**options):
        return ScatterhoardCache(node.url(), {"OPTIONS": {"name": name, **PATIENT, **options}})

    plain, default = backend(compression="none"), backend()
    plain.set("set", LONG)
    plain.add("add", LONG)
    plain.get_or_set("load", lambda: LONG)
    default.set("default", LONG)
    assert sorted(LONG.encode() in it for it in stored_of(client, name)) == [False, True, True, True]
    assert (plain.get("default"), default.get("set")) == (LONG, LONG)
    with pytest.raises(ImproperlyConfigured, match="compression must be 'zstd' or 'none', not False"):
        backend(compression=False)


@pytest.mark.parametrize("kind", [Cache, AsyncCache])
@pytest.mark.parametrize("choice", [None, False, "no", "lz4", ["none"]])
def test_an_unknown_compression_is_rejected(kind, choice):
    with pytest.raises(ValueError, match="compression must be 'zstd' or 'none', not "):
        kind("memory://", "a", compression=choice)


@pytest.mark.parametrize("length", [2047, 2048, BLOCK - 1, BLOCK, BLOCK + 1, 2 * BLOCK, 3 << 20])
def test_uncompressed_frames_of_any_length_are_read(length):
    body = bytes(random.Random(length).choices(b"ab", k=length))
    for patch in b"", b"patch":
        stored = stamped(wrap(0x80, body, patch, "none"), [b"tag"])
        assert len(stored) > length
        assert has_stamp(stored, [b"tag"])
        assert unwrap(0x80, stored) == (body, patch)


def test_a_value_without_compression_has_the_plain_header():
    assert Codec("json", compression="none").encode(LONG) == b'\x81"%b"' % LONG.encode()
