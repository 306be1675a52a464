"""`kiwi-ctl top`, the status page and HOTKEYS find large keys, hot keys and busy clients (docs/guides/operate.md)."""
import base64
import contextlib
import json
import pathlib
import threading
import uuid

import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, succeeded
from testing.exposition import get
from testing.ports import free_port
from testing.resp import as_dict, error_of, ok
from testing.shards import key_slot
from testing.wait import join_all, wait_until

TOKEN = {"Authorization": "Bearer the-token"}


@contextlib.contextmanager
def repeating(node, *commands):
    done = threading.Event()

    def run():
        with node.client() as client:
            ok(client.command("CLIENT", "SETNAME", "worker"))
            while not done.wait(0.01):
                client.pipeline(commands)
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        join_all([thread])


def top(node, *login):
    return json.loads(succeeded(ctl("--json", "--timeout", 120, *login, "top", node=node, timeout=150)))


def names(rows):
    return [row["name"] for row in rows]


def test_top_sees_the_calls_of_all_members(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (asked, busy) = cluster.wait_serving(), cluster.followers()
    with leader.client() as client:
        client.pipeline([("SET", f"app:session:{i}", "x" * 1000, "EX", 9999) for i in range(2000)])
        client.pipeline([("SET", f"user:{i}:cart", "x" * 400) for i in range(1000)])
        client.pipeline([("SELECT", 3), ("SET", "large\x1b", "x" * 1_200_000), ("DEBUG", "SLEEP", 0.3)])
    # The asked node scans its own keys once in ten seconds, so it must have them all beforehand.
    ok(leader.command("SET", "warm", 1))
    keys = asked.command("DBSIZE") + 1
    with repeating(busy, *[("GET", "hot")] * 20, ("SET", "warm", 1)):
        report = wait_until("top finds the hot key", lambda: (found := top(asked))["hot_keys"] and found)
        assert "app:session:" in succeeded(ctl("top", node=asked))
    assert report["missing"] == [] and report["memory"]["keys"] == keys
    sessions, unprefixed, users = report["prefixes"][:3]
    assert (sessions["name"], sessions["keys"], sessions["persistent_bytes"]) == ("app:session:", 2000, 0)
    assert (users["name"], users["keys"], users["persistent_bytes"]) == ("user:", 1000, users["bytes"])
    assert (unprefixed["name"], unprefixed["db"]) == ('""', 3)
    assert (report["large_keys"][0]["name"], report["large_keys"][0]["db"]) == ('"large\\x1b"', 3)
    assert report["hot_keys"][0]["name"] == "hot" and "get" in names(report["commands"])
    assert "127.0.0.1 user=default name=worker" in names(report["clients"])
    assert ("debug", f"node {leader.id}") in [(row["command"], row["node"]) for row in report["slow"]]

    busy.kill()
    wait_until("top names the missing member", lambda: top(asked)["missing"] == [f"node {busy.id}"], 60)


def test_prefixes_come_from_the_keys(node, client, chance):
    kinds = {"celery-task-meta-": lambda: uuid.UUID(bytes=chance.randbytes(16)),
             ":1:views.decorators.cache.cache_page.": lambda: chance.randbytes(16).hex() + ".en-us.UTC",
             "laravel_cache_": lambda: base64.b64encode(chance.randbytes(18)).decode(),
             "PHPSESSID": lambda: chance.randbytes(16).hex(),
             "tenant/": lambda: f"{chance.randrange(20)}/{chance.getrandbits(64)}",
             "order": lambda: f"{chance.getrandbits(64):030}",
             "": lambda: str(uuid.UUID(bytes=chance.randbytes(16))).upper()}
    for prefix, make_id in kinds.items():
        ok(client.command("MSET", *(word for _ in range(2000) for word in (f"{prefix}{make_id()}", 1))))
    assert {row["name"].strip('"'): row["keys"] for row in top(node)["prefixes"]} == dict.fromkeys(kinds, 2000)


def test_top_covers_all_shards(start_shards):
    shards = start_shards()
    assert key_slot("hot") < 8192 <= key_slot("large")
    first, second = shards.leader(0), shards.leader(1)
    for leader in (first, second):
        ok(leader.command("DEBUG", "POPULATE", 5000, "item"))
    ok(second.command("SET", "large", "x" * 100_000))
    with repeating(first, ("GET", "hot")):
        report = wait_until("top finds the hot key", lambda: (found := top(second))["hot_keys"] and found)
    assert report["memory"]["keys"] == shards.count_keys() == 5001
    assert [report[rows][0]["name"] for rows in ("prefixes", "large_keys", "hot_keys")] == ["item:", "large", "hot"]


def test_names_appear_only_for_a_user_who_may_read_them(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.token": "the-token"})
    ok(node.command("MSET", "public:1", "x" * 100, "secret:1", "x" * 1000))
    ok(node.command("ACL", "SETUSER", "viewer", "on", ">pass", "%R~public:*", "%W~*", "+get", "+raft.top", "+hotkeys"))
    ok(node.command("ACL", "SETUSER", "app", "on", ">pass", "~*", "+@read"))
    for path in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm"):
        with contextlib.suppress(OSError):  # The thread may have ended.
            assert path.read_text() != "kiwi-top\n"

    def page(login=None):
        extra = {"Kiwi-Login": base64.b64encode(login).decode()} if login else {}
        return get(node.metrics_port, "/page/top", TOKEN | extra)
    with repeating(node, ("MGET", "public:1", "secret:1")):
        report = wait_until("top finds both keys", lambda: len(
            (found := top(node, "--user", "viewer", "--password", "pass"))["hot_keys"]) == 2 and found)
        status, anonymous = page()
        assert names(json.loads(page(b"viewer:pass")[1])["large_keys"]) == [None, "public:1"]
    assert names(report["prefixes"]) == [None, "public:"] and "secret" not in json.dumps(report)
    assert status == 200 and "mget" in anonymous
    assert not any(word in anonymous for word in ("public", "127.0", "worker"))
    assert get(node.metrics_port, "/page/top")[0] == 401
    assert page(b"app:pass")[0] == page(b"viewer:wrong")[0] == page(b"default:")[0] == 403
    assert {as_dict(entry)["username"] for entry in node.command("ACL", "LOG")} == {"viewer", "default"}
    wait_until("a guesser is refused", lambda: "failed logins" in page(b"viewer:wrong")[1], pause=0)

    ok(node.command("HOTKEYS", "START", "METRICS", 1, "NET"))
    node.command("MGET", "public:1", "secret:1")
    with node.client() as client:
        _, (session,) = client.pipeline([("AUTH", "viewer", "pass"), ("HOTKEYS", "GET")])
    assert as_dict(session)["by-net-bytes"][::2] == [b"public:1"]


def test_a_session_of_hotkeys_spans_the_members(cluster):
    one, two, three = cluster.wait_serving(), *cluster.followers()
    assert one.command("HOTKEYS", "GET") is one.command("HOTKEYS", "STOP") is None
    ok(one.command("HOTKEYS", "START", "METRICS", 2, "CPU", "NET", "COUNT", 2))
    assert "already in progress" in error_of(two.command("HOTKEYS", "START", "METRICS", 1, "CPU"))
    assert "stop tracking first" in error_of(two.command("HOTKEYS", "RESET"))
    ok(two.command("SET", "a", "x" * 1000))
    ok(one.command("SET", "b", "x" * 1500))
    ok(one.command("SET", "c", "x"))
    assert three.command("GET", "a")
    ok(three.command("HOTKEYS", "STOP"))
    assert one.command("GET", "b")

    def ranking():
        session = as_dict(two.command("HOTKEYS", "GET")[0])
        assert (session["tracking-active"], session["selected-slots"]) == (0, [[0, 16383]])
        return session["by-net-bytes"]
    wait_until("the bytes of both nodes are summed", lambda: ranking() == [b"a", 2063, b"b", 1534])
    ok(one.command("HOTKEYS", "RESET"))
    ok(one.command("HOTKEYS", "START", "METRICS", 1, "CPU", "DURATION", 1))
    wait_until("it stops by itself", lambda: as_dict(two.command("HOTKEYS", "GET")[0])["tracking-active"] == 0)


@pytest.mark.parametrize("words, error", [
    ("", "METRICS parameter is required"), ("METRICS 3 CPU NET", "count must be > 0 and <= 2"),
    ("METRICS 2 CPU", "does not match"), ("METRICS 1 DISK", "no valid metrics"),
    ("METRICS 2 CPU CPU", "more than once"),
    ("METRICS 1 CPU COUNT 65", "between 1 and 64"), ("METRICS 1 CPU SAMPLE 0", "must be positive"),
    ("METRICS 1 CPU SLOTS 1 5", "non-cluster mode"), ("METRICS 1 CPU OTHER", "syntax error")])
def test_hotkeys_refuses_what_redis_refuses(client, words, error):
    assert error in error_of(client.command("HOTKEYS", "START", *words.split()))
