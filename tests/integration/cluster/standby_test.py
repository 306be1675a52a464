"""Standbys stay learners, and the procedures of docs/guides/standby.md move a cluster to them."""
import concurrent.futures
import re
import shutil
import threading

import pytest

from testing import paths
from testing.cluster import wait_condition
from testing.ctl import ctl, recover, refusal
from testing.documents import headings
from testing.resp import ok
from testing.runbook import Machines, Page, example_conf, follow
from testing.shards import raft_address
from testing.wait import wait_until

PAGE = paths.ROOT / "docs" / "guides" / "standby.md"
GUIDE = Page(PAGE.read_text())
SET_UP, PLANNED_SWITCH, ONE_NODE_EACH, DISASTER, FAILBACK = headings(
    PAGE, "Set up", "Planned switch", "One node in each region", "Disaster", "Bring the old region back")


def start_standby(cluster, contact):
    node = cluster.new_node()
    node.args |= {"raft.standby": "yes", "raft.join": raft_address(contact)}
    return node.start(wait=False)


def await_parts(nodes, part):
    wait_until(f"each of {nodes} is a {part}", lambda: all(node.status().get("part") == part for node in nodes))


def follow_section(machines, title):
    """The guide shows the commands of nodes 1 and 4. Repeats them for the other nodes of the same region."""
    steps = [step[1:] for step in GUIDE.steps if step[0] == title]
    for first in (4, 1):
        for node in range(first, first + 3):
            for machine, command, shown in steps:
                if machine == first and (node == first or " recover " not in command):
                    own = re.sub(rf"(replace 10\.0\.0\.|ok-to-stop ){first}", rf"\g<1>{node}", command)
                    follow(machines, title, node, own,
                           [line.replace(f"node {first}", f"node {node}") for line in shown])


@pytest.fixture
def machines(tmp_path):
    conf = example_conf().replace("initial-members", "standby = no\ninitial-members")
    machines = Machines(tmp_path, conf, count=6)
    machines.start_cluster()
    for node in (1, 2, 3):
        file = tmp_path / str(node + 3) / "etc/kiwi/kiwi.conf"
        file.write_text(re.sub(r"standby = no\n.*\n", GUIDE.conf, file.read_text()))
    follow_section(machines, SET_UP)
    await_parts(region(machines, 4), "learner")
    return machines


def region(machines, first):
    return [machines.servers[node] for node in range(first, first + 3)]


@pytest.mark.smoke
def test_the_planned_switch_loses_nothing(machines, chance):
    done, acknowledged = threading.Event(), set()

    def write():
        while not done.wait(0.02):
            member = str(chance.random()).encode()
            if machines.servers[chance.randint(1, 6)].ask("SADD", "written", member) == 1:
                acknowledged.add(member)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            follow_section(machines, PLANNED_SWITCH)
        finally:
            done.set()
        writer.result()
    for node in region(machines, 1):
        node.kill()
    wait_until("the second region serves alone", lambda: machines.servers[4].ask("SET", "alone", 1) == "OK")
    assert acknowledged and acknowledged <= set(machines.ask(4, "SMEMBERS", "written"))


def test_the_planned_switch_with_one_node_in_each_region(tmp_path):
    conf = re.sub(r"(initial-members = [^,]*).*", r"replication-factor = 1\nstandby = no\n\1",
                  example_conf())
    machines = Machines(tmp_path, conf)
    file = tmp_path / "4/etc/kiwi/kiwi.conf"
    file.write_text(re.sub(r"standby = no\n.*\n", GUIDE.conf, file.read_text()))
    machines.start_cluster(1)
    wait_until("the voter serves", lambda: machines.servers[1].ask("SET", "key", "kept") == "OK")
    for title, *step in GUIDE.steps:
        if title in (SET_UP, ONE_NODE_EACH):
            follow(machines, title, *step)
    machines.servers[1].kill()
    wait_until("the second region serves alone", lambda: machines.servers[4].ask("APPEND", "key", "") == len("kept"))


def test_the_standbys_continue_after_a_disaster(machines):
    with machines.servers[1].client() as client:
        ok(client.command("SET", "key", "kept"))
        assert client.command("WAIT", 3, 0) >= 3
    for node in region(machines, 1):
        node.kill()
    follow_section(machines, DISASTER)
    follow_section(machines, FAILBACK)
    await_parts(region(machines, 4), "voter")
    wait_until("an old node serves again", lambda: machines.servers[1].ask("GET", "key") == b"kept")


def test_a_standby_does_not_replace_a_wiped_voter(start_cluster):
    cluster = start_cluster({"raft.replication-factor": 3})
    standby = start_standby(cluster, cluster.leader())
    wait_until("the standby is ready", lambda: standby.status().get("ready") == "yes")
    wiped = cluster.followers()[0]
    wiped.kill()
    shutil.rmtree(wiped.folder)
    await_parts([wiped.start()], "voter")
    wait_until("the first region votes alone", lambda: cluster.voters() == {1, 2, 3})
    assert "is a standby" in refusal(ctl("promote", "--yes", standby.id, "force", node=standby))

    standby.kill()
    cluster.wait_serving()
    wait_until("the lag shows", lambda: re.search(r"node 4 lags by [1-9]", ctl("status", node=wiped).stdout), pause=0.5)


@pytest.mark.slow
def test_a_standby_that_supplies_the_data_of_a_recovery_returns_its_vote(start_cluster):
    cluster = start_cluster({"raft.replication-factor": 3})
    standby = start_standby(cluster, cluster.leader())
    await_parts([standby], "learner")
    recover(cluster.servers, "--from-node", standby.id)
    wait_until("the first region votes alone", lambda: cluster.voters() == {1, 2, 3})


@pytest.mark.slow
def test_the_standbys_of_all_shards_recover_together(start_shards):
    shards = start_shards(2, 1)
    keys = [shards.key_on(0), shards.key_on(1)]
    for key in keys:
        ok(shards.command("SET", key, "kept"))
    standbys = [start_standby(cluster, cluster.leader()) for cluster in shards.clusters]
    wait_until("both have their key", lambda: all(node.ask("DBSIZE") == 1 for node in standbys))
    wait_until("status shows both", lambda: ctl("status", node=standbys[0]).stdout.count("standby: node 2 lags") == 2)
    for node in shards.servers:
        node.kill()
    recover(standbys)
    for node, key in zip(standbys, keys):
        wait_condition(node, "standby-votes")
        wait_until("the key has survived", lambda n=node, k=key: n.ask("GET", k) == b"kept")
