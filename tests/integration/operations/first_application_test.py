"""Follows the first application of docs/guides/start.md. Local processes play the containers of its Compose file."""
import collections
import contextlib
import os
import re
import runpy
import signal
import subprocess
import types

import redis

from testing import paths
from testing.debian import run
from testing.documents import shows, steps
from testing.first_app import FOLDER, TUTORIAL, node_environments, variables
from testing.ports import free_port
from testing.server import Server
from testing.wait import wait_until


class Compose:
    """Plays `docker compose`. Every address of a container becomes a port of the loopback interface."""

    def __init__(self):
        self.nodes = {}
        self._environments = node_environments()
        self._raft_ports = {name: free_port() for name in self._environments}
        for name, environment in self._environments.items():
            environment |= {
                "KIWI_RAFT_BIND": "127.0.0.1", "KIWI_RAFT_PORT": str(self._raft_ports[name]),
                "KIWI_METRICS_BIND": "127.0.0.1", "KIWI_METRICS_PORT": str(free_port()),
                "KIWI_RAFT_ANNOUNCE_HOST": "127.0.0.1",
                "KIWI_RAFT_INITIAL_MEMBERS": re.sub(r"(kiwi\d):\d+", lambda m: self._raft_address(m[1]),
                                                    environment["KIWI_RAFT_INITIAL_MEMBERS"])}
            node = self.nodes[name] = Server(tls=False)
            node.launcher = ["env", *map("=".join, environment.items())]

    def _raft_address(self, name):
        return f"127.0.0.1:{self._raft_ports[name]}"

    def up(self, detached):
        assert detached == "-d"
        for name in self.nodes:
            self.start(name)
        run(paths.kiwi_ctl(), "--timeout=60", "create", *map(self._raft_address, self.nodes),
            env=self._environments["kiwi1"])

    def start(self, name):
        self.nodes[name].start(wait=False)
        wait_until(f"{name} listens", lambda: self.nodes[name].check_alive() and self.nodes[name].ask("PING"))

    def kill(self, name):
        def leads():  # A busy machine may have caused an election since the page's transfer.
            self.exec(name, "kiwi-ctl", "transfer", self._environments[name]["KIWI_RAFT_NODE_ID"])
            return "role:leader" in self.exec(name, "redis-cli", "raft.status", "text")
        wait_until(f"{name} leads", leads)
        self.nodes[name].kill()

    def exec(self, name, program, *words):
        port = self.nodes[name].port
        command = {"kiwi-ctl": [paths.kiwi_ctl(), f"--node=127.0.0.1:{port}"],
                   "redis-cli": [paths.reference("redis-cli"), "--no-raw", "-p", port]}[program]
        return run(*command, *words, env=self._environments[name], check=False, timeout=120)


class Shop:
    """A running shop.py."""

    def __init__(self, command, log):
        self._log = log
        with open(log, "wb") as out:
            self.process = subprocess.Popen(command.split(), cwd=FOLDER, env=os.environ | variables(), stdout=out,
                                            stderr=out)

    def said(self):
        return self._log.read_text()

    def await_lines(self, lines):
        """Waits for the lines in the whole output."""
        self._await(lines, 0)

    def await_new_line(self, line):
        self._await([line], len(self.said()))

    def _await(self, lines, offset):
        wait_until(f"the shop prints {lines}",
                   lambda: self.process.poll() is not None or shows(self.said()[offset:], lines))
        assert shows(self.said()[offset:], lines)

    def close(self):
        self.process.kill()
        self.process.wait()
        print(self.said())


def test_the_shop_survives_the_kill_of_the_leader(tmp_path):
    compose = Compose()
    page = re.sub(r":700(\d)", lambda m: f":{compose.nodes['kiwi' + m[1]].port}", TUTORIAL)
    after_kill, summary = (block.splitlines() for block in re.findall(r"```text\n(.*?)```", page, re.S))
    with contextlib.ExitStack() as stack:
        for _, command, shown in steps(page):
            if command.startswith("./shop.py"):
                shop = stack.enter_context(contextlib.closing(Shop(command, tmp_path / "shop.out")))
                shop.await_lines(shown)
            elif command != "source .env":
                action, *words = command.removeprefix("docker compose ").split()
                wait_until(f"`{command}` prints {shown}", lambda: shows(getattr(compose, action)(*words) or "", shown))
                if action == "kill":
                    shop.await_lines(after_kill)
                    shop.await_new_line("shipped order …")

        shop.process.send_signal(signal.SIGINT)
        assert shop.process.wait(120) == 0 and shows(shop.said(), summary)
        placed, shipped = map(int, re.search(r"placed: (\d+), shipped: (\d+)", shop.said()).groups())
        assert shipped == placed and compose.exec("kiwi1", "redis-cli", "get", "shipped") == f'"{placed}"'
        assert re.findall(r"shipped order (\d+)", shop.said()) == [str(number + 1) for number in range(placed)]


def test_sessions_and_prices_expire(node, tmp_path):
    node.command("CONFIG", "SET", "requirepass", variables()["CLIENT_PASSWORD"])
    with (contextlib.closing(Shop(f"./shop.py 127.0.0.1:{node.port}", tmp_path / "shop.out")) as shop,
          redis.Redis(port=node.port, password=variables()["CLIENT_PASSWORD"]) as client):
        shop.await_lines(["shipped order 1: …"])
        for key in client.keys("session:*") + [b"price:tea"]:
            client.pexpire(key, 1, xx=True)  # XX leaves a key without an expiry alone.
        shop.await_lines(["the session has expired"])
        wait_until("the price is loaded again", lambda: shop.said().count("cache miss for tea") > 1)
        assert shop.said().count("ada logs in") > 1


def test_lost_replies_neither_lose_nor_repeat_an_order(node, monkeypatch):
    execute, sent = redis.Redis.execute_command, collections.Counter()

    def lose_every_other_reply(client, *command):
        reply = execute(client, *command)
        sent[command] += 1
        if sent[command] % 2:
            raise redis.ConnectionError
        return reply
    monkeypatch.setattr(redis.Redis, "execute_command", lose_every_other_reply)
    monkeypatch.delenv("CLIENT_PASSWORD", raising=False)
    shop = types.SimpleNamespace(**runpy.run_path(str(FOLDER / "shop.py")))
    kiwi = shop.Kiwi([f"127.0.0.1:{node.port}"])
    assert shop.place_orders(kiwi, stopping=types.SimpleNamespace(wait=lambda _: True)) == 1
    assert node.command("LLEN", "orders") == 1
    shop.ship_orders(kiwi, customer=types.SimpleNamespace(done=lambda: True))
    assert node.command("GET", "shipped") == b"1"
