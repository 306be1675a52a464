"""INFO, SLOWLOG and LATENCY show what the server has done."""
import re
import time

from testing import paths
from testing.resp import encode, error_of, info, ok
from testing.server import Server
from testing.wait import wait_until

DEBUG = {"enable-debug-command": "yes"}
SECTIONS_OF_REDIS = ["clients", "memory", "persistence", "stats", "replication", "cpu"]

# The fields that exercise() leaves at zero, and what they would need.
UNEXERCISED = {
    r"active_defrag_(running|hits)": "a fragmented heap",
    r"lazyfree_pending_objects": "a report in the moment of freeing",
    r"used_memory_protected": "a protected database",
    r"loading": "a node that has not joined",
    r"follower_reads_(local|fallback)": "a follower",
    r"sync_partial_ok": "a replica that resumes",
    r"acl_access_denied_(tls_cert|db)": "certificates, and rules for databases",
    r"evicted_clients|client_(query|output)_buffer_limit_disconnections": "clients beyond their limits",
    r"client_recent_max_output_buffer": "a client that does not read",
    r"mem_\w+_(reserved|refusals)": "large requests, and too little memory for them",
    r"used_cpu_(sys|user)_children": "a child process",
}


def declared_constants():
    """Returns the fields whose rows say that they never change."""
    source = "".join(path.read_text() for path in (paths.ROOT / "src").rglob("*.cc"))
    zeros = re.findall(r'"(\w+)"', "".join(re.findall(r"\.Zeros\(\s*\{(.*?)\}\)", source, re.S)))
    return {*zeros, *re.findall(r'\.Constant\(\s*"(\w+)"', source)}


def exercise(server, client, await_field):
    """Runs a bit of everything. await_field(name) returns once that field has shown a value."""
    def connect(*commands):
        other = server.client()
        other.pipeline(commands)
        return other

    client.pipeline([
        ("SET", "a", 1), ("GET", "a"), ("GET", "none"), ("NOSUCH",), ("AUTH", "nobody", "x"), ("EVAL", "return 1", 0),
        ("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)"),
        ("SADD", "large", *(f"member{i}" for i in range(10_000))), ("UNLINK", "large"),
        ("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"),
        ("HSET", "h", "f", 1), ("HPEXPIRE", "h", 1, "FIELDS", 1, "f"),
        ("ACL", "SETUSER", "u", "on", ">p", "+get", "+publish")])
    others = [connect(("AUTH", "u", "p"), ("PING",), ("GET", "a"), ("PUBLISH", "c", "m")), connect(("WATCH", "a")),
              connect(("CLIENT", "TRACKING", "ON"), ("GET", "a")),
              connect(("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "p")),
              connect(("SUBSCRIBE", "c"), ("PSUBSCRIBE", "p"), ("SSUBSCRIBE", "s")),
              connect(("REPLCONF", "version", "9.0.0")), connect()]
    others[-1].send(encode("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">"))
    others[-2].send(encode("PSYNC", "0" * 40, 1))
    for name in ("total_blocking_keys_on_nokey", "repl_backlog_active", "mem_clients_slaves",
                 "expired_fields", "lazyfreed_objects"):
        await_field(name)

    client.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), *(("SET", f"e{i}", "x", "PX", 1) for i in range(20_000))])
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 1))
    for name in ("expired_keys", "expired_stale_perc", "expired_time_cap_reached_count", "mem_replication_backlog"):
        await_field(name)

    ok(client.command("CLIENT", "PAUSE", 60_000, "WRITE"))
    await_field("paused_timeout_milliseconds")
    client.pipeline([("CLIENT", "UNPAUSE"), ("CONFIG", "SET", "maxclients", 1)])
    others.append(server.client())
    await_field("rejected_connections")

    client.pipeline([("SET", f"v{i}", i.to_bytes(2, "big") * 5000) for i in range(1000)])
    ok(client.command("SAVE"))
    client.pipeline([("SET", f"v{i}", i.to_bytes(2, "little") * 5000) for i in range(1000)])
    client.pipeline([("CONFIG", "SET", "storage.checkpoint-bytes-per-second", "1mb"), ("BGSAVE",)])
    await_field("rdb_current_bgsave_time_sec")
    await_field("aof_current_rewrite_time_sec")
    client.pipeline([("CONFIG", "SET", "storage.checkpoint-bytes-per-second", 0),
                     ("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", "1mb"), ("SET", "a", 2)])
    for name in ("evicted_keys", "rdb_last_bgsave_time_sec", "aof_last_rewrite_time_sec",
                 "instantaneous_ops_per_sec", "instantaneous_output_kbps"):
        await_field(name)
    for other in others:
        other.close()


def test_every_field_has_a_source():
    """Each field leaves the value of an unfilled one, unless it is declared constant or listed above."""
    server = Server(DEBUG).start()
    client = server.client()
    printed, filled = set(), set()

    def shows(name):
        for section in SECTIONS_OF_REDIS:
            for field, text in info(client, section).items():
                printed.add(field)
                if not re.fullmatch(r"|-1|0(\.0+)?[B%]?", text):
                    filled.add(field)
        return name in filled

    exercise(server, client, lambda name: wait_until(f"a value of {name}", lambda: shows(name)))
    unfilled = sorted(name for name in printed - filled - declared_constants()
                      if not re.fullmatch("|".join(UNEXERCISED), name))
    assert not unfilled, " ".join(unfilled)


def test_resetstat_restarts_the_traffic():
    client = Server().start().client()
    ok(client.command("SET", "a", "x" * 100000))
    ok(client.command("CONFIG", "RESETSTAT"))
    assert int(info(client, "stats")["total_net_input_bytes"]) < 1000


def test_a_follower_shows_the_policy_in_force(start_cluster):
    cluster = start_cluster()
    ok(cluster.leader().command("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"))
    client = cluster.followers()[0].client()
    wait_until("the follower has it", lambda: info(client, "memory")["maxmemory_policy"] == "allkeys-lru")


def test_aof_is_enabled_if_the_log_is_on_disk():
    for args, enabled in (({}, "1"), ({"storage.backend": "memory"}, "0")):
        fields = info(Server(args).start().client(), "persistence")
        assert fields["aof_enabled"] == enabled and ("aof_current_size" in fields) == (enabled == "1")


def test_info_shows_the_sections_that_were_asked_for():
    client = Server().start().client()
    client.pipeline([("MSET", "a", 1, "b", 2), ("SET", "c", 3, "EX", 1000), ("CONFIG", "RESETSTAT"), ("CLIENT", "ID"),
                     ("CLIENT", "ID")])
    standard = client.command("INFO").decode()
    assert standard.startswith("# Server\r\nredis_version:7.4.0\r\n")
    assert "\r\ntotal_commands_processed:3\r\n" in standard
    assert re.search(r"\r\ndb0:keys=3,expires=1,avg_ttl=\d+,keys_with_volatile_items=0\r\n", standard)
    assert "# Raft\r\nraft_node_id:1\r\nraft_role:leader\r\n" in standard
    assert "cmdstat_" not in standard
    assert re.fullmatch(r"calls=2,usec=\d+,usec_per_call=\d+\.\d\d,rejected_calls=0,failed_calls=0",
                        info(client, "commandSTATS")["cmdstat_client|id"])
    assert re.findall(rb"# \w+", client.command("INFO", "cpu", "nosuch")) == [b"# CPU"]
    assert b"cmdstat_" in client.command("INFO", "all")
    assert client.command("INFO", "nosuch", "sentinel") == b""


def test_slowlog_returns_the_newest_entries():
    client = Server().start().client()
    client.pipeline([("CONFIG", "SET", "slowlog-log-slower-than", 0), ("SLOWLOG", "RESET"),
                     *(("GET", i) for i in range(11)), ("CONFIG", "SET", "slowlog-log-slower-than", -1)])
    assert client.command("SLOWLOG", "LEN") == 12
    (_, _, _, arguments, _, name), = client.command("SLOWLOG", "GET", 1)
    assert (arguments, name) == ([b"GET", b"10"], b"")
    assert len(client.command("SLOWLOG", "GET")) == 10
    assert len(client.command("SLOWLOG", "GET", -1)) == 12
    assert error_of(client.command("SLOWLOG", "GET", -2)) == "ERR count should be greater than or equal to -1"
    ok(client.command("SLOWLOG", "RESET"))
    assert client.command("SLOWLOG", "GET") == []


def test_a_slow_write_is_in_the_slowlog_of_every_node(start_cluster):
    cluster = start_cluster({"slowlog-log-slower-than": 1000})
    script = "redis.call('INCR', KEYS[1]) for i = 1, 1e6 do end"
    origin, *others = cluster.wait_serving(), *cluster.followers()
    with origin.client() as client:
        client.pipeline([("EVAL", script, 1, "plain"), ("MULTI",), ("EVAL", script, 1, "queued"), ("EXEC",)])
    sha = origin.command("SCRIPT", "LOAD", script)
    for node in others:
        assert node.command("GET", "queued") == b"1"
        for key in (b"plain", b"queued"):
            wait_until("it is logged", lambda: [b"EVALSHA", sha, b"1", key] in (
                entry[3] for entry in node.command("SLOWLOG", "GET", -1)))


def test_latency_shows_slow_events_and_histograms():
    client = Server({**DEBUG, "latency-monitor-threshold": 10}).start().client()
    ok(client.command("DEBUG", "SLEEP", 0.02))
    events = {name: rest for name, *rest in client.command("LATENCY", "LATEST")}
    unix_s, last_ms, worst_ms, total_ms, count = events[b"command"]
    assert unix_s <= time.time() and 10 <= last_ms <= worst_ms <= total_ms and count >= 1
    assert [unix_s, last_ms] in client.command("LATENCY", "HISTORY", "command")
    assert client.command("LATENCY", "HISTORY", "nosuch") == []
    assert re.search(rb"command: \d+ spikes, mean \d+ ms", client.command("LATENCY", "DOCTOR"))
    assert re.match(rb"command - high \d+ ms, low \d+ ms", client.command("LATENCY", "GRAPH", "command"))
    assert error_of(client.command("LATENCY", "GRAPH", "nosuch")) == "ERR No samples available for event 'nosuch'"

    client.pipeline([("CLIENT", "ID")] * 2)
    name, (_, calls, _, buckets) = client.command("LATENCY", "HISTOGRAM", "client")
    assert (name, calls, buckets[-1]) == (b"client|id", 2, 2)
    assert client.command("LATENCY", "HISTOGRAM", "lpush") == []
