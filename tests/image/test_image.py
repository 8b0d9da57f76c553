"""The image as a replacement for that of Redis, with subcommands of hoard, and in compose.yaml."""

import os
import re
import shlex
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from engine import (
    IMAGE,
    Container,
    create_network,
    new_address,
    new_folder,
    read_image,
    read_services,
    run,
    wait_until,
)

ROOT = Path(__file__).parents[2]
REDIS_USER, HOARD_USER = 999, 10001
OTHER_USER = 70


def write_redis_volume(folder, *flags, user=REDIS_USER):
    """The volume of a stopped Redis in which `old` is 1. Only its user can read it."""
    folder.mkdir(parents=True, exist_ok=True)
    words = ["redis-server", "--bind", "127.0.0.1", "--dir", folder, *flags]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, umask=0o077):
        wait_until(lambda: run("redis-cli", "set", "old", "1").stdout == "OK\n", lambda: "Redis does not start")
        run("redis-cli", "shutdown", "save")
    for path in [folder, *folder.rglob("*")]:
        os.chown(path, user, user)


def write_private(path, text=""):
    """Writes a file that only another user can read, as well as its missing folders. Returns all that is new."""
    folders = [it for it in reversed(path.parents) if not it.exists()]
    for folder in folders:
        folder.mkdir(0o700)
    path.touch(0o600)
    path.write_text(text)
    for it in [*folders, path]:
        os.chown(it, OTHER_USER, OTHER_USER)
    return [*folders, path]


def permissions(paths):
    return {it: (it.stat().st_uid, it.stat().st_gid, oct(it.stat().st_mode)) for it in paths}


def bind(source, target, **fields):
    return {"type": "bind", "source": source, "target": target} | fields


class Case(unittest.TestCase):
    def setUp(self):
        self.volumes = new_folder("volumes")
        self.data = self.volumes / "data"

    def launch_service(self, service, hosts=None):
        container = Container(service, self.volumes, hosts)
        self.addCleanup(container.stop, signal.SIGKILL)
        return container

    def launch(self, command, **fields):
        service = {
            "command": shlex.split(command),
            "volumes": [bind("data", "/data")],
            "healthcheck": {"test": ["CMD", "redis-cli", "ping"]},
        }
        return self.launch_service(service | fields)

    def start(self, command, **fields):
        return self.launch(command, **fields).wait_healthy()


class InPlaceOfRedis(Case):
    def test_commands_serve_the_volume_and_keep_new_keys(self):
        for command, fields, user in [
            ("redis-server --requirepass pw", {}, REDIS_USER),
            ("--requirepass pw --save 60 1 --loglevel warning", {"read_only": True}, REDIS_USER),
            ("valkey-server --appendonly yes --requirepass pw", {"user": "redis:redis"}, REDIS_USER),
            ("redis-server /data/redis.conf --maxmemory 1g", {}, REDIS_USER),
            ("redis.conf", {}, REDIS_USER),
            ("sh -c 'redis-server --requirepass $WORD'", {"environment": {"WORD": "pw"}}, 0),
        ]:
            with self.subTest(command):
                self.setUp()
                write_redis_volume(self.data, "--appendonly", "yes")
                (self.data / "redis.conf").write_text("requirepass pw\n")
                node = self.start(command, **fields)
                self.assertIn("NOAUTH", node.ask("get old"))
                self.assertEqual(node.ask("incr old", "pw"), "2")
                self.assertEqual((node.user(), node.open_ports()), (user, {6379}))
                self.assertEqual(node.stop(), 0, node.log())
                self.assertEqual(self.start(command, **fields).ask("get old", "pw"), "2")

    def test_without_a_password_clients_outside_get_both_remedies(self):
        for command in ["", "redis-server --appendonly yes", "--requirepass ''"]:
            node = self.start(command)
            self.assertEqual(node.open_ports(), {6379})
            for port in node.open_ports():
                self.assertRegex(node.ask("set k 1", port=port), "^DENIED.*--requirepass.*--protected-mode no")
            self.assertEqual(node.execute("redis-cli", "exists", "k").stdout, "0\n")
            node.stop()
        node = self.start("--protected-mode no")
        self.assertEqual((node.ask("set k 1"), node.open_ports()), ("OK", {6379}))

    def test_the_port_of_a_file_is_kept(self):
        self.data.mkdir()
        (self.data / "redis.conf").write_text("requirepass pw\nport 6400\n")
        for command, variables in [("--config redis.conf", {}), ("redis-server", {"HOARD_CONFIG": "redis.conf"})]:
            node = self.start(command, environment=variables, healthcheck={})
            self.assertEqual(node.open_ports(), {6400})
            node.stop()

    def test_variables_of_a_kubernetes_service_are_no_settings(self):
        variables = {"HOARD_SERVICE_HOST": "192.0.2.1", "HOARD_PORT": "tcp://192.0.2.1:1", "HOARD_PORT_1_TCP_PORT": "1"}
        self.assertEqual(self.start("", environment=variables).user(), REDIS_USER)

    def test_without_save_rules_a_new_container_loads_the_last_save(self):
        command = "--save '' --requirepass -pw"
        node = self.start(command)
        self.assertEqual([node.ask(line, "-pw") for line in ["set k 1", "save", "set k 2"]], ["OK"] * 3)
        self.assertEqual(node.stop(), 0)
        self.assertEqual(self.start(command).ask("get k", "-pw"), "1")

    def test_an_unreadable_or_damaged_dump_stops_the_start(self):
        write_redis_volume(self.data)
        self.data.chmod(0o777)
        node = self.launch("--requirepass pw", user="1000:1000")
        self.assertEqual(node.wait(), 1)
        self.assertRegex(node.log(), "cannot read /data/dump.rdb.*Permission denied")
        os.truncate(self.data / "dump.rdb", 30)
        node = self.launch("--requirepass pw")
        self.assertEqual(node.wait(), 1)
        self.assertIn("cannot import /data/dump.rdb", node.log())

    def test_a_variable_with_flags_causes_a_warning_without_its_value(self):
        for command, name, is_expected in [
            ("", "VALKEY_EXTRA_FLAGS", True),
            ("sh -c valkey-server", "VALKEY_EXTRA_FLAGS", True),
            ("redis-server", "REDIS_ARGS", True),
            ("sh -c 'valkey-server $VALKEY_EXTRA_FLAGS'", "VALKEY_EXTRA_FLAGS", False),
        ]:
            node = self.start(command, environment={name: "--requirepass hidden"}, volumes=[])
            self.assertEqual(f"{name} has no effect" in node.log(), is_expected, command)
            self.assertNotIn("hidden", node.log())
            self.assertIn("DENIED" if is_expected else "NOAUTH", node.ask("get k"))

    def test_without_capabilities_the_node_stays_root(self):
        node = self.start("--requirepass pw", cap_drop=["ALL"])
        self.assertEqual((node.user(), node.ask("set k 1", "pw"), node.stop()), (0, "OK", 0))
        self.assertIn("stays root", node.log())
        node = self.start("--requirepass pw")
        self.assertEqual((node.user(), node.ask("incr k", "pw"), node.stop()), (REDIS_USER, "2", 0))
        # It must not start empty beside files that it cannot read.
        self.assertNotEqual(self.launch("--requirepass pw", cap_drop=["ALL"]).wait(), 0)


class Files(Case):
    def assert_serves_and_saves(self, node):
        self.assertEqual([node.ask(it, "pw") for it in ["incr old", "save"]], ["2", "OK"], node.log())
        self.assertEqual((node.user(), node.stop()), (REDIS_USER, 0))

    def test_files_of_other_programs_stay_as_they_are(self):
        write_redis_volume(self.data, "--appendonly", "yes", user=0)
        names = ["notes", "other.rdb", "postgres/base/1", "second/dump.rdb", "appendonlydir/other.aof.manifest"]
        names += ["appendonlydir/nested/appendonly.aof", "hoard-data-other/map"]
        foreign = [it for name in names for it in write_private(self.data / name)]
        (self.data / "redis-originals-7").symlink_to("postgres")
        (self.data / "hoard-state").mkdir()
        (self.data / "hoard-state/redis-files-1").symlink_to("../other.rdb")
        (self.data / "hoard-state/redis-files-2").hardlink_to(self.data / "notes")
        before = permissions(foreign)
        self.assert_serves_and_saves(self.start("--requirepass pw --appendonly yes"))
        self.assertEqual(permissions(foreign), before)

    def test_a_link_in_place_of_a_file_of_redis_changes_no_file(self):
        for link in [lambda it: it.symlink_to("notes"), lambda it: it.hardlink_to(self.data / "notes")]:
            self.setUp()
            before = permissions(write_private(self.data / "notes")[-1:])
            link(self.data / "dump.rdb")
            node = self.launch("--requirepass pw")
            self.assertEqual((node.wait(), permissions(before)), (1, before))
            self.assertRegex(node.log(), "cannot read /data/dump.rdb.*Permission denied")

    def test_files_with_other_names_are_found_and_folders_keep_their_owner(self):
        names = ["--dbfilename", "my keys", "--appenddirname", "logs", "--appendfilename", "a[1]"]
        for command in [f"--dir /data/a/b {shlex.join(names)} --requirepass pw", "redis.conf --appendonly yes"]:
            self.setUp()
            write_private(self.data / "redis.conf", "requirepass pw\r\n  DIR a/b\r\ninclude ../*.inc")
            lines = ['dbfilename "my keys"', "appenddirname 'logs'", "appendfilename a[1]", "logfile log"]
            write_private(self.data / "a/names.inc", "\n".join([*lines, "aclfile /data/users"]))
            write_private(self.data / "users", "user default on >pw ~* +@all\n")
            write_redis_volume(self.data / "a/b", *names, "--appendonly", "yes", "--logfile", "log", user=OTHER_USER)
            before = permissions(write_private(self.data / "a/b/dump.rdb"))
            self.assert_serves_and_saves(self.start(command))
            self.assertEqual(permissions(before), before)
            self.assertEqual({(self.data / it).stat().st_uid for it in ["", "a", "a/b", "redis.conf"]}, {OTHER_USER})

    def test_folders_of_a_node_that_was_root_are_taken_over(self):
        for flags, variables in [("--data-dir=own/keys", {}), ("--state-dir /data", {"HOARD_DATA_DIR": "/data"})]:
            self.setUp()
            node = self.start(f"--requirepass pw {flags}", environment=variables | {"SKIP_DROP_PRIVS": "1"})
            self.assertEqual((node.ask("set old 1", "pw"), node.stop()), ("OK", 0))
            before = permissions(write_private(self.data / "postgres/map") + write_private(self.data / "app.toml"))
            self.assert_serves_and_saves(self.start(f"--requirepass pw {flags}", environment=variables))
            self.assertEqual(permissions(before), before)
            self.assertEqual([it for it in self.data.rglob("*") if it.is_file() and it.stat().st_uid == 0], [])

    def test_a_file_names_folders_relative_to_its_dir_and_a_shared_one_keeps_its_owner(self):
        write_redis_volume(self.data / "redis", user=0)
        (self.data / "redis/store").mkdir(0o700)
        (self.data / "run").mkdir()
        (self.data / "run").chmod(0o1777)
        write_private(self.data / "redis.conf", "requirepass pw\ndir redis\ndata-dir store\npidfile /data/run/pid\n")
        before = permissions([self.data / "run", *write_private(self.data / "store/map")])
        self.assert_serves_and_saves(self.start("redis.conf"))
        self.assertEqual(permissions(before), before)

    def test_two_variables_keep_all_owners(self):
        for name, user in {"SKIP_FIX_PERMS": REDIS_USER, "SKIP_DROP_PRIVS": 0}.items():
            self.setUp()
            write_redis_volume(self.data, user=OTHER_USER)
            self.data.chmod(0o777)
            (self.data / "dump.rdb").chmod(0o644)
            before = permissions([self.data, self.data / "dump.rdb"])
            node = self.start("--requirepass pw --save ''", environment={name: "1"})
            self.assertEqual((node.user(), node.ask("get old", "pw"), permissions(before)), (user, "1", before))

    def test_a_private_configuration_is_read_and_not_changed(self):
        before = permissions(write_private(self.volumes / "conf/redis.conf", "requirepass pw\n"))
        for command, is_read_only in [("/conf/redis.conf", False), ("redis-server --config /conf/redis.conf", True)]:
            node = self.start(command, volumes=[bind("conf", "/conf", read_only=is_read_only)])
            self.assertEqual((node.user(), node.ask("set k 1", "pw"), permissions(before)), (REDIS_USER, "OK", before))

    def test_a_read_only_volume_is_served(self):
        write_redis_volume(self.data, user=0)
        (self.data / "dump.rdb").chmod(0o644)
        write_private(self.data / "redis.conf", "requirepass pw\nsave ''\n")
        node = self.start("redis.conf", volumes=[bind("data", "/data", read_only=True)])
        self.assertEqual(node.ask("get old", "pw"), "1")

    def test_only_the_node_can_read_new_files(self):
        for command in ["--requirepass pw", "sh -c 'redis-server --requirepass pw'", "node --dir /data --requirepass pw"]:
            self.setUp()
            node = self.start(command, volumes=[bind("data", "/data", type="volume")])
            self.assertEqual(node.ask("save", "pw"), "OK")
            node.ask("bgrewriteaof", "pw")
            wait_until((self.data / "appendonlydir/appendonly.aof.manifest").exists, node.log)
            node.stop()
            self.assertEqual([it for it in self.data.rglob("*") if it.stat().st_mode & 0o077], [])


class Build(unittest.TestCase):
    def test_the_unprivileged_target_differs_only_by_its_user(self):
        self.assertEqual((IMAGE["User"], read_image("unprivileged")), ("", IMAGE | {"User": "10001:10001"}))

    def test_a_checkout_on_windows_has_the_committed_bytes(self):
        with tempfile.TemporaryDirectory() as folder:
            names = run("git", "ls-files", "scripts", "packaging", "tests/recorded", cwd=ROOT).stdout.splitlines()
            run("git", "-c", "core.autocrlf=true", "checkout-index", f"--prefix={folder}/", *names, cwd=ROOT)
            found = run("git", "hash-object", "--no-filters", *names, cwd=folder).stdout.split()
        committed = run("git", "rev-parse", *(f":{it}" for it in names), cwd=ROOT).stdout.split()
        self.assertEqual([name for name, a, b in zip(names, found, committed, strict=True) if a != b], [])


class AsHoard(Case):
    def test_a_variable_that_selects_the_command_causes_a_warning(self):
        for name, value in {"HOARD_REQUIREPASS": "hidden", "HOARD_PROTECTED_MODE": "no"}.items():
            log = self.start("", environment={name: value}).log()
            self.assertRegex(log, f"warning: {name} selects.*redis-server")
            self.assertNotIn("hidden", log)
            self.assertNotIn(f"{name} selects", self.start("node", environment={name: value}).log())

    def test_subcommands_and_variables_keep_mode_user_and_folders(self):
        folder = "var/lib/hoard/data"
        for command, variables in [
            (f"node --data-dir {folder}", {}),
            (f"hoard node --data-dir {folder}", {}),
            ("", {"HOARD_DATA_DIR": folder}),
        ]:
            node = self.start(command, environment=variables)
            self.assertIn("mode: sharded", node.execute("hoard", "status").stdout)
            self.assertEqual((node.user(), node.open_ports()), (HOARD_USER, set()))
            self.assertEqual(node.execute("test", "-f", f"/{folder}/map").returncode, 0)
            self.assertEqual((list(self.data.iterdir()), self.data.stat().st_uid), ([], 0))

    def test_a_variable_keeps_root(self):
        self.assertEqual(self.start("node", environment={"SKIP_DROP_PRIVS": "1"}).user(), 0)

    def test_other_commands_run(self):
        for command, text in [
            ("--version", "hoard "),
            ("top --help", "hoard top"),
            ("redis-server -v", "hoard "),
            ("hoard-writer --version", "hoard-writer "),
            ("redis-cli --version", "redis-cli "),
        ]:
            container = self.launch(command)
            self.assertEqual(container.wait(), 0, container.log())
            self.assertIn(text, container.log())


class Compose(Case):
    def setUp(self):
        super().setUp()
        self.services = read_services(ROOT / "compose.yaml")

    def create_secrets(self):
        job = self.launch_service(self.services["secrets"])
        self.assertEqual(job.wait(), 0, job.log())
        return [(self.volumes / "secrets" / name).read_text() for name in ["password", "peers"]]

    def up(self, addresses):
        self.create_secrets()
        hosts = dict(zip(["n1", "n2", "n3"], addresses, strict=True))
        networks = {name: self.services[name]["networks"]["default"] or {} for name in hosts}
        aliases = {alias: hosts[name] for name, it in networks.items() for alias in it.get("aliases", [])}
        nodes = [self.launch_service(self.services[name], hosts | aliases) for name in hosts]
        return [node.wait_healthy() for node in nodes]

    def test_ports_are_local_and_each_installation_has_its_own_secrets(self):
        published = {port["host_ip"] for service in self.services.values() for port in service.get("ports", [])}
        self.assertEqual(published, {"127.0.0.1"})
        first = self.create_secrets()
        self.setUp()
        self.assertEqual(len({*first, *self.create_secrets()}), 4)

    def test_the_unprivileged_image_creates_the_secrets(self):
        self.services["secrets"].setdefault("user", "10001:10001")
        self.create_secrets()

    def test_a_node_is_healthy_while_it_serves(self):
        password, _ = self.create_secrets()
        first, second, third = self.up([new_address() for _ in range(3)])
        self.assertEqual(first.execute("hoard", "ready", "--wait", "1m").returncode, 0)
        third.stop(signal.SIGKILL)
        wait_until(lambda: first.ask("set k 1", password) == "OK", first.log)
        wait_until(lambda: first.execute("hoard", "ready").returncode == 1, first.log)
        wait_until(lambda: first.is_healthy() and first.execute("hoard", "ready").returncode == 1, first.log)
        second.stop(signal.SIGKILL)
        wait_until(lambda: not first.is_healthy(), first.log)

    def test_the_commands_of_the_manual_have_the_password(self):
        page = (ROOT / "docs/operate/docker.md").read_text()
        commands = re.findall(r"^docker compose exec (?:-e (\S+) )?n1 (hoard .*)", page, re.MULTILINE)
        self.assertIn("hoard shard 1", [command for _, command in commands])
        password, _ = self.create_secrets()
        node, *_ = self.up([new_address() for _ in range(3)])
        for variable, command in commands:
            result = node.execute("sh", "-c", f"REDISCLI_AUTH={password}; {variable} {command}")
            self.assertEqual(result.returncode, 0, result.stdout)

    def test_keys_survive_a_stop_and_kills_with_new_and_exchanged_addresses(self):
        password, _ = self.create_secrets()
        first, second, third = ([new_address() for _ in range(3)] for _ in range(3))
        nodes = self.up(first)
        self.assertIn("NOAUTH", nodes[0].ask("dbsize"))
        ends = [(signal.SIGTERM, second), (signal.SIGKILL, third), (signal.SIGKILL, third[1:] + third[:1])]
        for count, (number, addresses) in enumerate(ends, 1):
            self.assertEqual(nodes[count % 3].ask("incr count", password), str(count))
            for node in nodes:
                node.send(number)
            codes = [node.wait() for node in nodes]
            self.assertTrue(number == signal.SIGKILL or codes == [0] * 3, codes)
            nodes = self.up(addresses)
            self.assertEqual([node.ask("get count", password) for node in nodes], [str(count)] * 3)


if __name__ == "__main__":
    create_network()
    unittest.main(verbosity=2)
