"""The metrics, INFO and the status page's data cover all shards."""
import re

from testing import paths
from testing.exposition import scrape, value
from testing.resp import ok
from testing.shards import SLOTS, Shards, key_slot, migrate_command, raft_address, shard_status
from testing.wait import wait_until


def samples(node, name, path="/metrics/shard"):
    """Returns the labels and the value of each sample of a family."""
    return [(dict(labels), number) for (_, labels), number in scrape(node.metrics_port, path)[name].samples.items()]


def figure(node, name, **wanted):
    number, = (number for labels, number in samples(node, f"kiwi_shard_{name}") if wanted.items() <= labels.items())
    return number


def overview(node, name, *labels):
    """Returns a family of the status page's data as a dict whose keys are the values of the given labels."""
    return {" ".join(found[label] for label in labels): number
            for found, number in samples(node, f"kiwi_overview_{name}", "/page/metrics")}


def check_names_and_labels(node):
    families = scrape(node.metrics_port)
    assert not any(name.startswith("kiwi_overview_") for name in families), "only the status page gets them"
    docs = paths.ROOT / "docs"
    used = set(re.findall(r"\bkiwi_\w+", (docs / "grafana" / "shards.json").read_text()))
    assert len(used) > 10 and all(families[name].samples for name in used)
    rows = re.findall(r"^\| `(kiwi_shard_\w+)` \| \w+ \| (.*?) \|", (docs / "metrics.md").read_text(), re.M)
    for name, labels in rows:
        assert set(re.findall(r"\w+", labels)) == families[name].label_names(), name


def test_a_node_without_shards_has_no_such_figures():
    node = Shards(metrics=True).new_cluster().start().leader()
    families = scrape(node.metrics_port, "/page/metrics")
    of_shards = "kiwi_(shard_|overview_(?!condition|faults))"
    assert not any(family.samples for name, family in families.items() if re.match(of_shards, name))
    assert b"raft_shard" not in node.command("INFO")


def test_the_figures_follow_a_migration_and_a_failure(start_shards):
    shards = start_shards(balanced=False, metrics=True, args={"metrics.rate-limit": 0})
    first, second = shards.leader(0), shards.leader(1)
    status = shard_status(first)
    labels = {"sharded_cluster": str(status["cluster-id"]), "shard": "2"}
    assert value(scrape(second.metrics_port), "kiwi_shard_info", **labels) == 1
    assert (figure(first, "slots"), figure(second, "slots"), figure(second, "known_shards")) == (SLOTS, 0, 2)
    wait_until("it shows the version", lambda: figure(first, "directory_version") == shard_status(first)["version"])

    for i in range(20):
        ok(first.command("SET", f"{{moves}}{i}", "x" * 1000))
    slot = key_slot("moves")
    migrate = migrate_command(second, slot, slot)
    ok(first.command("DEBUG", "SLOTMIGRATION", "PAUSE", "copying"))
    ok(first.command(*migrate))
    for node in (first, second):
        wait_until("the migration shows", lambda: figure(node, "migrations_running", phase="copying") == 1)
        assert overview(node, "migration_slots", "source", "target", "phase") == {"1 2 copying": 1}
    ok(first.command("CLUSTER", "CANCELSLOTMIGRATIONS"))
    ok(first.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    shards.migrate(0, 1, slot, slot)

    wait_until("both are counted", lambda: [n for _, n in samples(first, "kiwi_shard_migrations_total")] == [1, 1])
    assert (figure(first, "slots"), figure(second, "slots")) == (SLOTS - 1, 1)
    assert figure(first, "migrations_running", phase="copying") == 0
    assert figure(first, "migration_keys_total") >= 20 and figure(first, "migration_bytes_total") > 0
    assert figure(first, "migration_wait_seconds") > 0
    assert b"raft_shard_id:2\r\nraft_shard_slots:1\r\n" in second.command("INFO", "raft")

    before = figure(second, "shared_version")
    ok(second.command("ACL", "SETUSER", "anna"))
    assert before < figure(second, "shared_version") == figure(first, "shared_version")

    for node in (first, second):
        wait_until("the keys are reported", lambda: overview(node, "keys", "shard") == {"1": 0, "2": 20})
        assert overview(node, "slots", "shard", "state") == {"1 ok": SLOTS - 1, "2 ok": 1}
        assert set(overview(node, "node", "shard", "role", "address")) == {
            f"1 leader {raft_address(first)}", f"2 leader {raft_address(second)}"}
        wait_until("the scores arrive", lambda: set(overview(node, "health_score", "shard")) == {"1", "2"})
        wait_until("shard 1 answers", lambda: figure(node, "directory_silence_seconds") < 2)
    assert figure(second, "keys") == 20
    # A new shard scores 0 until its first report, and keeps that score for a few seconds.
    wait_until("the score recovers", lambda: figure(second, "health_score") > 0)

    first.kill()
    wait_until("shard 1 counts as failed", lambda: figure(second, "failed_shards") == 1)
    wait_until("a condition names it", lambda: "shard 1 " in second.conditions().get("shard-down", ""))
    wait_until("its silence shows", lambda: figure(second, "directory_silence_seconds") > 3)
    assert set(overview(second, "slots", "shard", "state")) == {"1 failed", "2 ok"}
    check_names_and_labels(second)
