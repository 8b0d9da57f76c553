"""The image as a replacement for that of Redis, with subcommands of hoard, and in compose.yaml."""

import os
import shlex
import signal
import subprocess
import unittest
from pathlib import Path

from engine import (
    Container,
    create_network,
    new_address,
    new_folder,
    read_services,
    run,
    wait_until,
)

REDIS_USER, HOARD_USER = 999, 10001


def write_redis_volume(folder, *flags):
    """The volume of a stopped Redis in which `old` is 1. Only its user can read it."""
    folder.mkdir(parents=True, exist_ok=True)
    words = ["redis-server", "--bind", "127.0.0.1", "--dir", folder, *flags]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, umask=0o077):
        wait_until(lambda: run("redis-cli", "set", "old", "1").stdout == "OK\n", lambda: "Redis does not start")
        run("redis-cli", "shutdown", "save")
    for path in [folder, *folder.rglob("*")]:
        os.chown(path, REDIS_USER, REDIS_USER)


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
            "volumes": [{"type": "bind", "source": "data", "target": "/data"}],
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
                self.assertEqual((node.user(), node.open_ports()), (user, {6379, 7379}))
                self.assertEqual(node.stop(), 0, node.log())
                self.assertEqual(self.start(command, **fields).ask("get old", "pw"), "2")

    def test_without_a_password_clients_outside_get_both_remedies(self):
        for command in ["", "redis-server --appendonly yes", "--requirepass ''"]:
            node = self.start(command)
            self.assertEqual(node.open_ports(), {6379, 7379})
            for port in node.open_ports():
                self.assertRegex(node.ask("set k 1", port=port), "^DENIED.*--requirepass.*--protected-mode no")
            self.assertEqual(node.execute("redis-cli", "exists", "k").stdout, "0\n")
            node.stop()
        node = self.start("--protected-mode no")
        self.assertEqual((node.ask("set k 1"), node.open_ports()), ("OK", {6379, 7379}))

    def test_the_port_of_a_file_is_kept(self):
        self.data.mkdir()
        (self.data / "redis.conf").write_text("requirepass pw\nport 6400\n")
        for command, variables in [("--config redis.conf", {}), ("redis-server", {"HOARD_CONFIG": "redis.conf"})]:
            node = self.start(command, environment=variables, healthcheck={})
            self.assertEqual(node.open_ports(), {6400, 7400})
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


class AsHoard(Case):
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
        self.services = read_services(Path(__file__).parents[2] / "compose.yaml")

    def create_secrets(self):
        job = self.launch_service(self.services["secrets"])
        self.assertEqual(job.wait(), 0, job.log())
        return [(self.volumes / "secrets" / name).read_text() for name in ["password", "peers"]]

    def up(self, addresses):
        self.create_secrets()
        hosts = dict(zip(["n1", "n2", "n3"], addresses, strict=True))
        nodes = [self.launch_service(self.services[name], hosts) for name in hosts]
        return [node.wait_healthy() for node in nodes]

    def test_ports_are_local_and_each_installation_has_its_own_secrets(self):
        published = {port["host_ip"] for service in self.services.values() for port in service.get("ports", [])}
        self.assertEqual(published, {"127.0.0.1"})
        first = self.create_secrets()
        self.setUp()
        self.assertEqual(len({*first, *self.create_secrets()}), 4)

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
