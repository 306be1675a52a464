"""The metrics endpoint reports correct values, and its clients cannot harm the server."""
import base64
import contextlib
import os
import re
import socket
import threading
import time

import pytest

from testing import paths
from testing.cluster import ELECTION, STEADY
from testing.exposition import get, health, parse, scrape, value
from testing.ports import free_port
from testing.resp import RespError, encode, info, ok
from testing.server import FAULTS, Server
from testing.wait import wait_until

STAGES = ["parse", "queue", "propose", "fsync", "commit", "apply", "reply"]
PATHS = ["/metrics/runtime", "/metrics/raft", "/metrics/storage", "/metrics/shard"]
DOCUMENT = paths.ROOT / "docs" / "metrics.md"


def metered_node(args=None):
    """Starts a server with a metrics endpoint, and returns it and the port of the endpoint."""
    node = Server({"metrics.port": free_port(), **(args or {})}).start()
    return node, node.metrics_port


def test_errors_of_scripts_become_valid_and_short_labels():
    server, port = metered_node()
    for code in (b"caf\xe9", b"caf\\xe9", b"x" * 100_000, b"a:b"):
        assert isinstance(server.command("EVAL", "return {err = ARGV[1] .. ' is locked'}", 0, code), RespError)
    assert max(map(len, get(port)[1].splitlines())) < 1000
    scrape(port)
    with server.client() as client:
        assert info(client, "errorstats") == {
            "errorstat_caf\\xe9": "count=2", "errorstat_ERR": "count=1", "errorstat_a_b": "count=1"}


def test_every_path_serves_valid_metrics():
    """After any load, each path serves valid metrics, and /metrics is their union."""
    server, port = metered_node()
    with server.client() as client:
        for command in (("SET", "a", "1"), ("GET", "a"), ("NOSUCH",), ("INCR", "a"), ("GET",),
                        ("CONFIG", "SET", "nosuch", "1"), ("HSET", "h", "f", "v"), ("GET", "h")):
            client.command(*command)
    whole = scrape(port)
    parts = {}
    for path in PATHS:
        part = scrape(port, path)
        assert part and not set(part) & set(parts), path
        parts.update(part)
    assert set(whole) == set(parts)
    assert value(whole, "kiwi_reads_stale_refused_total", node="1") == 0, "no bounded read was sent"
    assert get(port, "/health") == (200, "ok\n")


def test_counters_match_a_known_load():
    """After an exactly known load, the counters match it."""
    server, port = metered_node({"raft.checksum-interval-ms": 0})  # A check could be synced during the scrape.
    client = server.client()
    before = scrape(port)
    for i in range(800):
        assert client.command("SET", f"k{i}", "x" * 100) == "OK"
    for i in range(400):
        assert client.command("GET", f"k{2 * i}") is not None
    client.pipeline([("GET", "none")] * 50)
    assert isinstance(client.command("INCR", "k0"), RespError)
    assert isinstance(client.command("GET"), RespError)
    after = wait_until("the last reply was counted", lambda: settled(port, 1253), 30, 0.1)

    def grown(name, sample="", **labels):
        return value(after, name, sample, **labels) - value(before, name, sample, **labels)

    assert grown("kiwi_commands_total", command="set") == 800
    assert grown("kiwi_commands_total", command="get") == 450
    assert grown("kiwi_commands_failed_total", command="incr") == 1
    assert grown("kiwi_commands_rejected_total", command="get") == 1
    assert grown("kiwi_error_replies_total") == 2
    assert grown("kiwi_requests_total", priority="normal") == 800 + 400 + 50 + 2
    assert grown("kiwi_keyspace_lookups_total", result="hit") == 400
    assert grown("kiwi_keyspace_lookups_total", result="miss") == 50
    assert value(after, "kiwi_clients") == 1
    assert grown("kiwi_network_bytes_total", direction="in") > 800 * 100
    assert grown("kiwi_storage_written_bytes_total", backend="segments", store="log") > 800 * 100
    assert grown("kiwi_raft_commit_index", node="1") >= 800
    syncs = grown("kiwi_raft_log_syncs_total", node="1")
    assert syncs >= 800, "every write of one client waits for a sync of its own"
    assert grown("kiwi_raft_log_sync_seconds", "_count", node="1") == syncs
    assert grown("kiwi_storage_sync_seconds", "_count", backend="segments", store="log") == syncs
    assert value(after, "kiwi_raft_role", node="1", role="leader") == 1
    assert value(after, "kiwi_raft_elections_won_total", node="1") == 1


def settled(port, requests):
    families = scrape(port)
    return families if value(families, "kiwi_requests_total", priority="normal") >= requests else None


def test_stages_add_up_to_the_total_latency():
    """A write has seven stages and a read four, which add up to the total."""
    server, port = metered_node()
    client = server.client()
    for i in range(800):
        client.command("SET", "k", i)
    for i in range(800):
        client.command("GET", "k")
    families = scrape(port)

    def count(command, stage, sample="_count"):
        return value(families, "kiwi_command_stage_seconds", sample, command=command, stage=stage)

    for stage in STAGES:
        assert 49 <= count("set", stage) <= 51, (stage, count("set", stage))
        read = 0 if stage in ("propose", "fsync", "commit") else 1
        assert 49 * read <= count("get", stage) <= 51 * read, (stage, count("get", stage))
    assert count("set", "fsync", "_sum") > count("set", "parse", "_sum"), "disks are slower"
    parts = sum(value(families, "kiwi_batch_stage_seconds", "_sum", stage=s, priority="normal")
                for s in STAGES)
    whole = value(families, "kiwi_batch_seconds", "_sum", priority="normal")
    assert abs(parts - whole) < 0.001 * whole, (parts, whole)
    shown = info(client, "runtime")
    assert re.match(r"count=\d+,p50=\d+,p99=\d+,p99.9=\d+,sum=\d+$", shown["stage_fsync"]), shown


def test_priorities_have_series_of_their_own():
    server, port = metered_node()
    client = server.client()
    for priority, n in (("HIGH", 80), ("LOW", 48)):
        assert client.command("CLIENT", "PRIORITY", priority) == "OK"
        for _ in range(n):
            client.command("PING")
    families = wait_until("all are counted", lambda: counted_low(port), 30, 0.1)
    # CLIENT PRIORITY itself runs at the previous priority.
    assert value(families, "kiwi_requests_total", priority="high") == 81
    assert value(families, "kiwi_requests_total", priority="low") == 48
    for priority, n in (("high", 5), ("low", 3)):
        assert n - 1 <= value(families, "kiwi_batch_seconds", "_count", priority=priority) <= n + 1
    assert value(families, "kiwi_queue_taken_total", priority="low") >= 48


def counted_low(port):
    families = scrape(port)
    return families if value(families, "kiwi_requests_total", priority="low") >= 48 else None


def test_memory_limits_are_shown():
    server, port = metered_node()
    for policy, eviction in (("noeviction", "no"), ("allkeys-lru", "yes")):
        assert server.command("CONFIG", "SET", "maxmemory", 1 << 30, "maxmemory-policy", policy) == "OK"
        families = scrape(port, "/metrics/runtime")
        assert value(families, "kiwi_maxmemory_bytes", eviction=eviction) == 1 << 30
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    resident = value(families, "kiwi_memory_bytes", kind="resident")
    assert resident < value(families, "kiwi_memory_limit_bytes") <= physical


def test_pipelined_calls_are_counted(node, client):
    """Consecutive calls of one command share a timing, but each is counted. A refused call is not."""
    other = node.client()
    client.pipeline([("SET", f"k{i}", i) for i in range(37)] + [("GET", f"k{i}") for i in range(53)] +
                    [("GET",)] * 2)
    client.pipeline([("GET", "k1")] * 5 + [("PING",)] + [("GET", "none")])
    calls = info(other, "commandstats")
    assert calls["cmdstat_set"].startswith("calls=37,"), calls
    assert calls["cmdstat_get"].startswith("calls=59,") and "rejected_calls=2," in calls["cmdstat_get"], calls
    stats = info(other, "stats")
    assert (stats["keyspace_hits"], stats["keyspace_misses"]) == ("42", "17"), stats
    assert client.command("CONFIG", "SET", "slowlog-log-slower-than", 0) == "OK"
    client.command("SLOWLOG", "RESET")
    client.pipeline([("GET", f"k{i}") for i in range(20)])
    names = [entry[3][1] for entry in client.command("SLOWLOG", "GET", 30) if entry[3][0] == b"GET"]
    assert names == [b"k%d" % i for i in reversed(range(20))], names


def test_resetstat_does_not_reset_metrics():
    """CONFIG RESETSTAT affects only INFO, because a Prometheus counter must never decrease."""
    server, port = metered_node()
    client = server.client()
    for _ in range(10):
        client.command("SET", "k", "v")
    assert client.command("CONFIG", "RESETSTAT") == "OK"
    assert "cmdstat_set" not in info(client, "commandstats")
    assert value(scrape(port), "kiwi_commands_total", command="set") == 10


def test_a_slow_disk_shows_in_the_metrics():
    """A temporarily slow disk shows in the Low breaker and in the log's sync times."""
    server, port = metered_node({**FAULTS, "metrics.rate-limit": 0, "runtime.breaker.min-failures": 4,
                                 "runtime.breaker.open-ms": 3600000, "runtime.breaker.timeout-low-ms": 1})
    operator = server.client()
    with server.client() as low:
        assert low.command("CLIENT", "PRIORITY", "LOW") == "OK"
        assert operator.command("FAULT.INJECT", "slow-disk", 100)
        families = wait_until("low opens", lambda: opened_low(low, port), 60, 0)
        assert value(families, "kiwi_breaker_opened_total", priority="low") == 1
        assert value(families, "kiwi_breaker_failures_total", priority="low", kind="timeout") >= 4
        assert value(families, "kiwi_breaker_state", priority="normal") == 0
        before = value(families, "kiwi_breaker_refused_total", priority="low")
        assert low.command("SET", "k", "v").startswith("TRYAGAIN")
        families = scrape(port)
        assert value(families, "kiwi_breaker_refused_total", priority="low") == before + 1
        slow = value(families, "kiwi_raft_log_sync_seconds", "_sum", node="1")
        assert slow >= 4 * 0.1, slow
        assert operator.command("FAULT.CLEAR") == 1


def opened_low(client, port):
    client.command("SET", "k", "v")
    families = scrape(port)
    return families if value(families, "kiwi_breaker_state", priority="low") == 1 else None


@pytest.mark.slow
def test_counters_stay_exact_while_pools_resize():
    """Threads start and stop under load and scrapes. Totals never decrease, and no count is lost."""
    server, port = metered_node({"metrics.rate-limit": 0})
    sent, stop = [0] * 4, threading.Event()

    def work(n):
        with server.client() as client:
            while not stop.is_set():
                client.pipeline([("SET", f"k{n}", "v"), ("GET", f"k{n}")] * 20)
                client.command("KEYS", "none")  # on a worker
                sent[n] += 20

    threads = [threading.Thread(target=work, args=(n,), daemon=True) for n in range(4)]
    for thread in threads:
        thread.start()
    last = 0
    with server.client() as client:
        for round_ in range(12):
            for pool in ("network", "storage"):
                size = 1 + round_ % 3
                assert client.command("CONFIG", "SET", f"runtime.{pool}-threads-max", 3,
                                      f"runtime.{pool}-threads-min", size) == "OK"
            for _ in range(5):
                total = value(scrape(port), "kiwi_commands_total", command="set")
                assert total >= last, "a counter fell"
                last = total
    stop.set()
    for thread in threads:
        thread.join()
    families = scrape(port)
    for command in ("set", "get"):
        assert value(families, "kiwi_commands_total", command=command) == sum(sent), command
    assert value(families, "kiwi_runtime_growths_total", runtime="storage") + value(
        families, "kiwi_runtime_threads_alive", runtime="storage") >= 1


def test_the_cookies_of_other_applications_are_ignored():
    _, port = metered_node({})
    cookies = "; ".join(f"name{i}={'x' * 1000}" for i in range(30))
    assert get(port, "/", {"Cookie": cookies})[0] == 200


def test_credentials_are_required_and_never_shown():
    """The token and the password appear in no output, and both can be changed."""
    secret, other = "s3cret-token", "an-other-one"
    server, port = metered_node({"metrics.token": secret, "metrics.password": "pa55-word", "metrics.user": "prom",
                                 "slowlog-log-slower-than": 0, "loglevel": "debug"})
    basic = base64.b64encode(b"prom:pa55-word").decode()
    for path in PATHS + ["/metrics", "/health", "/"]:
        for header in (None, {"Authorization": "Bearer wrong"}, {"Authorization": "Basic " + secret},
                       {"Authorization": "Basic ===="}, {"Authorization": "Basic YT\xffi"}):
            assert get(port, path, header)[0] == 401, (path, header)
    for header in ({"Authorization": f"Bearer {secret}"}, {"Authorization": f"Basic {basic}"}):
        parse(get(port, headers=header)[1])
    with server.client() as client:
        shown = client.command("CONFIG", "GET", "metrics.*")
        assert shown[shown.index(b"metrics.token") + 1] == b""
        assert shown[shown.index(b"metrics.password") + 1] == b""
        assert client.command("CONFIG", "SET", "metrics.token", other) == "OK"
        assert client.command("CONFIG", "SET", "password", "yet-an-other") == "OK"
        assert get(port, headers={"Authorization": f"Bearer {secret}"})[0] == 401
        assert get(port, headers={"Authorization": f"Basic {basic}"})[0] == 401
        assert get(port, headers={"Authorization": f"Bearer {other}"})[0] == 200
        # Two are valid at once, while scrapers switch from one to the other.
        assert client.command("CONFIG", "SET", "metrics.token", f"{other} {secret}") == "OK"
        for token in (secret, other):
            assert get(port, headers={"Authorization": f"Bearer {token}"})[0] == 200
        told = str(client.command("SLOWLOG", "GET", 100)) + str(client.command("INFO", "everything"))
    told += server.log.read_text()
    for word in (secret, other, "pa55-word", "yet-an-other", basic):
        assert word not in told, word


def test_requests_are_rate_limited():
    server, port = metered_node({"metrics.rate-limit": 5})
    answers = [get(port, "/health")[0] for _ in range(30)]
    assert answers[:5] == [200] * 5 and 429 in answers, answers
    with server.client() as client:
        assert client.command("CONFIG", "SET", "metrics.rate-limit", 0) == "OK"
        assert all(get(port, "/health")[0] == 200 for _ in range(30))
    assert value(scrape(port), "kiwi_metrics_requests_total", answer="limited") == answers.count(429)


@pytest.mark.parametrize("bind", ["0.0.0.0", "10.1.2.3"])
def test_a_public_address_requires_credentials(tmp_path, bind):
    said = Server({"dir": tmp_path / "data", "metrics.port": free_port(), "metrics.bind": bind}).refused_start()
    assert bind in said and "metrics.password" in said
    assert not (tmp_path / "data").exists()


def test_a_metrics_port_in_use_stops_the_start(node):
    assert "in use" in Server({"metrics.port": node.port}).refused_start()


def connect(port):
    sock = socket.create_connection(("127.0.0.1", port), timeout=20)
    sock.setblocking(True)
    return sock


@pytest.mark.slow
def test_hostile_http_clients_do_no_harm():
    """HTTP clients that send garbage, stay silent, trickle or never read do not affect the server's clients."""
    server, port = metered_node({"metrics.rate-limit": 0, "raft.fsync": "no"})
    client = server.client(timeout=10)
    rubbish = [b"\r\n\r\n", b"\0" * 1000, b"GET\r\n\r\n", b"x" * 200_000, b"GET / HTTP/9.9\r\n\r\n",
               b"GET /" + b"a" * 50_000 + b" HTTP/1.1\r\n\r\n", b"GET /../../etc/passwd HTTP/1.1\r\n\r\n",
               b"POST /metrics HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n" + b"y" * 100_000,
               b"GET /metrics HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nfff\r\n",
               b"GET /metrics HTTP/1.1\r\n" + b"A: b\r\n" * 5000 + b"\r\n",
               b"GET /metrics HTTP/1.1\r\nAuthorization: Basic " + b"=" * 7000 + b"\r\n\r\n",
               b"*1\r\n$4\r\nPING\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]
    for text in rubbish:
        with connect(port) as sock, contextlib.suppress(OSError):
            sock.sendall(text)
            sock.shutdown(socket.SHUT_WR)
            answer = sock.recv(65536)
            assert b"root:" not in answer
        assert client.command("PING") == "PONG"
    crowd = [connect(port) for _ in range(100)]
    for i, sock in enumerate(crowd):  # Some stay silent, some send half a request, and some never read.
        with contextlib.suppress(OSError):
            sock.sendall((b"", b"GET /metr", b"GET /metrics HTTP/1.1\r\n\r\n")[i % 3])
    end = time.monotonic() + 2
    while time.monotonic() < end:
        assert client.command("SET", "k", "v") == "OK"
        with contextlib.suppress(OSError):
            crowd[0].sendall(b"G")  # A slow trickle.
    for sock in crowd:
        sock.close()
    wait_until("the endpoint answers again", lambda: health(server)[0] == 200)
    assert server.alive()


@pytest.mark.slow
def test_a_node_without_a_leader_is_unhealthy(cluster):
    """The endpoint also must not hold up the shutdown."""
    port = free_port()
    lonely = cluster.followers()[0]
    lonely.stop()
    lonely.args["metrics.port"] = port
    lonely.start()
    wait_until("it knows the leader", lambda: get(port, "/health") == (200, "ok\n"), 20, 0.05)
    for server in cluster.servers:
        if server is not lonely:
            server.kill()
    wait_until("it misses the leader",
               lambda: "no-quorum: no leader is known" in str(unhealthy(port)), pause=0.1)
    lonely.stop()
    assert "work unfinished" not in lonely.log_tail()


@pytest.mark.slow
def test_a_leader_that_commits_nothing_is_unhealthy(start_cluster):
    """The followers answer heartbeats, but their disks accept no writes."""
    cluster = start_cluster(FAULTS | STEADY, metrics=True)
    leader = cluster.leader()
    port = leader.args["metrics.port"]
    assert get(port, "/health") == (200, "ok\n")
    for follower in cluster.followers():
        with follower.client() as client:
            reply = client.command("FAULT.INJECT", "fsync-error")
            assert not isinstance(reply, RespError), reply
    with leader.client() as writer:
        writer.send(encode("SET", "key", "value"))
        status, body = wait_until("it tells", lambda: unhealthy(port), 30, 0.1)
        assert status == 503 and "no majority of the members has stored a write" in body, (status, body)


def unhealthy(port):
    answer = get(port, "/health")
    return answer if answer[0] != 200 else None


def test_a_cluster_reports_replication_metrics(start_cluster):
    """The leader reports each follower's lag, and a follower also times its clients' writes."""
    cluster = start_cluster(STEADY, metrics=True)
    leader = cluster.leader()
    follower = cluster.followers()[0]
    ids = {s: str(i + 1) for i, s in enumerate(cluster.servers)}
    with follower.client() as client:
        for i in range(160):
            assert client.command("SET", f"k{i}", "v") == "OK"
    node = ids[leader]

    def arrived():  # The follower that the majority did not need may be later.
        shown = scrape(leader.metrics_port)
        return None if any(value(shown, "kiwi_raft_peer_match_index", node=node, peer=ids[server]) < 100
                           for server in cluster.servers if server is not leader) else shown

    families = wait_until("both followers have the writes", arrived, 30, 0.1)
    for server in cluster.followers():
        peer = ids[server]
        assert value(families, "kiwi_raft_link_up", node=node, peer=peer) == 1
        assert value(families, "kiwi_raft_link_bytes_total", node=node, peer=peer,
                     direction="out") > 1000
    assert value(families, "kiwi_raft_elections_won_total", node=node) >= 1
    assert value(families, "kiwi_raft_messages_total", node=node, type="append",
                 direction="out") >= 100
    theirs = scrape(follower.metrics_port)
    assert value(theirs, "kiwi_raft_leader", node=ids[follower]) == float(node)
    for stage, expected in (("propose", 1), ("commit", 1), ("fsync", 0), ("apply", 1)):
        count = value(theirs, "kiwi_command_stage_seconds", "_count", command="set", stage=stage)
        assert 9 * expected <= count <= 11 * expected, (stage, count)


def test_a_slow_follower_shows_in_its_replication_time(start_cluster):
    cluster = start_cluster(FAULTS | STEADY, metrics=True)
    leader, slow = cluster.leader(), cluster.followers()[0]

    def times(sample):
        return value(scrape(leader.metrics_port), "kiwi_raft_peer_replication_seconds", sample,
                     node=str(leader.id), peer=str(slow.id))

    def catch_up():
        wait_until("the follower has caught up", lambda: leader.members("lag_entries")[slow.id] == 0)

    catch_up()
    count, seconds = times("_count"), times("_sum")
    ok(slow.command("FAULT.INJECT", "slow-disk", 100))
    assert [leader.command("INCR", "n") for _ in range(3)] == [1, 2, 3]
    catch_up()
    assert times("_count") >= count + 3
    assert times("_sum") >= seconds + 0.3


@pytest.mark.smoke
def test_a_failover_shows_in_the_metrics(start_cluster):
    """The time without a leader includes the election timeout, and the old leader lacks only the new entries."""
    cluster = start_cluster({ELECTION: 1000, "raft.election-timeout-max-ms": 1400}, metrics=True)
    for _ in range(100):
        cluster.servers[0].command("INCR", "n")
    old, others = cluster.wait_serving(), cluster.followers()

    def figure(server, name, sample="", **labels):
        return value(scrape(server.metrics_port), name, sample, node=str(server.id), **labels)

    def leaderless():
        return sum(figure(server, "kiwi_raft_leaderless_seconds", "_sum") for server in others)

    before = leaderless()
    votes = {server: figure(server, "kiwi_raft_votes_received_total", answer="granted") for server in others}
    old.kill()
    new = cluster.leader(other_than=old)
    assert leaderless() >= before + 1.8, "each of the two has waited for the end of the lease"
    assert figure(new, "kiwi_raft_votes_received_total", answer="granted") >= votes[new] + 2, "a pre-vote and a vote"
    for _ in range(10):
        new.command("INCR", "n")
    assert 10 <= figure(new, "kiwi_raft_peer_lag_entries", peer=str(old.id)) < 50
    assert 10 <= new.members("lag_entries")[old.id] < 50


@pytest.mark.smoke
def test_errors_and_refused_peers_are_counted():
    """Errors are counted by code, and so are failed connections to the raft port."""
    server, port = metered_node({"raft.port": free_port(), "raft.bootstrap": "yes"})
    client = server.client()
    client.command("SET", "text", "x")
    client.command("HSET", "text", "f", "v")
    client.command("RAFT.NODE", "REMOVE", "9")
    before = value(scrape(port), "kiwi_raft_refused_total", node="1", error="corrupt")
    with socket.create_connection(("127.0.0.1", int(server.args["raft.port"])), timeout=10) as unauthenticated:
        unauthenticated.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert unauthenticated.recv(1) == b""
    families = scrape(port)
    assert before == 0 and value(families, "kiwi_raft_refused_total", node="1", error="corrupt") == 1
    assert value(families, "kiwi_errors_total", code="WRONGTYPE") == 1
    assert value(families, "kiwi_errors_total", code="ERR") == 1
    assert value(families, "kiwi_error_replies_total") == 2


def test_the_history_keeps_recent_samples():
    """INFO and RAFT.STATUS show a history of key figures, whose length is bounded."""
    server, _ = metered_node({"metrics.interval-ms": 100, "metrics.retention-seconds": 1})
    with server.client() as client:
        client.command("SET", "k", "v")
        wait_until("ten samples", lambda: len(history(client)) == 10, 20, 0.05)
        first = history(client)[0]
        wait_until("older ones go", lambda: first not in history(client), 20, 0.05)
        assert len(history(client)) == 10
        samples = client.command("RAFT.STATUS", "HISTORY")
        names = [name.decode() for name in samples[-1][::2]]
        assert len(samples) == 10 and "commit_index" in names, samples[-1]
        times = [sample[1] for sample in samples]
        assert times == sorted(set(times)), times
        assert samples[-1][2 * names.index("commit_index") + 1] >= 1
        assert "history_0" not in info(client, "everything"), "only when it is asked for"
        assert client.command("CONFIG", "SET", "metrics.retention-seconds", 2) == "OK"
        wait_until("more may stay", lambda: len(history(client)) > 10, 20, 0.05)


def history(client):
    return [line for name, line in info(client, "history").items() if name.startswith("history_")]


@pytest.mark.smoke
def test_the_document_lists_every_metric():
    """docs/metrics.md names every family with its type, labels and meaning, and no other."""
    server, port = metered_node()
    client = server.client()
    for _ in range(16):
        client.command("SET", "a", "1")
    for path in PATHS:
        families = scrape(port, path)
        section = DOCUMENT.read_text().split(f"\n## {path}\n")[1].split("\n## ")[0]
        rows = re.findall(r"^\| `(\w+)` \| (\w+) \| (.*?) \| (.*) \|$", section, re.MULTILINE)
        documented = {name: (kind, labels, text) for name, kind, labels, text in rows}
        assert set(documented) == set(families), "\n".join(
            f"{path}: only in one of the two: {n}" for n in set(documented) ^ set(families))
        for name, family in families.items():
            kind, labels, text = documented[name]
            assert (kind, text) == (family.type, family.help), f"| `{name}` | {family.type} | … | {family.help} |"
            named = set(labels.replace("`", "").replace(" ", "").split(",")) - {""}
            assert not family.samples or named == family.label_names(), (name, named)
