"""Commands that the reference server lacks or answers differently. The replies are from Valkey 9.1 or Redis 8.8."""
import shlex

import pytest

from testing import redis_diff, replication
from testing.resp import as_dict, error_of, ok
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

SYNTAX = "ERR syntax error"
WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
NO_DATABASE = "NOPERM No permissions to access database"
HELLO_DIGEST = "9555e8555c62dcfd"
# Group g has read four entries and acknowledged the second. Group h has read and acknowledged three.
STREAM = [*((f"XADD s {i} f v", f"{i}-0") for i in range(1, 7)), ("XGROUP CREATE s g 0", "OK"),
          ("XGROUP CREATE s h 3", "OK"), ("XREADGROUP GROUP g c COUNT 4 STREAMS s >", ...), ("XACK s g 2", 1)]
IDS = "EVAL \"local r = {} for i, e in ipairs(redis.call('XRANGE', 's', '-', '+')) do r[i] = e[1] end return r\" 0"
PENDING = "EVAL \"return redis.call('XPENDING', 's', 'g')[1]\" 0"
LAG = "EVAL \"return redis.call('XINFO', 'GROUPS', 's')[1][12]\" 0"
TRIANGLE = "BYPOLYGON 3 12 36 16 36 13 39"

# Each dialogue is a list of commands with their replies. An ellipsis stands for any reply.
VALKEY = {
    "set_ifeq": [
        ("SET k v IFEQ old", None), ("SET k old", "OK"), ("SET k v IFEQ other GET", "old"), ("GET k", "old"),
        ("SET k 12 IFEQ old EX 5000", "OK"), ("SET k nx IFEQ 12 KEEPTTL", "OK"), ("SET k v IFEQ nx GET", "nx"),
        ("TTL k", -1), ("SET k v NX IFEQ v", SYNTAX), ("SET k v IFEQ v XX", SYNTAX), ("SET k v IFEQ", SYNTAX),
        ("RPUSH l a", 1), ("SET l v IFEQ a", WRONG_TYPE), ("DELIFEQ l a", WRONG_TYPE), ("DELIFEQ k other", 0),
        ("SET gone v", "OK"), ("DELIFEQ gone v", 1), ("DELIFEQ gone v", 0)],
    "changes": [
        ("GEOADD g 13 38 a", 1), ("GEOSEARCH g FROMMEMBER b BYRADIUS 1 m", "ERR member b does not exist"),
        ("GETEX none EX 0", "ERR invalid expire time in 'getex' command"), ("RPUSH l 1 ''", 2),
        ("SORT l", "ERR One or more scores can't be converted into double"),
        ("ZADD z 0x10 m", "ERR value is not a valid float"), ("ZCOUNT g ' 1' 2", "ERR min or max is not a float"),
        ("MULTI", "OK"), ("WATCH l", "ERR Command 'watch' not allowed inside a transaction"), ("DISCARD", "OK")],
    "msetex": [
        ("MSETEX 2 a 1 b 2 PXAT 99999999999999", 1), ("MSETEX 2 b 3 c 4 NX", 0), ("MSETEX 2 b 3 c 4 XX", 0),
        ("MSETEX 2 b 3 c 4 KEEPTTL", 1), ("PEXPIRETIME b", 99999999999999), ("TTL c", -1), ("MSETEX 1 d 5 EX 5000", 1),
        ("MSETEX 1 a 1 PXAT 1", 1), ("MGET a b c", [None, "3", "4"]), ("MSETEX 2 a 1 b", SYNTAX),
        ("MSETEX 1 a 1 GET", SYNTAX), ("MSETEX 0 a 1", "ERR invalid numkeys value or out of range"),
        ("MSETEX 1 a 1 EX 0", "ERR invalid expire time in 'msetex' command"),
        ("COMMAND GETKEYS MSETEX 2 a 1 b 2 NX", ["a", "b"])],
    "scans_and_bits": [
        ("HSET h f v", 1), ("ZADD z 1 m", 1), ("HSCAN h 0 NOVALUES COUNT 5", ["0", ["f"]]),
        ("ZSCAN z 0 MATCH m* NOSCORES", ["0", ["m"]]),
        ("SCAN 0 NOVALUES", "ERR NOVALUES option can only be used in HSCAN"),
        ("HSCAN h 0 NOSCORES", "ERR NOSCORES option can only be used in ZSCAN"),
        ("SET k foobar", "OK"), ("BITCOUNT k 1", 22), ("BITCOUNT k -1", 4)],
    "polygons": [
        ("GEOADD g 13.361389 38.115556 in 15.087269 37.502669 out 14 36.5 low", 3),
        (f"GEOSEARCH g {TRIANGLE} ASC WITHDIST", [["low", "63887.9419"], ["in", "125811.2023"]]),
        (f"GEOSEARCHSTORE d g {TRIANGLE} STOREDIST", 2), ("ZCOUNT d 63887.9418 63887.942", 1),
        (f"GEOSEARCH g FROMMEMBER in {TRIANGLE}", SYNTAX), (f"GEOSEARCH g {TRIANGLE} BYRADIUS 1 m", SYNTAX),
        ("GEOSEARCH g BYPOLYGON 3 1 1 2 2 3", "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")],
    "lag": [
        *STREAM, (LAG, 2), ("XTRIM s MAXLEN 1", 5), ("XREADGROUP GROUP g c STREAMS s >", ...), (LAG, 0),
        ("XADD s 7 f v", "7-0"), ("XADD s 8 f v", "8-0"), ("XDEL s 7", 1), ("XREADGROUP GROUP g c STREAMS s >", ...),
        (LAG, 0)],
    "scripts": [
        ("EVAL 'return server.call(\"SET\", KEYS[1], redis.SERVER_NAME)' 1 k", "OK"), ("GET k", "valkey"),
        ("EVAL 'return {server == redis, _G[\"ser\" .. \"ver\"].SERVER_NAME}' 0", [1, "valkey"]),
        ("EVAL 'local t = os.clock() while os.clock() == t do end return os.clock() > t' 0", 1),
        ("FUNCTION LOAD '#!lua name=l\nserver.register_function(\"f\", function() return server.call(\"PING\") end)'",
         "l"), ("FCALL f 0", "PONG"), ("SCRIPT LOAD 'return 1'", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"),
        ("SCRIPT SHOW E0E1F9FABFC9D4800C877A703B823AC0578FF8DB", "return 1")],
    "databases": [
        ("ACL SETUSER u on nopass ~* &* +@all db=x", "ERR Error in ACL SETUSER modifier 'db=x': Syntax error"),
        ("ACL SETUSER u on nopass ~* &* +@all db=2,1 '(+get ~* db=3)' '(+select db=3)'", "OK"), ("AUTH u any", "OK"),
        ("GET k", NO_DATABASE), ("DBSIZE", NO_DATABASE), ("EVAL 'return 1' 0", NO_DATABASE), ("PUBLISH c m", 0),
        ("MOVE k 1", NO_DATABASE), ("SWAPDB 1 2", "OK"), ("SWAPDB 1 0", NO_DATABASE),
        ("MULTI", "OK"), ("SELECT 1", "QUEUED"), ("SET k v", "QUEUED"), ("EXEC", ["OK", "OK"]),
        ("SELECT 0", NO_DATABASE), ("MOVE k 0", NO_DATABASE), ("COPY k c DB 2 DB 0", NO_DATABASE),
        ("COPY k c DB 2", 1), ("FLUSHALL", NO_DATABASE),
        ("EVAL 'return redis.pcall(\"SELECT\", 0)' 0",
         "ERR ACL failure in script: No permissions to access database"),
        ("EVAL 'redis.call(\"SELECT\", 3) return {redis.acl_check_cmd(\"GET\", \"k\"), "
         "redis.acl_check_cmd(\"DEL\", \"k\")}' 0", [1, None]),
        ("MULTI", "OK"), ("SELECT 3", "QUEUED"), ("GET k", "QUEUED"), ("EXEC", ["OK", None])],
}
REDIS = {
    "comparisons": [
        ("SET k hello IFNE x", "OK"), ("SET k v IFNE hello", None), ("DIGEST k", HELLO_DIGEST), ("DIGEST none", None),
        (f"SET k v IFDNE {HELLO_DIGEST}", None), (f"SET k hello IFDEQ {HELLO_DIGEST.upper()} PX 5000000", "OK"),
        (f"SET new v IFDEQ {HELLO_DIGEST}", None), (f"SET new v IFDNE {HELLO_DIGEST} GET", None), ("GET new", "v"),
        ("SET k v IFDEQ 12", "ERR must be exactly 16 hexadecimal characters"), ("DELEX k IFEQ other", 0),
        ("DELEX k IF x", "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"),
        ("DELEX k IFEQ", "ERR wrong number of arguments for 'delex' command"), (f"DELEX k IFDEQ {HELLO_DIGEST}", 1),
        ("DELEX k IFNE x", 0), ("RPUSH l a", 1), ("DIGEST l", WRONG_TYPE),
        ("DELEX l IFNE x", "ERR Key should be of string type if conditions are specified"), ("DELEX l", 1)],
    "xdelex": [
        ("XDELEX s IDS 2 1 2", [-1, -1]), *STREAM, ("XDELEX s ACKED IDS 4 1 2 2 5", [2, 1, -1, 2]),
        ("XDELEX s IDS 2 1 9", [1, -1]), (PENDING, 3), ("XDELEX s IDS 2 1 3 DELREF", [-1, 1]), (PENDING, 1),
        ("XDELEX s IDS 2 4 x", "ERR Invalid stream ID specified as stream command argument"),
        ("XDELEX s IDS 2 4", "ERR The `numids` parameter must match the number of arguments"),
        ("XDELEX s IDS 0 4", "ERR Number of IDs must be a positive integer"),
        ("XDELEX s ACKED DELREF IDS 1 4", SYNTAX), (IDS, ["4-0", "5-0", "6-0"])],
    "xackdel": [
        *STREAM, ("XACKDEL s none IDS 1 1", [-1]), ("XACKDEL s g ACKED IDS 4 1 1 2 4", [1, -1, -1, 2]),
        ("XCLAIM s h c 0 3 FORCE JUSTID", ["3-0"]), ("XACKDEL s h DELREF IDS 1 3", [1]), (PENDING, 0),
        (IDS, ["2-0", "4-0", "5-0", "6-0"])],
    "trims": [
        *STREAM, ("XTRIM s MINID 6 ACKED", 1), (IDS, ["1-0", "3-0", "4-0", "5-0", "6-0"]),
        ("XTRIM s KEEPREF MAXLEN 4", 1), (PENDING, 3), ("XADD s DELREF MAXLEN 4 7 f v", "7-0"), (PENDING, 2),
        ("XADD s ACKED MAXLEN 0 8 f v", "8-0"), ("XTRIM s MAXLEN 2 DELREF", 3), (PENDING, 1), (IDS, ["7-0", "8-0"])],
}


def decoded(reply):
    if isinstance(reply, list):
        return list(map(decoded, reply))
    return reply.decode() if isinstance(reply, bytes) else reply


def play(client, dialogue):
    for line, expected in dialogue:
        reply = decoded(client.command(*shlex.split(line)))
        assert expected is ... or reply == expected, line


@pytest.mark.parametrize("name", [*VALKEY, *REDIS])
def test_replies_and_an_older_replica(node, client, reference, name):
    replication.follow(reference, node)
    play(client, (VALKEY | REDIS)[name])
    ok(node.command("SET", "end", 1))
    wait_until("the replica has all writes", lambda: reference.command("EXISTS", "end"))
    assert replication.differences(redis_diff.Client(node.port, 2), redis_diff.Client(reference.port, 2)) == []


def test_events(node, client):
    ok(client.command("CONFIG", "SET", "notify-keyspace-events", "KA"))
    play(client, STREAM)
    with node.client() as listener:
        listener.command("PSUBSCRIBE", "*")
        play(client, [(line, ...) for line in (
            "SETEX k 5000 keepttl", "SET k v IFEQ keepttl EX 5000", "MSETEX 1 k keepttl EX 5000",
            "MSETEX 1 k v KEEPTTL", "DELIFEQ k v", "XACKDEL s g ACKED IDS 1 4", "XDELEX s IDS 1 4",
            "XTRIM s MAXLEN 4 DELREF", "SADD end m")])
        expected = [*["set", "expire"] * 3, "set", "del", "xdel", "xtrim", "sadd"]
        assert [listener.read()[3].decode() for _ in expected] == expected


def test_a_wide_polygon_misses_nothing_and_its_work_is_bounded(client):
    places = [(x, y) for x in range(-175, 180, 25) for y in range(-80, 81, 20)]
    ok(client.command("GEOADD", "g", *(part for x, y in places for part in (x, y, f"{x} {y}"))))
    for west, south, east, north in ((-179, 75, 179, 85), (-180, -85, 180, 85), (170, -5, 180, 5), (-30, -85, 60, -70)):
        polygon = ("BYPOLYGON", 4, west, south, east, south, east, north, west, north)
        inside = sum(west < x < east and south < y < north for x, y in places)
        assert len(client.command("GEOSEARCH", "g", *polygon)) == inside
        assert client.command("GEOSEARCHSTORE", "d", "g", *polygon) == inside
    ok(client.command("CONFIG", "SET", "apply-work-limit", 1_000_000))
    assert "apply-work-limit" in error_of(client.command("GEOSEARCHSTORE", "d", "g", "BYPOLYGON", 24_000,
                                                         *(-170, -80, 170, -80, 0, 80) * 8000))


def test_databases_of_a_user_survive_a_restart(node):
    ok(node.command("ACL", "SETUSER", "u", "db=3,1,3", "+@json", "-ft.search", "(resetdbs)", "(db=1 alldbs)"))
    ok(node.command("SAVE"))
    node.kill()
    node.start()
    assert node.command("ACL", "LIST")[1] == (b"user u off sanitize-payload resetchannels db=1,3 -@all +@json "
                                              b"-ft.search (resetchannels resetdbs -@all) (resetchannels -@all)")


def test_exec_checks_the_database_in_which_a_command_really_runs(node, client):
    """A SELECT that fails, or that the user may no longer run, leaves the transaction in database 0."""
    for db, rule in ((99, "db=99"), (1, "-select")):
        ok(node.command("ACL", "SETUSER", "u", "on", "nopass", "~*", "+@all", f"db={db}"))
        play(client, [("AUTH u any", "OK"), ("MULTI", "OK"), (f"SELECT {db}", "QUEUED"), ("SET k v", "QUEUED")])
        ok(node.command("ACL", "SETUSER", "u", rule))
        assert "no permission to access database" in error_of(client.command("EXEC")[1])
    assert node.command("DBSIZE") == 0
    assert "database" in [as_dict(entry)["reason"] for entry in node.command("ACL", "LOG")]


def test_client_filters(node, client):
    with node.client() as other:
        play(other, [("CLIENT SETNAME other", "OK"), ("CLIENT SETINFO LIB-NAME lib", "OK"), ("SELECT 2", "OK"),
                     ("CLIENT CAPA redirect unknown", "OK"), ("CLIENT NO-TOUCH ON", "OK")])
        ours, theirs = client.command("CLIENT", "ID"), other.command("CLIENT", "ID")

        def listed(*filters):
            lines = ok(client.command("CLIENT", "LIST", "ID", ours, theirs, *filters)).splitlines()
            return [int(line.split()[0].removeprefix(b"id=")) for line in lines]

        for name, value in (("NAME", "other"), ("LIB-NAME", "lib"), ("DB", 2), ("CAPA", "r"), ("FLAGS", "T")):
            wait_until(f"{name} shows", lambda: listed(name, value) == [theirs])
            assert listed(f"NOT-{name}", value) == [ours]
        assert listed("IP", "127.0.0.1", "USER", "default", "NOT-ID", theirs) == [ours]
        assert listed("SKIPME", "yes", "NOT-TYPE", "pubsub") == [theirs]
        assert listed("IDLE", 100_000) == listed("MAXAGE", 100_000) == []
        play(client, [("CLIENT LIST FLAGS ?", "ERR Unknown flags found in the provided filter: ?"),
                      ("CLIENT KILL DB 16", "ERR DB number should be between 0 and 15"),
                      ("CLIENT KILL NOT-IDLE 1", SYNTAX), ("CLIENT KILL NAME other DB 0", 0),
                      ("CLIENT KILL NAME other DB 2", 1)])


def test_command_logs(client):
    def newest(log):
        _, _, amount, args, *_ = client.command("COMMANDLOG", "GET", 1, log)[0]
        return args[0], amount

    for length in (1 << 20, 5 << 20):  # The larger value is uploaded, and its reply is sent in portions.
        ok(client.command("SET", "k", "v" * length))
        assert newest("large-request") == (b"SET", length + 32)
        assert len(client.command("GET", "k")) == length
        name, amount = newest("large-reply")
        assert name == b"GET" and length <= amount <= length + 12
    play(client, [("COMMANDLOG LEN large-reply", 2), ("COMMANDLOG RESET large-reply", "OK"),
                  ("COMMANDLOG LEN large-reply", 0), ("CONFIG SET commandlog-large-request-max-len 1", "OK"),
                  ("COMMANDLOG LEN large-request", 1), ("CONFIG SET commandlog-execution-slower-than 0", "OK"),
                  ("COMMANDLOG LEN x", "ERR type should be one of the following: slow, large-request, large-reply"),
                  ("CONFIG SET slowlog-log-slower-than -1", "OK")])
    assert client.command("SLOWLOG", "GET") == client.command("COMMANDLOG", "GET", 10, "slow") != []


def test_an_intersection_takes_infinity_times_zero_as_valkey_does(client):
    play(client, [("ZADD a 7 m", 1), ("ZADD b inf m 1 n", 2)])
    for aggregate, weight, score in (("SUM", 1, b"0"), ("MIN", 1, b"7"), ("MAX", -1, b"-7")):
        command = ("ZINTER", 2, "a", "b", "WEIGHTS", weight, 0, "AGGREGATE", aggregate, "WITHSCORES")
        assert client.command(*command) == [b"m", score]
