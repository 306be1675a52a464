"""The JSON commands reply as in Redis 8, refuse bad input without a trace, and documents are keys like any other."""
import json
import shlex

import pytest
import redis

from testing import replication
from testing.cluster import STEADY
from testing.ctl import ctl, succeeded
from testing.resp import as_dict, encode, error_of, ok
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

MB = 1 << 20
DOCUMENT = '{"n":1,"d":2.5,"s":"é","t":true,"z":null,"a":[1,2.0,"x",[3]],"o":{"n":2,"a":[]}}'
NO_KEY = "-ERR could not perform this operation on a key that doesn't exist"
NO_PATH = "-ERR Path does not exist"
OVER_BUDGET = "ERR the command exceeds apply-work-limit or apply-growth-limit"
# Each line runs on a new DOCUMENT at the key k. It has commands, each followed by its reply: in RESP2, and then in
# RESP3 if that differs. An error begins with "-", a status with "+", and other strings are bulk strings.
REPLIES = [
    ("GET k", DOCUMENT), ("GET k $", f"[{DOCUMENT}]"), ("GET none $", None), ("GET none $[", None), ("GET k n", "1"),
    ("GET k $..n", "[1,2]"), ("GET k ..n", "1"), ("GET k $.x", "[]"), ("GET k .x", NO_PATH), ("GET k a[-1][0]", "3"),
    ("GET k $.a.[0]", "[1]"), ("GET k .n o.n .n", '{".n":1,"o.n":2}'), ("GET k .n $.x", '{".n":[1],"$.x":[]}'),
    ("GET k .n .x", NO_PATH), ("GET k NOESCAPE .s", '"é"'), ("GET string", "-Existing key has wrong Redis type"),
    ("GET k INDENT > NEWLINE / SPACE _ $.o", '[/>{/>>"n":_2,/>>"a":_[]/>}/]'),
    ("GET k INDENT", "-ERR wrong number of arguments for 'json.get' command"),
    ("GET k $.a[0", "-Error occurred at position 6 of the path, expected ',' or ']'"),
    ("MGET k none string k $.n", ["[1]", None, None, "[1]"]), ("MGET k .x", [None]), ("MGET k o.n", ["2"]),
    ("TYPE k", "object", ["object"]), ("TYPE k .x", None, [None]), ("TYPE none $", None, [None]),
    ("TYPE k $.*", (types := ["integer", "number", "string", "boolean", "null", "array", "object"]), [types]),
    ("STRLEN k $['s','n']", [2, None]), ("STRLEN k .x", NO_PATH), ("STRLEN none", None), ("STRLEN none $", NO_KEY),
    ("STRLEN k .n", "-WRONGTYPE wrong type of path value - expected string"),
    ("ARRLEN k $..a", [4, 0]), ("ARRLEN k ..a", 4), ("ARRLEN k .x", NO_PATH), ("ARRLEN none", None),
    ("ARRLEN k", NO_PATH + " or not an array"), ("ARRLEN none $", NO_KEY),
    ("OBJLEN k", 7), ("OBJLEN k .x", None), ("OBJLEN none", None), ("OBJLEN none $", NO_PATH + " or not an object"),
    ("OBJLEN k .n", "-WRONGTYPE wrong type of path value - expected object"),
    ("OBJKEYS k $['o','n']", [["n", "a"], None]), ("OBJKEYS k .x", None), ("OBJKEYS none $", NO_KEY),
    ("OBJKEYS k .n", NO_PATH + " or not an object"),
    ("ARRINDEX k a 2", -1), ("ARRINDEX k a 2.0", 1), ("ARRINDEX k $.* [3]", [None] * 5 + [3, None]),
    ("ARRINDEX k a 1 1", -1), ("ARRINDEX k a [3] 99", 3), ("ARRINDEX k a [3] 0 -1", -1), ("ARRINDEX k a 1 -99 0", 0),
    ("ARRINDEX none $ 1", NO_PATH), ("ARRINDEX k n 1", "-WRONGTYPE wrong type of path value - expected array"),
    ("ARRINDEX k a 1 x", "-Couldn't parse as integer"),
    ("RESP k o", ["+{", "n", 2, "a", ["+["]]), ("RESP k $['d','t','z']", ["2.5", "+true", None], [2.5, "+true", None]),
    ("RESP none", None), ("RESP k .x", NO_PATH),
    ("DEBUG MEMORY k $.n", [2]), ("DEBUG MEMORY none", 0), ("DEBUG MEMORY none $", []),
    ("SET k $ 1 NX", None), ("SET none $ 1 XX", None), ("SET none $.a 1 XX", None), ("SET k $.n 1 NX", None),
    ("SET k $.x 1 XX", None), ("SET k $.x.y 1", None), ("SET k $.n.y 1", None),
    ("SET k $ 1 NX XX", "-ERR syntax error"),
    ("SET none $.a 1", "-ERR new objects must be created at the root"), ("SET k $..x 1", "-Err wrong static path"),
    ("SET k $.a[4] 1", "-ERR array index out of range"), ("SET string $ 1", "-Existing key has wrong Redis type"),
    ("SET k $.o.x-1 5; GET k o", '{"n":2,"a":[],"x-1":5}'), ("SET k $..n 0; GET k $..n", "[0,0]"),
    ("SET k $a 1; SET k .7 2; GET k $['$a','7']", "[1,2]"),
    ('SET k $ {"a":1,"b":2,"a":3}; GET k', '{"a":3,"b":2}'),
    ("SET k $ [1e15,1e16,0.00001,1.5e-7,-0.0,1E2,-1e-300,18446744073709551615]; GET k",
     "[1000000000000000.0,1e16,0.00001,1.5e-7,-0.0,100.0,-1e-300,18446744073709551615]"),
    (r'SET k $ "\u0000\u001f\/\b\u007f\ud83d\ude00"; GET k', '"\\u0000\\u001f/\\b\x7f😀"'),
    ('SET k $ {"1":[18446744073709551616,"18446744073709551616"]}; GET k $.1',
     '[[1.8446744073709552e19,"18446744073709551616"]]'),
    ("MSET none $ {} none $.a 1 k $.n 5; MGET none k $['a','n']", ["[1]", '[[1,2.0,"x",[3]],5]']),
    ("MSET k $ 1 none", "-ERR wrong number of arguments for 'json.mset' command"),
    ('MERGE k $.o {"n":null,"b":{"c":null}}; GET k o', '{"a":[],"b":{}}'), ("MERGE k $.n null; GET k n", "null"),
    ('MERGE none $ {"a":null}; GET none', '{"a":null}'), ("MERGE k $.x.y 1", None),
    ('SET k $ {"b":{"b":1}}; MERGE k $..b {"f":3}; GET k', '{"b":{"b":{"f":3},"f":3}}'),
    ("DEL k $..n", 2), ("DEL k $..*", 7), ("DEL k $.x", 0), ("DEL none", 0), ("FORGET k; GET k", None),
    ("DEL k $.*; GET k", None), ("DEL k $.a[0,0,-1]; GET k a", '[2.0,"x"]'),
    ("CLEAR k $.*", 4), ("CLEAR k; GET k", "{}"), ("CLEAR k $.o.a", 0), ("CLEAR none", NO_KEY),
    ("TOGGLE k $['t','n']", [0, None]), ("TOGGLE k t", "false"), ("TOGGLE k n", NO_PATH + " or not a bool"),
    ("NUMINCRBY k $['n','s','d'] 1.5", "[2.5,null,4.0]", [2.5, None, 4.0]), ("NUMINCRBY k ..n 1", "3", [2, 3]),
    ("NUMINCRBY k .x 1", NO_PATH + " or does not contains a number", []), ("NUMINCRBY none $ 1", NO_KEY),
    ("NUMINCRBY k n true", "-bad input number"), ("NUMMULTBY k d 1e308", "-result is not a number"),
    ("NUMINCRBY k n 9007199254740992", "9007199254740993", [9007199254740993]),
    ("NUMMULTBY k o.n 18446744073709551615", "3.6893488147419103e19", [2.0 ** 65]),
    ('STRAPPEND k $["s","n"] "ab"', [4, None]), ('SET k $ "a"; STRAPPEND k "b"', 2),
    ("STRAPPEND k s 1", "-WRONGTYPE wrong type of path value - expected string"),
    ('STRAPPEND k "a"', NO_PATH + " or not a string"),
    ("ARRAPPEND k $..a 1 2", [6, 2]), ("ARRAPPEND k ..a 1", 1), ("ARRAPPEND k n 1", NO_PATH + " or not an array"),
    ("ARRINSERT k a -1 8 9; GET k a", '[1,2.0,"x",8,9,[3]]'), ("ARRINSERT k a 5 0", "-ERR index out of bounds"),
    ("ARRPOP k $..a", ["[3]", None]), ("ARRPOP k a -99", "1"), ("ARRPOP k a 99", "[3]"), ("ARRPOP k o.a", None),
    ("ARRTRIM k $..a 1 -2", [2, 0]), ("ARRTRIM k a 4 9", 0), ("ARRTRIM k a 0 -99", 1), ("ARRTRIM none $ 0 0", NO_KEY),
]


def shown(reply):
    if isinstance(reply, list):
        return list(map(shown, reply))
    if isinstance(reply, str):
        return ("+" if type(reply) is str else "-") + reply
    return reply.decode() if isinstance(reply, bytes) else reply


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_are_those_of_redis(client, protocol):
    ok(client.command("HELLO", protocol))
    wrong = []
    for line, *replies in REPLIES:
        commands = [f"JSON.{command}".split() for command in line.split("; ")]
        *others, reply = client.pipeline([("DEL", "none"), ("SET", "string", 1), ("JSON.SET", "k", "$", DOCUMENT),
                                          *commands])
        list(map(ok, others))
        if repr(shown(reply)) != repr(replies[-1] if protocol == 3 else replies[0]):
            wrong.append((line, reply))
    assert not wrong


def test_redis_py_works_with_its_default_settings(node):
    with redis.Redis(port=node.port) as library:
        documents = library.json()
        assert documents.set("k", ".", {"name": "é", "tags": [], "n": 1})
        assert documents.arrappend("k", "$.tags", "a", {"b": None}) == [2]
        assert (documents.numincrby("k", ".n", 0.5), documents.strappend("k", "x", ".name")) == (1.5, 3)
        assert documents.mget(["k", "none"], ".") == [{"name": "éx", "tags": ["a", {"b": None}], "n": 1.5}, None]
        assert [module["name"] for module in library.info()["modules"]] == ["ReJSON", "search"]


# --- bad input ---

def nested(depth):
    return "[" * depth + "]" * depth


def test_bad_input_changes_nothing(start_node):
    client = start_node({"storage.apply-work-limit": 1_000_000}).client()
    ok(client.command("JSON.SET", "k", "$", f'{{"arrays":[[1,2],[]],"numbers":[1,1e308],"deep":{nested(127)}}}'))
    ok(client.command("JSON.SET", "wide", "$", json.dumps([0] * 100)))
    before = client.command("DEBUG", "DIGEST")
    explosion = "$" + "..*" * 12
    for error, *command in [
        ("invalid JSON", "JSON.SET", "k", "$", '{"a":1,}'), ("invalid JSON", "JSON.SET", "k", "$", b'"\xff"'),
        ("invalid JSON", "JSON.SET", "k", "$", b"\xef\xbb\xbf1"), ("invalid JSON", "JSON.SET", "k", "$", 10 ** 400),
        ("invalid JSON", "JSON.ARRAPPEND", "k", "$.arrays", 1, ""), ("UTF-8", "JSON.SET", "k", b"$.\xff", 1),
        ("recursion", "JSON.SET", "k", "$", nested(129)), ("recursion", "JSON.SET", "k", "$", nested(100_000)),
        ("recursion", "JSON.SET", "k", "$.new", nested(128)), ("recursion", "JSON.ARRAPPEND", "k", "$..*", "[]"),
        ("recursion", "JSON.MERGE", "k", "$.deep" + "[0]" * 126, '{"a":{}}'),
        ("64 MB", "JSON.SET", "wide", "$[*]", json.dumps("x" * MB)),
        ("out of bounds", "JSON.ARRINSERT", "k", "$.arrays[*]", 1, 0),
        ("not a number", "JSON.NUMMULTBY", "k", "$.numbers[*]", 10),
        ("at the root", "JSON.MSET", "k", "$", 1, "none", "$.a", 1),
        ("parent does not exist", "JSON.MSET", "wide", "$", 1, "k", "$.x.y", 1),
        ("FORMAT", "JSON.GET", "k", "FORMAT", "EXPAND"),
        ("regular expressions", "JSON.DEL", "k", "$[?(@ =~ 'a')]"),
        ("64 levels", "JSON.DEL", "k", "$" + "[?@" * 65 + "]" * 65),
        ("64 levels", "JSON.GET", "k", "$[?" + "(" * 100_000), (OVER_BUDGET, "JSON.GET", "k", explosion),
        (OVER_BUDGET, "JSON.DEL", "k", explosion), (OVER_BUDGET, "JSON.GET", "k", "INDENT", " " * MB),
        (OVER_BUDGET, "JSON.CLEAR", "k", "$" + "..[?@" * 20 + "]" * 20),
    ]:
        assert error in error_of(client.command(*command)), shlex.join(map(str, command))[:100]
    assert client.command("DEBUG", "DIGEST") == before


def test_a_filter_matches_patterns(client):
    woods = [{"s": "Red Oak", "p": "k$"}, {"s": "pine 2", "p": "("}, {"s": 2}, {"s": "é"}, {"s": "a" * 100_000}]
    ok(client.command("JSON.SET", "k", "$", json.dumps([wood | {"id": n} for n, wood in enumerate(woods)])))
    for test, ids in (('@.s =~ "(?i)oak"', [0]), ("@.s=~'oak'", []), (r'@.s =~ "\\d"', [1]), ('@.s =~ "^.$"', [3]),
                      ("@.s =~ @.p", [0]), ('!(@.s =~ "")', [2]), ("@.s =~ 2", []), ('@.s =~ "(a+)+b"', []),
                      ("||".join(f'@.s =~ "{n}"' for n in range(20)), [1])):
        assert json.loads(ok(client.command("JSON.GET", "k", f"$[?({test})].id"))) == ids, test
    assert client.command("JSON.MGET", "k", "none", "$[?@.s =~ 'pi'].id") == [b"[1]", None]
    for error, pattern in (("RE2", "("), ("RE2", "a" * 9000), (OVER_BUDGET, "[ab]{1000}" * 20)):
        assert error in error_of(client.command("JSON.GET", "k", f"$[?@.s =~ '{pattern}']"))
    ok(client.command("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$[0].s", "TAG"))
    for command, option in (("FT.SEARCH", "RETURN"), ("FT.AGGREGATE", "LOAD")):
        assert client.command(command, "i", "*", option, 3, "$[?@.s =~ 'pi'].id", "AS", "id")[-1] == [b"id", b"1"]
        assert "RE2" in error_of(client.command(command, "i", "*", option, 1, "$[?@.s =~ '(']"))


def test_patterns_are_refused_in_all_that_other_nodes_run(start_cluster):
    path, read = "$[?@ =~ 'a']", "return redis.call('JSON.GET', KEYS[1], ARGV[1])"
    with start_cluster(STEADY).followers()[0].client() as client:
        ok(client.command("JSON.SET", "k", "$", '["a","b"]'))
        for command in (("JSON.DEL", "k", path), ("JSON.SET", "k", path, 1),
                        ("EVAL", f"redis.call('INCR', 'n') {read}", 1, "k", path)):
            assert "regular expressions" in error_of(client.command(*command))
        assert "Invalid JSONPath" in error_of(client.command("FT.CREATE", "i", "ON", "JSON", "SCHEMA", path, "TAG"))
        for command in (("JSON.GET", "k", path), ("EVAL", read, 1, "k", path)):
            assert client.pipeline([command, ("INCR", "n"), command])[::2] == [b'["a"]'] * 2
        for command in (("JSON.GET", "k", path), ("EVAL_RO", read, 1, "k", path)):
            assert client.pipeline([("MULTI",), ("INCR", "n"), command, ("EXEC",)])[-1][1] == b'["a"]'


def test_a_small_budget_allows_passes_over_a_large_document(start_node):
    client = start_node({"storage.apply-work-limit": 1000}).client()
    ok(client.command("JSON.SET", "k", "$", json.dumps([{"id": i, "name": "n" * 30} for i in range(5000)])))
    assert client.command("JSON.GET", "k", "$[?@.id == 4999].id") == b"[4999]"
    assert client.command("JSON.DEL", "k", "$..name") == 5000
    assert "limit" in error_of(client.command("EVAL", "for i = 1, 3 do redis.call('JSON.GET', 'k') end", 0))


def test_a_filter_evaluates_an_absolute_query_once(start_node):
    client = start_node({"storage.apply-work-limit": 1000}).client()
    ok(client.command("JSON.SET", "k", "$", json.dumps({f"member {i}": i for i in range(5000)} | {"limit": 4998})))
    assert client.command("JSON.GET", "k", "$[?@ > $.limit]") == b"[4999]"


def test_the_free_work_does_not_grow_with_the_data_without_end(start_node):
    """Each comparison is priced at 14 million units, although it ends at the first element."""
    client = start_node({"storage.apply-work-limit": 1000}).client()
    document = {"a": [0, "x" * 7_000_000], "b": [1], "eleven": [0] * 11, "pad": [0] * 5}
    ok(client.command("JSON.SET", "k", "$", json.dumps(document)))
    ok(client.command("JSON.SET", "k", "$.pad[*]", json.dumps("x" * 7_000_000)))
    assert client.command("JSON.DEL", "k", "$.pad[?$.a == $.b]") == 0
    assert error_of(client.command("JSON.DEL", "k", "$.eleven[?$.a == $.b]")) == OVER_BUDGET


def test_a_script_pays_for_the_packed_size(start_node):
    client = start_node({"storage.apply-growth-limit": 100_000}).client()
    script = "for i = 1, 9 do redis.call('JSON.SET', i, '$', ARGV[1]) end"
    assert "limit" in error_of(client.command("EVAL", script, 0, "[" + "[]," * 3000 + "0]"))


def test_mget_answers_each_key_when_the_path_is_too_costly_for_the_lock(client):
    ok(client.command("JSON.MSET", "a", "$", "[1]", "b", "$", "[2]"))
    path = "$[" + "7," * 100 + "0]"
    assert client.command("JSON.MGET", *["a", "none", "b"] * 20, path) == [b"[1]", None, b"[2]"] * 20


def test_maxmemory_counts_each_match(start_node):
    client = start_node({"maxmemory": "20mb"}).client()
    ok(client.command("JSON.SET", "k", "$", json.dumps([0] * 400)))
    value = json.dumps("x" * 100_000)
    assert error_of(client.command("JSON.SET", "k", "$[*]", value)).startswith("OOM")
    ok(client.command("JSON.SET", "k", "$[:3]", value))


# --- a type like the others ---

def test_generic_commands_work_on_documents(client):
    ok(client.command("JSON.SET", "k", "$", DOCUMENT))
    assert client.pipeline([("TYPE", "k"), ("EXPIRE", "k", 1000), ("COPY", "k", "copy")]) == ["ReJSON-RL", 1, 1]
    assert client.pipeline([("JSON.SET", "k", "$", "[]"), ("JSON.ARRAPPEND", "k", ".", 1)]) == ["OK", 1]
    assert client.command("TTL", "k") > 0, "even a new root keeps the time to live"
    assert sorted(client.command("SCAN", 0, "TYPE", "ReJSON-RL")[1]) == [b"copy", b"k"]
    assert error_of(client.command("GET", "k")).startswith("WRONGTYPE")
    assert [client.command("ONCE", "receipt", 100, "JSON.NUMINCRBY", "copy", "n", 1) for _ in range(2)] == [b"2"] * 2
    assert as_dict(client.command("MODULE", "LIST")[0])["name"] == "ReJSON"
    assert b"json.get" in client.command("ACL", "CAT", "json")


def test_dump_has_the_format_of_redis(client):
    ok(client.command("JSON.SET", "k", "$", '{"a": [1.0]}'))
    payload = client.command("DUMP", "k")
    assert payload[:-10] == bytes.fromhex("078145e25238df912c03050b") + b'{"a":[1.0]}\0'
    assert client.pipeline([("RESTORE", "copy", 0, payload), ("JSON.GET", "copy")]) == ["OK", b'{"a":[1.0]}']


def test_only_changes_raise_events(node, client):
    ok(client.command("CONFIG", "SET", "notify-keyspace-events", "Kdg"))
    with node.client() as listener:
        listener.command("PSUBSCRIBE", "*")
        client.pipeline([("JSON.SET", "k", "$", "[1]"), ("JSON.SET", "k", "$", 1, "NX"), ("JSON.DEL", "k", "$.x"),
                         ("JSON.NUMINCRBY", "k", "$[0]", 1), ("JSON.FORGET", "k"), ("JSON.MSET", "k", "$", 1)])
        assert [listener.read()[3] for _ in range(4)] == [b"json.set", b"json.numincrby", b"json.del", b"json.mset"]


def test_a_long_read_sees_one_moment(client):
    """The reads of a transaction are finished after its later writes, which change the block in place."""
    document = {"first": [], "pad": ["p" * 1000] * 1500, "last": 0}
    ok(client.command("JSON.SET", "k", "$", json.dumps(document)))
    writes = [("JSON.ARRAPPEND", "k", "first", 1), ("JSON.NUMINCRBY", "k", "last", 1), ("JSON.ARRPOP", "k", "pad", 0)]
    commands = [command for write in writes for command in (("JSON.GET", "k"), write)]
    seen = client.pipeline([("MULTI",), *commands, ("JSON.GET", "k"), ("EXEC",)])[-1][::2]
    assert [(value["first"], len(value["pad"]), value["last"]) for value in map(json.loads, seen)] == \
        [([], 1500, 0), ([1], 1500, 0), ([1], 1500, 1), ([1], 1499, 1)]


def test_documents_pass_through_an_rdb_file(node, start_node):
    ok(node.command("JSON.MSET", "small", "$", DOCUMENT, "large", "$", json.dumps([0.1] * 5000), "number", "$", 7))
    ok(node.command("SAVE"))
    copy = start_node()
    succeeded(ctl("import", next(node.folder.rglob("dump.rdb")), node=copy))
    assert copy.command("DEBUG", "DIGEST") == node.command("DEBUG", "DIGEST")


# --- Redis replicas ---

def synchronize(node):
    """Returns a connection that has received its RDB file, as a replica with JSON would."""
    replica = node.client()
    replica.send(encode("PSYNC", "?", -1))
    assert replica.read().startswith("FULLRESYNC")
    replica._exactly(int(replica._line()[1:]))
    return replica


def test_the_first_document_forces_a_full_sync(node):
    with synchronize(node) as replica, pytest.raises(ConnectionError):
        ok(node.command("JSON.SET", "k", "$", "[]"))
        while True:
            assert replica.read()[0] != b"restore"
    with synchronize(node) as replica:
        ok(node.command("JSON.ARRAPPEND", "k", "$", 1))
        while (command := replica.read())[0] != b"restore":
            pass
    assert command[1:4] == [b"k", b"0", node.command("DUMP", "k")]


def test_a_replica_without_json_fails_loudly(node, reference):
    replication.follow(reference, node)
    ok(node.command("JSON.SET", "k", "$", "[]"))
    wait_until("the replica names the type", lambda: "ReJSON-RL" in reference.log_tail(100))
    reference.expect_exit(0)  # That is the exit code of its check of the file.
