"""`kiwi-ctl top`, the status page and HOTKEYS find large keys, hot keys and busy clients (docs/guides/operate.md)."""
import base64
import contextlib
import json
import pathlib
import threading
import unicodedata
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


def test_a_second_report_does_not_repeat_the_first(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (asked, other) = cluster.wait_serving(), cluster.followers()
    ok(leader.command("ACL", "SETUSER", "shop", "on", ">secret", "+@all", "~*"))
    keys = top(asked)["memory"]["keys"]
    with other.client() as client:
        assert client.pipeline([("AUTH", "shop", "secret"), ("SET", "key", 1)]) == ["OK", "OK"]
        report = top(asked)
    assert report["memory"]["keys"] == keys + 1
    assert [row["connections"] for row in report["users"] if row["name"] == "shop"] == [1]


def test_top_sees_the_calls_of_all_members(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (asked, busy) = cluster.wait_serving(), cluster.followers()
    with leader.client() as client:
        client.pipeline([("SET", f"app:session:{i}", "x" * 1000, "EX", 9999) for i in range(2000)])
        client.pipeline([("SET", f"user:{i}:cart", "x" * 400) for i in range(1000)])
        client.pipeline([("SELECT", 3), ("SET", "large\x1b", "x" * 1_200_000), ("DEBUG", "SLEEP", 0.3)])
    # The asked node scans its own keys, so it must have them all beforehand.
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


def test_top_names_the_users_of_all_members(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (asked, other) = cluster.wait_serving(), cluster.followers()
    idle = [f"idle{i}" for i in range(12)]
    with contextlib.ExitStack() as stack:
        def log_in(node, user):
            client = stack.enter_context(node.client())
            ok(client.command("AUTH", user, "pass"))
            return client
        for user in "leaky", "slow", "denied", *idle:
            ok(leader.command("ACL", "SETUSER", user, "on", ">pass", "~*", "+@all", "-@admin"))
        for user in idle:
            log_in(leader, user)
        for node in [leader, other] * 20:
            log_in(node, "leaky")
        with log_in(other, "slow") as client:
            client.command("EVAL", "for i = 1, 10000000 do end return redis.call('SET', KEYS[1], 1)", 1, "key")
        denied = log_in(other, "denied")

        def refusals_are_counted():
            assert error_of(denied.command("CONFIG", "GET", "port")).startswith("NOPERM")
            report = top(asked)
            return any(row["name"] == "denied" and row["refusals_per_second"] for row in report["users"]) and report
        report = wait_until("top counts the refusals", refusals_are_counted)
    users = {row["name"]: row for row in report["users"]}
    assert len(users) == 10 and {"leaky", "denied"} <= set(names(report["users"][:3]))
    assert (users["leaky"]["connections"], users["leaky"]["refused"], users["leaky"]["heavy_nodes"]) == (40, 0, 0)
    assert {(row["node"], row["user"]) for row in report["slow"] if row["command"].startswith("eval")} == {
        (f"node {node.id}", "slow") for node in cluster.servers}


def test_top_shows_each_users_share_of_the_time(node):
    ok(node.command("ACL", "SETUSER", "busy", "on", ">pass", "+@all"))
    with repeating(node, ("AUTH", "busy", "pass"), ("EVAL", "for i = 1, 1000000 do end", 0)):
        def busiest():
            row = max(top(node)["users"], key=lambda row: row["share_percent"])
            return row["name"] == "busy" and row["share_percent"] > 50 and row["calls_per_second"] > 0
        wait_until("the busy user has most of the time", busiest)


def test_slowlog_names_the_user_only_on_request(start_node):
    node = start_node({"slowlog-log-slower-than": 0})
    ok(node.command("ACL", "SETUSER", "app", "on", ">pass", "~*", "+@all"))
    with node.client() as client:
        client.pipeline([("AUTH", "app", "pass"), ("SET", "key", 1)])
    with node.client() as client:
        named, plain = client.pipeline([("SLOWLOG", "GET", -1, "WITHUSERS"), ("SLOWLOG", "GET", -1)])
    entry = next(entry for entry in named if entry[3][0] == b"SET")
    assert entry[6:] == [b"app"] and entry[:6] in plain


def test_top_shows_text_as_text_in_aligned_columns(node, client):
    ok(client.command("MSET", "größe", "x" * 9000, "用户", "x" * 8000, "a\u202eb\x1b[2J", "x" * 7000))
    ok(client.command("SET", b"\xff", "x" * 6000))
    ok(client.command("MSET", *(word for i in range(2000) for word in (f"商品{chr(0x5000 + i % 1000)}{i}", 1))))
    ok(client.command("ACL", "SETUSER", "büro\x1b", "on", ">pass", "+@all"))
    ok(client.command("AUTH", "büro\x1b", "pass"))
    with repeating(node, ("AUTH", "büro\x1b", "pass"), ("EVAL", "for i = 1, 1000000 do end", 0)):
        text = succeeded(ctl("--timeout", 120, "top", node=node, timeout=150))
    assert '\n"büro\\x1b" ' in text and "\n商品 " in text and "\x1b" not in text
    rows = text.partition("\nlarge key")[2].splitlines()[1:5]
    assert [row.split()[0] for row in rows] == ["größe", "用户", r'"a\xe2\x80\xaeb\x1b[2J"', r'"\xff"']
    assert len({sum(1 + (unicodedata.east_asian_width(c) == "W") for c in row.partition("string")[0])
                for row in rows}) == 1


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
    assert not any(word in anonymous for word in ("public", "127.0", "worker", "viewer", "default"))
    assert "viewer" not in get(node.metrics_port, "/page/metrics", TOKEN)[1]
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


def test_info_names_other_users_only_to_those_who_may_list_clients(node):
    ok(node.command("ACL", "SETUSER", "neighbour", "on", ">pass"))
    for rules, visible in (["+@all", "-@admin"], False), (["+client|list"], True):
        ok(node.command("ACL", "SETUSER", "app", "on", ">pass", *rules))
        with node.client() as app:
            ok(app.command("AUTH", "app", "pass"))
            for section in "userstats", "everything":
                assert (b"neighbour" in app.command("INFO", section)) == visible
    assert node.command("ACL", "LOG") == []
