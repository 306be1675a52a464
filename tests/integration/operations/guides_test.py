"""Runs the commands of README.md and docs/guides, and compares what they print. `…` stands for any text.

Ports 7001 to 7003 of the pages are three nodes, 9722 is the first one's endpoint for metrics, and 6379 is a
redis-server. The first node writes audit.log. The README, the tour and the guides to shards and to the cache
have clusters of their own, and first_application_test.py follows the first application.
"""
import contextlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys

import pytest

from testing import paths
from testing.cluster import STEADY, Cluster
from testing.ctl import LocalCluster
from testing.documents import headings, pattern, run_as_shown, section, steps
from testing.resp import Client
from testing.server import FAULTS
from testing.wait import wait_until

GUIDES = paths.ROOT / "docs" / "guides"
IMPORT_FILES, = headings(GUIDES / "migrate.md", "Import files")
TOUR = section(GUIDES / "start.md", "Try each feature")
# These commands are repeated until they print the expected output.
LOOKS = ("curl", "redis-cli -p 7002 get", "redis-cli -p 7001 dbsize", "kiwi-ctl --node 127.0.0.1:7001 status",
         "kiwi-ctl --node 127.0.0.1:7001 trace", "redis-cli -p 7002 raft.status", "tail")
WITH_OWN_CLUSTER = ("cache.md", "shards.md", "start.md")
SECONDS = 60
FUNCTION = "#!lua name=one\nredis.register_function('f', function() return 1 end)"


class Reader:
    """Follows the guides in a folder of its own."""

    def __init__(self, folder, ports, redis=None):
        """`ports` maps the ports of the pages to the real ones."""
        self.folder = folder
        (self.folder / "build").symlink_to(paths.build_dir)
        self.redis = redis
        self.ports = ports
        programs = f"{paths.kiwi_server().parent}:{paths.reference('redis-cli').parent}"
        self.environment = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}"}
        self.shells = []

    def run(self, command, shown=()):
        translated = re.sub(r"(-p |127\.0\.0\.1[: ])(6379|9722|700[123]|1600[123]|1710[123])\b",
                            lambda m: m[1] + str(self.ports.get(int(m[2]), m[2])), command)
        if command.endswith("&"):
            self.shells.append(subprocess.Popen(["bash", "-c", f"exec {translated[:-1]}"], cwd=self.folder,
                                                env=self.environment))
            out = self.folder / command.split()[-2]
            wait_until("it says something", lambda: out.exists() and out.stat().st_size > 0, SECONDS)
            return ""
        done = run_as_shown(["bash", "-o", "pipefail", "-c", translated], shown, cwd=self.folder, timeout=SECONDS,
                            env=self.environment)
        if command == "redis-cli -p 6379 shutdown":
            self.redis.expect_exit(0)
        return done.stdout

    def follow(self, page, title, command, shown):
        said = [""]

        def agrees():
            said[0] = self.run(command, shown)
            return all(re.search(pattern(line), said[0], re.M) for line in shown)
        try:
            wait_until("", agrees, SECONDS if command.startswith(LOOKS) else 0, 0.2)
        except TimeoutError:
            raise AssertionError(f"{page}: {title}: $ {command}: expected {shown}, got {said[0]!r}") from None

    def prepare(self, title):
        """Sets up the state that the commands of a section expect."""
        if title.startswith("1. "):
            with self.redis.client() as client:
                client.pipeline([("SET", f"key {i}", i, "EX", 10000) for i in range(1000)])
                client.command("FUNCTION", "LOAD", FUNCTION)
                client.command("SAVE")
                shutil.copy(self.redis.folder / "dump.rdb", self.folder)
        if title == IMPORT_FILES:  # An alternative to the cutover above.
            with Client(self.ports[7001]) as client:
                client.pipeline([("FLUSHALL",), ("FUNCTION", "FLUSH")])

    def close(self):
        for shell in self.shells:
            shell.send_signal(signal.SIGTERM)
            shell.wait(10)


@pytest.mark.parametrize("page", [path.name for path in sorted(GUIDES.glob("*.md"))
                                  if steps(path.read_text()) and path.name not in WITH_OWN_CLUSTER])
def test_a_guide_shows_what_its_commands_print(tmp_path, reference, page):
    cluster = Cluster(FAULTS | STEADY, metrics=True)
    cluster.servers[0].args["log.audit-file"] = tmp_path / "audit.log"
    cluster.start()
    ports = {6379: reference.port, 9722: cluster.servers[0].metrics_port}
    ports |= {7001 + i: server.port for i, server in enumerate(cluster.servers)}
    with contextlib.closing(Reader(tmp_path, ports, reference)) as reader:
        for title, its_steps in itertools.groupby(steps((GUIDES / page).read_text()), key=lambda step: step[0]):
            reader.prepare(title)
            for step in its_steps:
                reader.follow(page, *step)


def test_the_guide_to_shards_shows_what_its_commands_print(tmp_path):
    options = [f"--{name}={value}" for name, value in STEADY.items()]
    with (LocalCluster(tmp_path, *options, flags=["--shards", 3], size=9) as cluster,
          LocalCluster(tmp_path, *options, flags=["--extra"]) as extra):
        raft_ports = {17101 + i: port + 10_000 for i, port in enumerate(extra.ports)}
        reader = Reader(tmp_path, {7001: cluster.ports[0], **raft_ports})
        for step in steps((GUIDES / "shards.md").read_text()):
            reader.follow("shards.md", *step)


@contextlib.contextmanager
def followed(folder, page, text, *more_options):
    """Starts the cluster of the `make cluster` in `text`, and runs its steps. Yields the cluster and the reader."""
    options = re.search(r'^make cluster DIR=\S+ ARGS="(.*)"$', text, re.M)[1].split()
    options += [*more_options, *(f"--{name}={value}" for name, value in STEADY.items())]
    with LocalCluster(folder, *options) as cluster:
        metrics = {16001 + i: port + 9000 for i, port in enumerate(cluster.ports)}
        reader = Reader(folder, dict(enumerate(cluster.ports, 7001)) | metrics)
        for step in steps(text):
            reader.follow(page, *step)
        yield cluster, reader


def test_the_cache_of_the_guide_shows_what_its_commands_print_and_stays_warm_at_a_crash(tmp_path):
    with followed(tmp_path, "cache.md", (GUIDES / "cache.md").read_text(), "--fault.enabled=yes") as (cluster, reader):
        cluster.killed.add(2)
        for command, shown in (("kiwi-ctl --node 127.0.0.1:7001 transfer 3", "OK"),
                               ("redis-cli -p 7003 fault.inject crash", "Error: Server closed the connection"),
                               ("kiwi-ctl --node 127.0.0.1:7001 status", "the cluster is degraded"),
                               ("redis-cli -p 7002 get page:1", "hello")):
            reader.follow("cache.md", "a crash of the leader", command, [shown])


@pytest.mark.smoke
def test_the_tour_works_and_kills_only_the_leader(tmp_path):
    with followed(tmp_path, "start.md", TOUR) as (cluster, _):
        cluster.killed.add(0)  # The other two nodes must still run at the end.
        wait_until("node 1 is dead", lambda: "node 1 has exited (killed by signal 9)" in cluster.said())


@pytest.mark.smoke
def test_the_example_of_the_readme_works(tmp_path):
    text = (paths.ROOT / "README.md").read_text()
    with followed(tmp_path, "README.md", text) as (_, reader):
        status_page = re.search(r"`(http://127\S+)`", text)[1]
        reader.follow("README.md", "the status page", f"curl -s {status_page}", ["…<title>…"])


@pytest.mark.static
def test_each_guarantee_has_a_form_in_make_test():
    page = paths.ROOT / "docs" / "guarantees.md"
    named = dict(re.findall(r"\[`(test_\w+)`\]\((.*?)\)", page.read_text()))

    def collected(*options):
        command = [sys.executable, "-m", "pytest", "--collect-only", "-q", *options, *set(named.values())]
        output = subprocess.check_output(command, cwd=page.parent, env=os.environ | {"PYTEST_ADDOPTS": ""}, text=True)
        return set(re.findall(r"::(test_\w+)", output))
    upgrade = "test_a_cluster_upgrades_and_rolls_back_under_load"  # It needs a build of the last release.
    assert set(named) - collected("-m", "smoke") == {upgrade}
    assert upgrade in collected("--suite=durability")
