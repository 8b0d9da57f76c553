"""Settings, wrong servers, users and TLS."""

import random
import subprocess

import pytest
from loads import near_hit, never
from servers import PORT, Node, is_listening, until

from scatterhoard import Cache, PermissionDenied, WrongServer
from scatterhoard._address import Address

# The rules of the manual.
RULES = "+select +ping +client|tracking +hoard.probe +hoard.get +hoard.set +hoard.fill +hoard.release +del"


@pytest.mark.parametrize(
    ("urls", "name", "options", "message"),
    [
        ([], "a", {}, "at least one address"),
        (["redis://a/1", "redis://b/2"], "a", {}, "same database"),
        ("http://a", "a", {}, "schemes"),
        ("redis://a?decode_responses=1", "a", {}, "decode_responses"),
        ("redis://a?ssl_ca_certs=x", "a", {}, "rediss"),
        ("redis://a/one", "a", {}, "database"),
        (["memory://", "a"], "a", {}, "only address"),
        ("memory://a/one", "a", {}, "a name and a database"),
        ("rediss://a?ssl_ca_cert=x", "a", {}, "ssl_ca_cert is not"),
        ("a", "a", {"background_reload": "no"}, "True or False"),
        ("a", "a:b", {}, "':'"),
        ("a", "a", {"near_byte": 1}, "unknown option near_byte; there are type, ttl,"),
        ("a", "a", {"near_bytes": -1}, "near_bytes"),
        ("a", "a", {"ttl": 0}, "ttl must be positive"),
        ("a", "a", {"ttl": "10m"}, "ttl must be seconds"),
        ("a", "a", {"lease": 601}, "lease"),
        ("a", "a", {"jitter": 2}, "jitter"),
        ("a", "a", {"codec": "yaml"}, "codec"),
        ("a", "a", {"verify": 5}, "verify must be a number from 0 to 1"),
        ("a", "a", {"verify": "0.1"}, "verify must be a number"),
        ("a", "a", {"refreshes_max": 0}, "refreshes_max"),
        ("a", "a", {"metrics": "no"}, "metrics must be True or False"),
    ],
)
def test_invalid_settings_are_named(urls, name, options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        Cache(urls, name, **options)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda it: it.get(1.5), "not float"),
        (lambda it: it.get_many("ab"), "list of keys"),
        (lambda it: it.set(1, 1, tags="users"), "must be a list"),
        (lambda it: it.get_or_load(1, never, tags=never), "only `cached` takes a function"),
        (lambda it: it.set(1, 1, tags=None), "list, not NoneType"),
        (lambda it: it.cached(60), "need their names"),
        (lambda it: it.get_or_load_refreshed(1, 30, never), "must be a Refresh"),
        (lambda it: it.set(1, 1, tags=[1]), "a tag must"),
        (lambda it: it.set(1, 1, tags=map(str, range(33))), "at most 32"),
        (lambda it: it.get_or_load_many([1], lambda keys: keys), "mapping"),
    ],
)
def test_invalid_arguments_are_named(cache, call, message):
    with pytest.raises((TypeError, ValueError), match=message):
        call(cache)


def test_wrong_ports_and_databases_are_errors_also_with_a_loader(connect, node):
    for url, message in [
        (f"127.0.0.1:{node.cluster_port}", "cluster port"),
        (f"127.0.0.1:{node.cluster_port}/1", "cluster port"),
        (f"127.0.0.1:{node.http_port}", "any-key port"),
        (f"rediss://127.0.0.1:{node.port}", "does not use TLS"),
        (node.url(99), "out of range"),
    ]:
        with pytest.raises(WrongServer, match=message):
            connect(url).get_or_load(1, never)


def test_redis_is_an_error(connect, tmp_path):
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(PORT + 5), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as server:
        try:
            until(lambda: is_listening(PORT + 5))
            with pytest.raises(WrongServer, match="like Redis"):
                connect(f"127.0.0.1:{PORT + 5}").get_or_load(1, never)
        finally:
            server.kill()


def test_a_user_needs_only_the_documented_rules(connect, node, client, name):
    client.execute_command("ACL", "SETUSER", name, "on", ">p@ss", f"~{name}:*", *RULES.split())
    cache = connect(f"redis://{name}:p%40ss@127.0.0.1:{node.port}/1", near_bytes=1 << 20, max_staleness=1)
    cache.set(1, "one")
    assert cache.get_or_load(2, lambda: "two") == "two"

    def denied_reports():
        cache.get_many([1, 2])
        return sum(it["count"] for it in client.acl_log() if (it["username"], it["object"]) == (name, "touch"))

    until(denied_reports)
    cache.set(3, "three")
    assert near_hit(cache, lambda: cache.get(3)) == "three"
    with pytest.raises(PermissionDenied):
        cache.invalidate_tag("t")
    assert (cache.stats().pending_invalidations, cache.delete(1), denied_reports()) == (0, True, 1)
    with pytest.raises(WrongServer, match="password") as error:
        connect(f"redis://{name}:secret@127.0.0.1:{node.port}").get_or_load(1, never)
    assert "secret" not in str(error.value)


def test_a_user_who_may_not_probe_gets_an_error_also_with_a_loader(connect, node, client, name):
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", "~*", "+@all", "-hoard.probe")
    with pytest.raises(WrongServer, match=r"hoard\.probe"):
        connect(f"redis://{name}:pass@127.0.0.1:{node.port}").get_or_load(1, never)


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out crt"
    subprocess.run([*request.split(), "-addext", "subjectAltName=IP:127.0.0.1"], cwd=folder, check=True)
    flags = ["--tls-cert", folder / "crt", "--tls-key", folder / "key", "--unixsocket", folder / "socket"]
    with Node(folder, 4, *flags) as node:
        until(node.is_ready)
        yield node.port, folder


def test_tls_and_unix_sockets_work_and_certificates_are_checked(connect, secure):
    port, folder = secure
    cache = connect(f"rediss://127.0.0.1:{port}?ssl_ca_certs={folder}/crt", near_bytes=1 << 20)
    cache.set(1, "value")
    assert near_hit(cache, lambda: cache.get(1)) == connect(f"unix://{folder}/socket").get(1) == "value"
    large = random.randbytes(8 << 20)
    cache.set(2, large)
    assert connect(f"rediss://localhost:{port}?ssl_cert_reqs=none").get(2) == large
    for url in f"rediss://127.0.0.1:{port}", f"rediss://localhost:{port}?ssl_ca_certs={folder}/crt":
        with pytest.raises(WrongServer, match="certificate"):
            connect(url).get_or_load(1, never)
    with pytest.raises(WrongServer, match="TLS"):
        connect(f"redis://127.0.0.1:{port}").get_or_load(1, never)


def test_given_authorities_replace_those_of_the_system(connect, secure, tmp_path, monkeypatch):
    port, folder = secure
    monkeypatch.setenv("SSL_CERT_FILE", str(folder / "crt"))
    assert connect(f"rediss://127.0.0.1:{port}").get("missing") is None
    with pytest.raises(WrongServer, match="certificate"):
        connect(f"rediss://127.0.0.1:{port}?ssl_ca_path={tmp_path}").get_or_load(1, never)


def test_a_client_certificate_and_the_password_of_the_default_user_are_sent(connect, secure, tmp_path):
    own, authority = tmp_path, secure[1]
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=app -keyout key -out crt"
    signed = ["-CA", authority / "crt", "-CAkey", authority / "key", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*request.split(), *signed], cwd=own, check=True)
    flags = ["--tls-cert", authority / "crt", "--tls-key", authority / "key", "--tls-client-ca", authority / "crt"]
    with Node(own, 7, *flags, "--requirepass", "secret") as node:
        until(node.is_ready)
        url = f"127.0.0.1:{node.port}?ssl_ca_certs={authority}/crt&ssl_certfile={own}/crt&ssl_keyfile={own}/key"
        assert connect(f"rediss://:secret@{url}").get(1) is None
        with pytest.raises(WrongServer, match="password"):
            connect(f"rediss://{url}").get(1)


@pytest.mark.parametrize("scheme", ["redis://", "rediss://", "unix://", ""])
@pytest.mark.parametrize("password", ["sec#r", "sec/r", "sec?r", "17#sec", "17/sec", "17?sec=r", "a@sec/r", "[sec"])
def test_the_error_for_an_unescaped_password_quotes_none_of_it(scheme, password):
    with pytest.raises(ValueError, match="percent-encode") as error:
        Address.parse(f"{scheme}app:{password}@localhost/1")
    assert "sec" not in str(error.value) and error.value.__context__ is None


@pytest.mark.parametrize(
    "url",
    [
        "localhost,password=hunter2",
        "localhost:6379,password=hunter2",
        "password=hunter2",
        "redis://app:hunter2",
        "redis://localhost?password=a&hunter2=b",
    ],
)
def test_the_error_for_an_address_of_another_form_quotes_no_password(url):
    with pytest.raises(ValueError, match="URL") as error:
        Address.parse(url)
    assert "hunter2" not in str(error.value) and error.value.__context__ is None


def test_a_path_and_an_option_may_have_an_at_sign():
    assert Address.parse("unix:///run/user@1/socket").label == "/run/user@1/socket"
    assert Address.parse("redis://localhost?client_name=a@b").options["client_name"] == "a@b"
