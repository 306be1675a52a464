"""Each user's load is counted, and a user that floods a node steps back by itself (docs/guides/sharing.md)."""
import contextlib
import re
import threading
import time

import pytest

from testing.ctl import ctl, succeeded
from testing.exposition import get, scrape, value
from testing.ports import free_port
from testing.resp import RespError, encode, error_of, info, ok, unanswered
from testing.shards import Shards
from testing.wait import join_all, wait_until
from testing.workers import busy_worker

SLOW_WRITE = "for i = 1, 300000 do end return redis.call('INCR', KEYS[1])"
CONNECTIONS = 24


def add_users(node, *names, rules=()):
    for name in names:
        ok(node.command("ACL", "SETUSER", name, "on", ">pw", "~*", "&*", "+@all", *rules))


def login(node, user, **options):
    client = node.client(**options)
    wait_until("the user has reached the node", lambda: client.command("AUTH", user, "pw") == "OK")
    return client


def user_stats(node):
    """Returns the figures of INFO userstats by user."""
    with node.client() as client:
        lines = [dict(pair.split("=") for pair in line.split(",")) for line in info(client, "userstats").values()]
    return {line.pop("name"): {key: int(number) for key, number in line.items()} for line in lines}


def heavy(node):
    return {name for name, line in user_stats(node).items() if line["heavy"]}


def await_heavy(node, users, meanwhile):
    wait_until(f"exactly {users} step back", lambda: (meanwhile(), heavy(node))[1] == users)


@contextlib.contextmanager
def in_threads(count, step):
    """Repeats step(i) in each of `count` threads."""
    done = threading.Event()

    def repeat(i):
        while not done.is_set():
            step(i)

    threads = [threading.Thread(target=repeat, args=(i,)) for i in range(count)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        join_all(threads)


@contextlib.contextmanager
def flood(nodes, user, commands=None, key="job", connections=CONNECTIONS):
    """Keeps each connection busy. The counts that one connection gets must rise, whatever its priority does."""
    commands = commands or [("EVAL", SLOW_WRITE, 1, key)] * 2
    clients = [login(nodes[i % len(nodes)], user) for i in range(connections)]
    counts = [0] * connections

    def step(i):
        for reply in clients[i].pipeline(commands):
            assert not isinstance(reply, RespError)
            if isinstance(reply, int):
                assert reply > counts[i]
                counts[i] = reply

    with in_threads(connections, step):
        yield


@contextlib.contextmanager
def flood_of_reads(node, user, connections=8):
    """Saturates an event loop with GETs. Python would be too slow if it encoded each command and parsed each reply."""
    requests, replies = encode("GET", "missing") * 1000, b"$-1\r\n" * 1000
    clients = [login(node, user) for _ in range(connections)]
    readers = [client.sock.makefile("rb") for client in clients]

    def step(i):
        clients[i].send(requests)
        assert readers[i].read(len(replies)) == replies

    with in_threads(connections, step):
        yield


def calls_passed(client, key="job"):
    """Returns how many calls of the flood are usually applied between two writes of `client`."""
    counts = [client.command("INCRBY", key, 0) for _ in range(10)]
    return sorted(b - a for a, b in zip(counts, counts[1:]))[4]


def await_overtaking(client, key="job"):
    """In one queue with the flood, each write would wait for nearly all its connections."""
    wait_until("the client's writes pass the flood", lambda: calls_passed(client, key) < CONNECTIONS / 4, 20)


def script_of_us(node, us):
    """Returns a script like SLOW_WRITE that takes about this long, whatever the build."""
    add_users(node, "clock")
    client = login(node, "clock")
    totals = [(client.command("EVAL", "for i = 1, 30000 do end", 0), user_stats(node)["clock"]["usec"])[1]
              for _ in range(10)]
    return SLOW_WRITE.replace("300000", str(30000 * us // min(b - a for a, b in zip(totals, totals[1:]))))


# ---- counting

@pytest.mark.smoke
def test_requests_bytes_connections_and_refusals_are_counted(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.rate-limit": 0})
    add_users(node, "shop", "idle", rules=["-del", "maxclients=1"])
    shop = login(node, "shop")
    before = user_stats(node)["shop"]
    commands = [("SET", "k", "v"), ("GET", "k"), ("EVAL", "for i = 1, 100000 do end", 0)]
    assert shop.pipeline(commands) == ["OK", b"v", None]
    after = user_stats(node)["shop"]
    grown = {key: after[key] - before[key] for key in after}
    assert grown.pop("usec") > 0
    assert grown == {"connections": 0, "requests": 3, "bytes_in": sum(len(encode(*each)) for each in commands),
                     "bytes_out": len("+OK\r\n$1\r\nv\r\n$-1\r\n"), "refused": 0, "heavy": 0}

    assert error_of(shop.command("DEL", "k")).startswith("NOPERM")
    assert "max number of clients" in error_of(node.client().command("AUTH", "shop", "pw"))
    ok(node.command("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 1))
    assert error_of(shop.command("SET", "k", "w")).startswith("OOM")
    assert error_of(shop.command("INCR")).startswith("ERR")
    stats, metrics = user_stats(node), scrape(node.metrics_port)
    assert (stats["shop"]["refused"], stats["shop"]["connections"]) == (3, 1)
    assert set(stats["idle"].values()) == {0}
    for metric, key in (("connections", "connections"), ("requests_total", "requests"), ("refusals_total", "refused"),
                        ("heavy", "heavy")):
        assert value(metrics, f"kiwi_user_{metric}", user="shop") == stats["shop"][key]
    assert value(metrics, "kiwi_user_bytes_total", user="shop", direction="out") == stats["shop"]["bytes_out"]
    assert abs(1e6 * value(metrics, "kiwi_user_seconds_total", user="shop") - stats["shop"]["usec"]) < 2
    assert b"userstat_0:" in node.command("INFO", "all") and b"userstat_0:" not in node.command("INFO")


def test_names_stay_text_and_labels_are_bounded(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.rate-limit": 0})
    odd, many = 'zoë,a=b:"\x01', [f"tenant{i}" for i in range(110)]
    admin = node.client()
    assert set(admin.pipeline([("ACL", "SETUSER", name, "on", "nopass", "+@all") for name in (odd, *many)])) == {"OK"}
    client = node.client()
    for name in (odd, *many):
        assert client.pipeline([("AUTH", name, "any"), ("PING",)]) == ["OK", "PONG"]

    def labels():
        return re.findall(r'kiwi_user_heavy{user="(.*)"}', get(node.metrics_port)[-1])

    assert set(user_stats(node)) == {"default", 'zoë\\x2ca\\x3db\\x3a"\\x01', *many}
    assert len(labels()) == 101 and "other users" in labels()
    assert admin.command("ACL", "DELUSER", odd, *many) == 111
    assert (set(user_stats(node)), labels()) == ({"default"}, ["default", "other users"])
    add_users(node, "tenant0")
    assert user_stats(node)["tenant0"]["requests"] == 0
    login(node, "tenant0")
    assert "tenant0" in labels()


def test_every_node_counts_the_time_of_a_write(start_cluster):
    cluster = start_cluster()
    leader, (follower, other) = cluster.wait_serving(), cluster.followers()
    add_users(leader, "shop")
    assert login(follower, "shop").command("EVAL", SLOW_WRITE, 1, "job") == 1
    for node in (leader, other):
        wait_until("the node has counted the script", lambda: user_stats(node).get("shop", {}).get("usec", 0) > 300)
        assert user_stats(node)["shop"]["requests"] == 0


# ---- stepping back

def test_top_shows_who_has_stepped_back(node):
    add_users(node, "job", "shop")
    shop = login(node, "shop")
    with flood([node], "job"), in_threads(1, lambda _: shop.command("GET", "cart")):
        wait_until("top names the job first", lambda: re.search(
            r"stepped back\njob .* on 1 node\n(.*\n)*shop .* no\n", succeeded(ctl("top", node=node))), 120)


@pytest.mark.smoke
def test_a_flood_steps_back_and_returns(node):
    add_users(node, "job", "shop")
    shop, idle = login(node, "shop"), login(node, "job")
    with flood([node], "job"):
        await_heavy(node, {"job"}, lambda: shop.command("GET", "cart"))
        await_overtaking(shop)
        assert re.search(r"\bpriority=heavy\b", idle.command("CLIENT", "INFO").decode())
        assert idle.command("CLIENT", "PRIORITY") == b"normal"
        assert error_of(shop.command("CLIENT", "PRIORITY", "heavy"))
        assert error_of(node.command("ACL", "SETUSER", "shop", "priority=heavy"))
    await_heavy(node, set(), lambda: (shop.command("GET", "cart"), idle.command("GET", "cart")))


@pytest.mark.parametrize("commands", [[("SORT", "list", "LIMIT", 0, 1)], [("SET", "large", "x" * 500_000)],
                                      [("EVAL_RO", "for i = 1, 300000 do end", 0)]],
                         ids=["sort", "large-values", "read-scripts"])
def test_each_kind_of_flood_is_recognised_even_from_the_default_user(node, commands):
    add_users(node, "shop")
    node.command("RPUSH", "list", *range(20000, 0, -1))
    shop = login(node, "shop")
    with flood([node], "default", commands, connections=8):
        await_heavy(node, {"default"}, lambda: shop.command("GET", "cart"))


def test_a_flood_of_pipelines_is_recognised(node):
    add_users(node, "shop")
    shop, clients = login(node, "shop"), [node.client() for _ in range(8)]
    # Python would be slower than the node if it encoded each command and parsed each reply.
    depth, counts = 5000, [0] * len(clients)
    silent = encode("CLIENT", "REPLY", "OFF") + encode("INCR", "job") * depth + encode("CLIENT", "REPLY", "ON")

    def step(i):
        clients[i].send(silent + encode("INCR", "job"))
        assert clients[i].read() == "OK"
        before, counts[i] = counts[i], clients[i].read()
        assert counts[i] > before + depth

    with in_threads(len(clients), step):
        await_heavy(node, {"default"}, lambda: shop.command("GET", "cart"))


def test_two_floods_both_step_back(node):
    add_users(node, "job", "report", "shop")
    shop = login(node, "shop")
    with flood([node], "job"), flood([node], "report", connections=8):
        await_heavy(node, {"job", "report"}, lambda: shop.command("GET", "cart"))
        await_overtaking(shop)


def test_applications_of_equal_weight_get_equal_shares(node):
    add_users(node, "left", "right")
    with flood([node], "left", key="left", connections=8), flood([node], "right", key="right", connections=8):
        def requests():
            stats = user_stats(node)
            return [stats[user]["requests"] for user in ("left", "right")]

        wait_until("both run at normal", lambda: min(requests()) > 100 and not heavy(node))
        before = requests()
        wait_until("they have run for long", lambda: sum(requests()) > sum(before) + 400)
        left, right = (count - old for count, old in zip(requests(), before))
        assert 0.7 < left / right < 1.4 and not heavy(node)


def test_monitoring_and_other_priorities_make_nobody_step_back(node):
    add_users(node, "job", "exporter")
    add_users(node, "batch", rules=["priority=low"])
    add_users(node, "urgent", rules=["priority=high"])
    ok(node.command("ACL", "SETUSER", "default", ">pw"))
    exporter, batch, urgent, stranger = *(login(node, name) for name in ("exporter", "batch", "urgent")), node.client()
    scrapes = [("PING",), ("INFO", "all"), ("CLIENT", "LIST"), ("CONFIG", "GET", "maxmemory"), ("DBSIZE",)]

    def visit():
        assert not any(isinstance(reply, RespError) for reply in exporter.pipeline(scrapes))
        assert error_of(stranger.command("GET", "k")).startswith("NOAUTH")
        batch.command("GET", "k")
        assert "heavy=1" not in str(info(exporter, "userstats"))
        return int(urgent.command("GET", "job") or 0)

    with flood([node], "job"):
        wait_until("the flood has run for long", lambda: visit() > 400)
        wait_until("one GET of another user is enough",
                   lambda: (exporter.command("GET", "k"), "heavy=1" in str(info(exporter, "userstats")))[1])


def test_a_health_check_holds_a_busy_user_back_only_for_a_moment(node):
    add_users(node, "job", "check")
    check = login(node, "check")

    def is_heavy():
        return "heavy=1" in str(info(check, "userstats"))

    def returns_soon():
        wait_until("the user runs at normal", lambda: not is_heavy())
        wait_until("a check makes it step back", lambda: (ok(check.command("SET", "health", 1)), is_heavy())[1])
        time.sleep(2)  # A steady user would be remembered for five seconds.
        return not is_heavy()

    with flood([node], "job", connections=4):
        wait_until("it has returned before the next check", returns_soon, 40)


@pytest.mark.parametrize("options, rules", [({}, ["priority=high"]), ({"runtime.priority.enabled": "no"}, [])],
                         ids=["high-user", "priorities-off"])
def test_the_operator_has_the_last_word(start_node, options, rules):
    node = start_node(options)
    add_users(node, "job", rules=rules)
    add_users(node, "shop")
    shop = login(node, "shop")

    def visit():
        assert not heavy(node)
        return int(shop.command("GET", "job") or 0)

    with flood([node], "job", connections=8):
        wait_until("the flood has run for long", lambda: visit() > 400)


@pytest.mark.exclusive
def test_a_heavy_user_comes_before_a_low_job(node):
    """Runs alone, because on a starved node, Low's floor is too small to answer within its timeout."""
    add_users(node, "job", "shop")
    add_users(node, "batch", rules=["priority=low"])
    shop = login(node, "shop")
    script = script_of_us(node, 3000)  # With a sanitizer, 200 calls of SLOW_WRITE outlast Low's timeout.
    with flood([node], "job", [("EVAL", script, 1, "job")] * 2), \
            flood([node], "batch", [("EVAL", script, 1, "low")] * 2):
        await_heavy(node, {"job"}, lambda: shop.command("GET", "cart"))
        before = [int(count or 0) for count in shop.command("MGET", "job", "low")]

        def grown():
            return [int(count or 0) - old for count, old in zip(shop.command("MGET", "job", "low"), before)]

        wait_until("both have run", lambda: grown()[0] > 200 and grown()[1] > 0)
        assert grown()[0] > 3 * grown()[1]


def test_blocked_clients_are_served_in_their_order(node):
    add_users(node, "job", "shop")
    shop, waiters = login(node, "shop"), [login(node, user) for user in ("job", "shop", "job", "shop")]
    with flood([node], "job", connections=8):
        await_heavy(node, {"job"}, lambda: shop.command("GET", "cart"))
        for i, waiter in enumerate(waiters):
            waiter.send(encode("BLPOP", "queue", 0))
            wait_until("it blocks", lambda: (shop.command("GET", "cart"),
                                             info(shop, "clients")["blocked_clients"])[1] == str(i + 1))
        assert login(node, "job").command("RPUSH", "queue", 0, 1, 2, 3) == 4
        assert [waiter.read()[1] for waiter in waiters] == [b"0", b"1", b"2", b"3"]


@pytest.mark.slow
def test_a_flood_stays_back_while_a_lighter_user_waits(start_node):
    node = start_node({"runtime.storage-threads-max": 1})
    add_users(node, "job", "shop")
    shop = login(node, "shop")
    with flood_of_reads(node, "job"), busy_worker(node) as operator:
        def flood_is_heavy():
            return "heavy=1" in str(info(operator, "userstats"))

        wait_until("it steps back for a steady user",
                   lambda: (shop.command("GET", "cart"), "steps back" in node.log.read_text())[1])
        shop.send(encode("SORT", "list", "BY", "weight*"))
        until = time.monotonic() + 6  # Longer than a request is remembered.
        while time.monotonic() < until:
            assert flood_is_heavy() and unanswered(shop)
            time.sleep(0.1)
    assert shop.read() == []


@pytest.mark.exclusive
def test_timeouts_refuse_only_their_user_even_at_anothers_first_request(node):
    """Runs alone, because the scripts that reach the log before the circuit opens would stall a starved node."""
    add_users(node, "job", "shop")
    shop, errors = login(node, "shop"), []
    script = script_of_us(node, 20_000)

    def impatient(_):
        with node.client() as client, contextlib.suppress(TimeoutError):
            ok(client.command("AUTH", "job", "pw"))
            client.sock.settimeout(0.4)
            reply = client.command("EVAL", script, 1, "job")
            if isinstance(reply, RespError):
                errors.append(reply)
                time.sleep(0.05)

    with in_threads(40, impatient):
        wait_until("the sole user opens normal", lambda: info(shop, "runtime")["breaker_normal"] == "open")
        wait_until("the user meets the circuit of heavy", lambda: (ok(shop.command("SET", "cart", 1)),
                                                                   any("priority heavy" in each for each in errors))[1])
    job = login(node, "job")
    wait_until("its queue has drained, and it is served again", lambda: job.command("SET", "k", 1) == "OK")
    stats = user_stats(node)
    assert stats["job"]["refused"] >= len(errors) and stats["shop"]["refused"] == 0


@pytest.mark.parametrize("flood_on, victim_on", [([1], 0), ([0, 1, 2], 1)], ids=["follower", "spread"])
def test_a_writer_on_another_node_passes_the_flood(start_cluster, flood_on, victim_on):
    cluster = start_cluster()
    nodes = [cluster.wait_serving(), *cluster.followers()]
    add_users(nodes[0], "job", "shop")
    shop = login(nodes[victim_on], "shop")
    with flood([nodes[i] for i in flood_on], "job"):
        for i in flood_on:
            await_heavy(nodes[i], {"job"}, lambda: shop.command("SET", "cart", 1))
        await_overtaking(shop)


def test_a_reader_on_another_node_makes_the_flood_step_back(start_cluster):
    cluster = start_cluster()
    leader, follower = cluster.wait_serving(), cluster.followers()[0]
    add_users(leader, "job", "shop")
    shop = login(follower, "shop")
    with flood([leader], "job", connections=8):
        await_heavy(leader, {"job"}, lambda: shop.command("GET", "cart"))


def test_a_user_steps_back_only_on_the_shard_that_it_floods():
    with Shards() as shards:
        for name in ("job", "shop"):
            shards.admin("ACL", "SETUSER", name, "on", ">pw", "~*", "+@all")
        flooded, quiet, key = shards.leader(0), shards.leader(1), shards.key_on(0)
        shop = login(flooded, "shop")
        login(quiet, "job").command("GET", shards.key_on(1))
        with flood([flooded], "job", key=key):
            await_heavy(flooded, {"job"}, lambda: shop.command("GET", key))
            await_overtaking(shop, key)
            assert not heavy(quiet)
