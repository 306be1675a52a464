"""Compares all of INFO with current Valkey and Redis, in each mode. The tables list the intended differences."""
import re

import pytest

from testing import paths, redis_diff
from testing.cluster import STEADY
from testing.ports import free_port
from testing.replication import NO_DELAY, follow
from testing.resp import info, ok
from testing.wait import wait_until

pytestmark = pytest.mark.suite("applications")

# The fields that Kiwi lacks. None of them is implied by a field that Kiwi has.
LEFT_OUT = {
    "the event loop and the threads of the references":
        r"listener0|.*_main_thread|.*eventloop_.*|io_thread_0|io_threaded_(total_prefetch|freed|accept|poll).*|"
        r"master_client_io_thread|active_clients|total_client_processing_events|avg_pipeline_length.*",
    "their allocator, hash tables and reply buffers":
        r"allocator_muzzy|mem_overhead_db_hashtable_rehashing|mem_clients_normal_(un)?shared",
    "their migration of slots": r".*cluster_slot_.*|slot_migration_fork_in_progress",
    "Valkey's copy of CLUSTER INFO, which Kiwi has as a command":
        r"cluster_(state|slots_.*|nodes_.*|voting_.*|known_nodes|size|(current|my)_epoch|stats_.*)|"
        r"total_cluster_links_.*",
    "Valkey's scripting engines": r"engines?_.*",
    "statistics that Kiwi does not keep":
        r"total_watched_keys|used_memory_peak_time|rdb_saves_consecutive_failures|expired_(sub)?keys_active|"
        r"expired_keys_with_volatile_items_stale_perc|slowlog_commands_.*|db0_distrib_.*",
    "the history of Redis's replication link":
        r".*replica_full_sync_buffer.*|master_(current|total)_sync_attempts|master_link_up_since_seconds|"
        r"total_disconnect_time_sec",
}
# The fields that only Kiwi has, apart from those in its own sections.
ADDED = (r"kiwi_(version|run_id)|mem_account_capacity|mem_\w+_(reserved|refusals)|(max|used_)memory_protected|"
         r"used_memory_(private.*|raft_log|backends|db_\d+)|checkpoint_.*|follower_reads_.*|search_.*|module")
OWN_SECTIONS = ("runtime", "tiering", "raft", "health", "userstats")
# These depend on the commands that a server has seen, and on the number of its replicas.
VARYING = r"(cmdstat|errorstat|latency_percentiles)_.*|slave[1-9]"
# These values are free text.
FREE_FORM = (r"redis_build_id|redis_git_sha1|run_id|master_replid|executable|config_file|os|mem_allocator|"
             r"monotonic_clock|gcc_version|module")

DURABLE, EVICTING, CLUSTER = {"appendonly": "yes"}, {"maxmemory-policy": "allkeys-lru"}, {"cluster-enabled": "yes"}


def compare(node, references):
    def shapes(server, section="everything"):
        return {name: redis_diff.shape(value) for name, value in info(server, section).items()
                if not re.fullmatch(VARYING, name)}

    own = {name for section in OWN_SECTIONS for name in shapes(node, section)}
    ours, theirs = shapes(node), list(map(shapes, references))
    known = {name for fields in theirs for name in fields}
    missing = [name for name in known - ours.keys() if not re.fullmatch("|".join(LEFT_OUT.values()), name)]
    added = [name for name in ours.keys() - known - own if not re.fullmatch(ADDED, name)]
    of_another_form = [name for name in known & ours.keys()
                       if not re.fullmatch(FREE_FORM, name) and all(each.get(name) != ours[name] for each in theirs)]
    assert not missing + added + of_another_form, f"{missing=} {added=} {of_another_form=}"


@pytest.fixture
def start_peers(start_reference):
    """A function that starts Valkey and Redis with the given options."""
    def start(args):
        return [start_reference(NO_DELAY | args | ({"cluster-port": free_port()} if "cluster-enabled" in args else {}),
                                binary=paths.peer(name)) for name in ("valkey", "redis")]
    return start


def store_key(*servers):
    for server in servers:
        wait_until("it takes a write", lambda: server.ask("SET", "a", 1) == "OK")


@pytest.mark.parametrize("ours, theirs", [({}, DURABLE), ({"storage.backend": "memory"}, EVICTING)],
                         ids=["durable", "cache"])
def test_default_nodes_look_like_one_primary(start_cluster, start_peers, ours, theirs):
    cluster, peers = start_cluster(STEADY | ours), start_peers(theirs)
    store_key(*cluster.servers, *peers)
    for node in cluster.servers:
        compare(node, peers)


@pytest.mark.parametrize("ours, theirs", [({"network.real-roles": "yes"}, {}), (CLUSTER, CLUSTER)],
                         ids=["real-roles", "cluster"])
def test_real_roles_look_like_a_primary_with_replicas(start_cluster, start_peers, ours, theirs):
    cluster, primaries, replicas = start_cluster(STEADY | ours), *(start_peers(DURABLE | theirs) for _ in range(2))
    for primary, replica in zip(primaries, replicas):
        if theirs == CLUSTER:
            ok(primary.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383))
            ok(replica.command("CLUSTER", "MEET", "127.0.0.1", primary.port, primary.args["cluster-port"]))
            name = primary.command("CLUSTER", "MYID")
            wait_until("the replica knows the primary", lambda: replica.command("CLUSTER", "REPLICATE", name) == "OK")
        else:
            follow(replica, primary)
    leader, follower = cluster.leader(), cluster.followers()[0]
    store_key(leader, *primaries)
    wait_until("the replicas have the key", lambda: all("db0" in info(server) for server in (follower, *replicas)))
    wait_until("the replicas are online", lambda: all("online" in info(server)["slave0"] for server in primaries))
    # Redis ignores SIGTERM until then.
    wait_until("the replicas have written their AOF",
               lambda: all(info(server)["aof_rewrite_in_progress"] == "0" for server in replicas))
    compare(follower, replicas)
    compare(leader, primaries)
    for server in (leader, *primaries):
        ok(server.command("CONFIG", "SET", "min-replicas-to-write", 1))
    compare(leader, primaries)
    assert info(leader)["min_slaves_good_slaves"] == "2"
