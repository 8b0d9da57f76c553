"""The examples, with the package installed outside the checkout."""

import contextlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import urllib.error
import urllib.request

import pytest
from databases import Sqlite
from servers import PATIENCE, PORT, ROOT, is_listening, until

PACKAGE = ROOT / "client/python"
# The dependencies and the build backend are those of this environment.
OFFLINE = ["--quiet", "--no-deps", "--no-index", "--no-build-isolation", "--disable-pip-version-check"]


def install(source, folder):
    """Returns the environment for programs that use it."""
    subprocess.run([sys.executable, "-m", "pip", "install", *OFFLINE, "--target", folder, source], check=True)
    assert (folder / "scatterhoard/py.typed").exists()
    return os.environ | {"PYTHONPATH": str(folder)}


@pytest.fixture(scope="module")
def from_wheel(tmp_path_factory):
    folder = tmp_path_factory.mktemp("wheel")
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=PACKAGE, check=True)
    return install(next(folder.glob("*-py3-none-any.whl")), folder / "packages")


@pytest.fixture
def from_git(tmp_path):
    """A repository of its own has the files as they are now, and not as they were committed."""
    shutil.copytree(PACKAGE, tmp_path / "git/client/python", ignore=shutil.ignore_patterns(".*", "__pycache__"))
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
    for words in "init -q", "add .", "commit -qm test":
        subprocess.run([*git, *words.split()], cwd=tmp_path / "git", check=True)
    return install(f"git+file://{tmp_path}/git#subdirectory=client/python", tmp_path / "packages")


def test_the_first_example_of_the_manual_runs(from_wheel, node):
    example = (ROOT / "docs/library/python.md").read_text().split("```python")[1].split("```")[0]
    program = example.replace("redis://127.0.0.1:8001/0", node.url(0)).replace("ttl=", f"timeout={PATIENCE}, ttl=")
    assert node.url(0) in program
    check = "assert user(17) == user(17) == 'Ada' and users.stats().loads == 2"
    subprocess.run([sys.executable, "-c", program + check], env=from_wheel, check=True)


@pytest.mark.parametrize("source", ["from_wheel", "from_git"])
def test_the_example_runs(request, source, node, tmp_path):
    environment = request.getfixturevalue(source)
    shutil.copy(PACKAGE / "examples/users.py", tmp_path)
    loading, user = "loading user 17", "User(id=17, name='Ada')"

    def run():
        command = [sys.executable, "users.py", node.url(1)]
        result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        # On a busy machine it may miss its default timeouts, and say so.
        if "the cluster is unavailable" not in result.stderr:
            return result.stdout.splitlines(), result.stderr
        with node.client(1) as client:
            client.flushdb()

    assert until(run) == ([loading, user, user, loading, user], "")


def request(method="GET"):
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    page = urllib.request.Request(f"http://127.0.0.1:{PORT + 6}/", method=method)
    with without_proxy.open(page, timeout=PATIENCE) as response:
        return response.read() or True


def cached_page():
    """Waits until the workers agree. Each of these requests must succeed."""
    return until(lambda: len(pages := {request() for _ in range(20)}) == 1 and pages.pop())


def delete_page():
    with contextlib.suppress(urllib.error.HTTPError):
        return request("DELETE")


def test_a_site_under_gunicorn_survives_the_kill_of_its_node(cluster, from_wheel, tmp_path):
    leader = cluster.leader("any", 1)
    shutil.copy(PACKAGE / "examples/website.py", tmp_path)
    command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2", "--threads=2", "--no-control-socket"]
    command += [f"--bind=127.0.0.1:{PORT + 6}", "website"]
    environment = from_wheel | {"CACHE_URLS": ",".join(cluster.urls(leader, 1))}
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as server:
        try:
            until(lambda: is_listening(PORT + 6))
            first = cached_page()
            with cluster.killed(leader):
                assert cached_page() == first
                until(delete_page)
                until(lambda: cached_page() != first)
        finally:
            server.terminate()


def test_the_django_example_shows_likes_and_changes_by_sql(from_wheel):
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())

    def page(path="", form=None):
        with browser.open(f"http://127.0.0.1:{PORT + 6}/{path}", form, PATIENCE) as response:
            return response.read().decode()

    command = [ROOT / "examples/django/run", "--port", str(PORT + 5)]
    with subprocess.Popen(command, env=from_wheel | {"PYTHON": sys.executable}, stdout=subprocess.PIPE) as run:
        try:
            *_, file, update = shlex.split(next(it for it in run.stdout if b"sqlite3" in it).decode())
            until(lambda: len({re.search(r"run (\d+) queries", page())[1] for _ in range(2)}) == 1)
            token = re.search(r'value="(\w+)"', page())[1]
            assert "1 like " in page("posts/1/like", f"csrfmiddlewaretoken={token}".encode())
            until(lambda: "1 like " in page())
            for title in ("Milk", "Rum", "Cocoa"):
                assert title in page("posts/2/rename", f"csrfmiddlewaretoken={token}&title={title}".encode())
            Sqlite(file).execute(update)
            until(lambda: "Coffee" in page())
        finally:
            run.terminate()
    assert not (is_listening(PORT + 5) or is_listening(PORT + 6) or os.path.exists(file))
