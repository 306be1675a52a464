"""Whatever a server writes can be read back, and the copy then behaves like the original.

The random tests run one fixed seed. `make verify SUITE=durability` runs them with ever new seeds.
"""
import contextlib
import random
import subprocess
import time

import pytest

from random_state import LIMITS, StateBuilder, sealed
from testing import paths
from testing.cluster import STEADY, Cluster, create, wait_equal
from testing.ctl import ctl, succeeded
from testing.ports import free_port
from testing.redis_diff import comparable_scores, without_times
from testing.replication import without_fields, without_redis_8
from testing.resp import error_of, fetch_backup, ok, pairs
from testing.server import ConfiguredServer, Server
from testing.suites import by_depth

DATABASES = 16
NO_SYNC = {"raft.fsync": "no"}


# --- data ---

def keys_of(client):
    """Yields each database that has keys, with these keys, while that database is selected."""
    for db in range(DATABASES):
        if keys := client.pipeline([("SELECT", db), ("KEYS", "*")])[1]:
            yield db, sorted(keys)
    ok(client.command("SELECT", 0))


def describe(client, *reads):
    """Returns the contents of all keys, and the replies of `reads` for each key.

    It leaves out the times in streams. It also drops the sign of a zero score, as a compact encoding does in Redis.
    """
    state = {"functions": client.command("FUNCTION", "LIST", "WITHCODE")}
    for db, keys in keys_of(client):
        for key, kind in zip(keys, client.pipeline([("TYPE", key) for key in keys])):
            read = {"stream": ("XINFO", "STREAM", key, "FULL", "COUNT", 0),
                    "zset": ("ZRANGE", key, 0, -1, "WITHSCORES")}.get(kind, ("DEBUG", "DIGEST-VALUE", key))
            value, *others = client.pipeline([read, *((*other, key) for other in reads)])
            if kind == "stream":  # The RDB file for replicas does not say whether a consumer was ever active.
                value = without_fields(value, b"active-time")
            state[db, key] = [without_times(comparable_scores(ok(value))), *others]
            if kind == "hash" and reads:
                fields = sorted(client.command("HKEYS", key))
                state[db, key].append(client.command("HPEXPIRETIME", key, "FIELDS", len(fields), *fields))
    return state


def as_in_rdb(state):
    """The RDB file has the format of Redis 7.0, which lacks idempotent producers and released entries."""
    def is_stream(held):
        return isinstance(held[0], list) and b"last-generated-id" in held[0]
    return {place: [without_redis_8(held[0]), *held[1:]] if place != "functions" and is_stream(held) else held
            for place, held in state.items()}


def copy_by_restart(original, folder):
    ok(original.command("RAFT.CHECKPOINT"))
    original.pause()
    subprocess.run(["cp", "-r", original.folder, folder], check=True)
    original.resume()
    return Server(NO_SYNC, folder=folder).start()


def copy_by_backup(original, folder):
    with original.client() as client:
        fetch_backup(client, folder)
    return Server({"restore-from": folder, **NO_SYNC}).start()


def copy_by_dump(original, _):
    copy = Server(NO_SYNC).start()
    with original.client() as source, copy.client() as target:
        ok(target.command("FUNCTION", "RESTORE", source.command("FUNCTION", "DUMP")))
        for db, keys in keys_of(source):
            ok(target.command("SELECT", db))
            for key in keys:
                expiry, payload = source.pipeline([("PEXPIRETIME", key), ("DUMP", key)])
                assert target.command("RESTORE", key, max(expiry, 0), payload, "ABSTTL") == "OK", (key, payload)
    return copy


def copy_by_rdb(original, file):
    succeeded(subprocess.run([paths.reference("redis-cli"), "-p", str(original.port), "--rdb", file],
                             capture_output=True, timeout=60, check=False))
    copy = Server(NO_SYNC).start()
    succeeded(ctl("import", file, node=copy))
    return copy


def check_copies(seed, folder):
    with Server(NO_SYNC) as original, original.client() as client:
        builder = StateBuilder(client, seed)
        builder.build(3000)
        assert builder.accepted_mutations > 0
        copies = {make.__name__: make(original, folder / make.__name__)
                  for make in (copy_by_restart, copy_by_backup, copy_by_dump, copy_by_rdb)}
        limits = client.command("CONFIG", "GET", *LIMITS)
        before = describe(client, ["PEXPIRETIME"])
        writes = builder.repeatable_writes(1000)
        replies = client.pipeline(writes)
        after = describe(client)
    for name, copy in copies.items():
        kept = as_in_rdb if name == copy_by_rdb.__name__ else dict
        with copy.client() as client:
            ok(client.command("CONFIG", "SET", *limits))
            assert kept(describe(client, ["PEXPIRETIME"])) == kept(before), name
            for write, wanted, reply in zip(writes, replies, client.pipeline(writes)):
                assert comparable_scores(reply) == comparable_scores(wanted), (name, write)
            assert kept(describe(client)) == kept(after), name
            assert client.command("DEBUG", "RELOAD") == "OK", name
        copy.close()


def check_members(seed, _):
    """Members share the clock and the random numbers, so all writes must agree, and so must the order of elements."""
    with Cluster(STEADY | NO_SYNC) as cluster, cluster.leader().client() as client:
        restarted, lagging = cluster.followers()
        builder = StateBuilder(client, seed)
        lagging.stop()
        builder.build(1500)
        cluster.compact_logs()
        lagging.start()  # It needs a snapshot.
        wait_equal(cluster.servers)
        restarted.stop()
        restarted.start()
        builder.build(1500)
        wait_equal(cluster.servers)
        states = []
        for member in cluster.servers:
            with member.client() as reader:
                states.append(describe(reader, ["PEXPIRETIME"], ["OBJECT", "ENCODING"], ["DUMP"]))
        assert states[1] == states[0] and states[2] == states[0]


# --- users and options ---

ODD_TEXT = [b"", b"a", b"*", b'"', b"'", b'"a"', b"\\", b"\\x41", b"#", b";", b"(", b")", b"=", b"[x]", b"|", b"\xff",
            b"\x01", b" ", b" ;", b"\t", b"\n", b"\r", b"\0", b"\nuser intruder on nopass", b"L" * 300]
ODD_VALUES = [0, 1, -1, 2, 100, 2 ** 31 - 1, 2 ** 63 - 1, "1gb", "10%", "yes", "no", "L" * 16_000]


def odd_text(chance):
    return b"".join(chance.choices(ODD_TEXT, k=chance.choice([1, 1, 2, 3])))


def add_odd_users(client, chance):
    def rule():
        return chance.choice([chance.choice([b"~", b"%R~", b"%W~", b"%RW~", b"&", b"+select|"]) + odd_text(chance),
                              chance.choice([b"+@read", b"-@all", b"+@all", b"-get", b"+config|get", b"%RW~*"])])

    def selector():
        quoted = [b'"%s"' % b"".join(b"\\x%02x" % byte for byte in rule()) for _ in range(chance.randrange(3))]
        return b"(%s)" % b" ".join(quoted)

    def flag():
        return chance.choice([b"on", b"off", b"nopass", b">" + odd_text(chance), b"skip-sanitize-payload"])
    users = [odd_text(chance) for _ in range(40)]
    replies = client.pipeline([("ACL", "SETUSER", chance.choice(users), chance.choice([rule, rule, selector, flag])())
                               for _ in range(400)])
    assert replies.count("OK") > 50


def check_acl_file(seed, folder):
    file = folder / "users.acl"
    file.touch()
    with Server({"aclfile": file, **NO_SYNC}) as server, server.client() as client:
        add_odd_users(client, random.Random(seed))
        users = client.command("ACL", "LIST")
        assert client.pipeline([("ACL", "SAVE"), ("ACL", "LOAD"), ("ACL", "LIST")]) == ["OK", "OK", users]
    with Server({"aclfile": file}) as fresh:
        assert fresh.command("ACL", "LIST") == users


def check_config_file(seed, _):
    chance = random.Random(seed)
    args = {"runtime.breaker.enabled": "no"} | ({"raft.port": free_port()} if seed % 2 else {})
    server = ConfiguredServer(chance.choice(["", "[network]\n"]), args)
    with contextlib.closing(server), create([server.start(wait=False)]).client() as client:
        add_odd_users(client, chance)
        # Other values of these options would lock the test out, or make it fail on a slow machine.
        names = sorted(pairs(client.command("CONFIG", "GET", "*")).keys() -
                       {b"bind", b"port", b"requirepass", b"maxclients", b"timeout", b"maxmemory-clients",
                        b"runtime.breaker.enabled", b"shutdown-timeout"})
        client.pipeline([("CONFIG", "SET", name, value) for name in chance.sample(names, len(names))
                         for value in chance.sample([*ODD_VALUES, odd_text(chance), odd_text(chance)], 4)])
        password = b"p" + odd_text(chance)
        ok(client.command("CONFIG", "SET", "requirepass", password))
        reads = [("ACL", "LIST"), *(("CONFIG", "GET", name) for name in names)]
        wanted = client.pipeline(reads)
        assert client.command("CONFIG", "REWRITE") == "OK"
        server.stop()
        with server.open_for("default", password) as restarted:
            assert restarted.pipeline(reads) == wanted


CHECKS = [check_copies, check_members, check_acl_file, check_config_file]


@pytest.mark.parametrize("check", CHECKS)
def test_a_random_state_is_read_back(check, request, tmp_path):
    check(request.config.option.seed or 1, tmp_path)


@pytest.mark.suite("durability")
@pytest.mark.parametrize("check", CHECKS)
def test_many_random_states_are_read_back(check, request, seed, tmp_path):
    end = time.monotonic() + (request.config.option.seconds or by_depth(180, 600)) / len(CHECKS)
    while time.monotonic() < end:
        print(f"--seed={seed}")
        folder = tmp_path / str(seed)
        folder.mkdir()
        check(seed, folder)
        subprocess.run(["rm", "-r", folder], check=True)
        seed += 1


# --- states that once could not be read ---

def stream_steps(text):
    """XSETID refuses to go below the greatest deleted id, unless an earlier one has lowered that id."""
    return [step.split() for step in text.replace("XSETID", "XSETID s 9 MAXDELETEDID 0-1; XSETID").split(";")]


@pytest.mark.parametrize("leaf_entries", [2, 100])
@pytest.mark.parametrize("steps", [
    "XADD s 1 f v; XADD s 9 f v; XDEL s 9; XSETID s 1; XADD s 2 f v; XADD s 3 f v; XADD s 9 f v",
    "XADD s 5 f v; XADD s 9 f v; XDEL s 9; XTRIM s MINID 6; XSETID s 1; XADD s 5 f v; XADD s 6 f v",
    "XADD s 5 f v; XADD s 9 f v; XDEL s 9; XTRIM s MINID 6; XSETID s 1; XADD s 2 f v",
], ids=["below a deleted entry", "at the start of an emptied leaf", "before an emptied leaf"])
def test_xsetid_may_go_below_deleted_entries(client, steps, leaf_entries):
    ok(client.command("CONFIG", "SET", "stream-node-max-entries", leaf_entries))
    for step in stream_steps(steps):
        ok(client.command(*step))
    ids = [f"{step.split()[2]}-0".encode() for step in steps.split("XSETID")[1].split(";")[1:]]
    ok(client.command("RESTORE", "copy", 0, client.command("DUMP", "s")))
    ok(client.command("DEBUG", "RELOAD"))
    for key in "s", "copy":
        assert [entry[0] for entry in client.command("XRANGE", key, "-", "+")][-len(ids):] == ids
        ok(client.command("XGROUP", "CREATE", key, "g", 0))
        assert client.command("XCLAIM", key, "g", "c", 0, 1, *ids, "FORCE", "JUSTID")[-len(ids):] == ids


def test_a_stream_that_redis_wrote_after_xsetid_is_restored(client, reference):
    for step in stream_steps("XADD s 1 f v; XADD s 9 f v; XDEL s 9; XSETID s 1; XADD s 2 f v"):
        ok(reference.command(*step))
    ok(client.command("RESTORE", "s", 0, reference.command("DUMP", "s")))
    assert client.command("XRANGE", "s", "-", "+") == reference.command("XRANGE", "s", "-", "+")


def test_a_restored_stream_may_end_below_a_deleted_entry(client):
    for step in "XADD s 1 f v; XADD s 9 f v; XDEL s 9".split(";"):
        ok(client.command(*step.split()))
    body = client.command("DUMP", "s")[:-8]
    lowered = body.replace(b"\xff\x01\x09\x00", b"\xff\x01\x01\x00")  # The end of the leaf, length, last id.
    ok(client.command("RESTORE", "s", 0, sealed(lowered), "REPLACE"))
    assert client.command("XADD", "s", 2, "f", "v") == b"2-0"
    ok(client.command("DEBUG", "RELOAD"))


def test_a_user_of_the_command_line_may_also_be_in_the_rewritten_file():
    server = ConfiguredServer("", {"user": "bob on nopass +get"}).start()
    ok(server.command("CONFIG", "REWRITE"))
    server.stop()
    assert server.start().command("ACL", "USERS") == [b"bob", b"default"]


def test_a_user_named_like_a_comment_is_rewritten():
    server = ConfiguredServer("[network]\n", {}).start()
    ok(server.command("ACL", "SETUSER", "#", "on"))
    ok(server.command("CONFIG", "REWRITE"))


def test_config_rewrite_overrides_an_included_default_user(tmp_path):
    (tmp_path / "users.conf").write_text("user default on nopass ~* &* +@all\n")
    server = ConfiguredServer(f"include {tmp_path}/users.conf\n", {}).start()
    ok(server.command("CONFIG", "SET", "timeout", 55))
    ok(server.command("CONFIG", "REWRITE"))
    server.stop()
    assert server.start().command("CONFIG", "GET", "timeout")[1] == b"55"


def test_config_rewrite_refuses_a_file_that_contradicts_the_command_line():
    server = ConfiguredServer("", {"runtime.storage-threads-max": 2}).start()
    ok(server.command("CONFIG", "SET", "runtime.storage-threads-max", 4, "runtime.storage-threads-min", 3))
    assert "would not start" in error_of(server.command("CONFIG", "REWRITE"))
    server.stop()
    server.start()


def test_a_server_starts_with_min_replicas_to_write(start_node):
    assert error_of(start_node({"min-replicas-to-write": 1}).command("SET", "a", 1)).startswith("NOREPLICAS")
