"""Every command gives a writing script the same reply on data that grew and shrank as on data from a checkpoint.

A node builds its data, writes a checkpoint, and runs scripts that store what their commands return. After a kill it
loads the checkpoint and applies the same scripts again, with the same times and seeds.
"""
import random

from matrix import values
from matrix.commands import Calls, read_table
from matrix.sizes import SMALL
from testing.resp import ok, pairs

SEED = 1
TAG = b"{t}"
EMPTIED_TAG = b"{b}"  # Its slot comes before that of TAG.
RESULTS = TAG + b"results"
GROWN = 600  # Above the limits of all compact encodings.
ERASE_RESULTS = {"flushall", "flushdb", "swapdb"}
# The first write makes sure that the command runs in apply.
RECORD = """
redis.call('HSET', KEYS[1], ARGV[1], '')
local seen = {redis.pcall(unpack(ARGV, 2))}
redis.pcall('SELECT', 0)
for i = 2, #KEYS do
  seen[#seen + 1] = {redis.sha1hex(redis.call('DUMP', KEYS[i]) or ''), redis.call('OBJECT', 'ENCODING', KEYS[i])}
end
redis.call('HSET', KEYS[1], ARGV[1], cmsgpack.pack(seen))
return seen[1]
"""
# These calls fill the slots of churn_keys again, and read pages from the start and from the middle of TAG's slot.
PAGES = [("MSET", *(part for i in range(200) for part in (tag + b"new:%d" % i, "v"))) for tag in (TAG, EMPTIED_TAG)]
PAGES += [("SCAN", cursor, "COUNT", count, *more) for cursor in (0, 15891 << 32 | 1 << 31) for count in (1, 10, 100)
          for more in ((), ("MATCH", "*0"), ("TYPE", "set"))]


def grow_and_shrink(key, name):
    """Returns the commands that make a large value for the generator's key `name`, and remove most of it."""
    kind, variant = values.kind_of(name)
    count = GROWN // 4 if kind == "stream" else GROWN
    gone = [i for i in range(values.FEW, count) if variant or i % 3]
    members = [prefix + b"%d" % i for i in gone for prefix in (b"", b"f")]
    shrink = {"string": [("APPEND", key, "0")], "hash": [("HDEL", key, *members)], "set": [("SREM", key, *members)],
              "list": [("LTRIM", key, 5, 300), ("LREM", key, 0, 200)], "hyperloglog": [("PFCOUNT", key)],
              "json": [("JSON.ARRTRIM", key, "$.a", 0, 5), ("JSON.DEL", key, f"$[?@ >= {values.FEW}]")],
              "stream": [("XDEL", key, *(f"{i}-1" for i in gone))]}.get(kind, [("ZREM", key, *members)])
    grow = values.build(kind, variant, count, 0)
    return [[key if arg == "value" else arg for arg in command] for command in grow] + shrink


def churn_keys():
    """Returns commands that fill two slots, and leave only 100 keys in one of them. Half of these have expired."""
    keys = [tag + b"old:%d" % i for tag in (TAG, EMPTIED_TAG) for i in range(3000)]
    fill = [("MSET", *(part for key in half for part in (key, "v"))) for half in (keys[:3000], keys[3000:])]
    return [*fill, ("DEL", *keys[100:3000]), ("DEL", *keys[3000:]), ("DEBUG", "SET-ACTIVE-EXPIRE", 0),
            *(("PEXPIRE", key, 1) for key in keys[:50])]


def record(number, keys, args):
    label = f"{number} {args}"[:200]
    return ("EVAL", RECORD, 1 + len(keys), RESULTS, *keys, label, *args)


def assert_replay_agrees(node, history, scripts, options_after):
    with node.client() as client:
        for reply in client.pipeline([*history, ("SAVE",)]):
            ok(reply)
        replies = client.pipeline(scripts)
        first = pairs(client.command("HGETALL", RESULTS))
    assert len(first) == len(scripts) and all(first.values())
    node.kill()
    node.args.update(options_after)
    node.start()
    second = pairs(node.command("HGETALL", RESULTS))
    assert [label for label in first if first[label] != second.get(label)] == []
    return replies


def test_every_command_ignores_history(node, client):
    chance = random.Random(SEED)
    history, calls = churn_keys(), [([], args) for args in PAGES]
    for command in read_table(client, client):
        if command.name in ERASE_RESULTS:
            continue
        prefix, names, drawn = TAG + command.name.encode(), {}, Calls(command, SEED)
        for _ in range(4 if command.uses_data else 1):
            args = drawn.draw(SMALL, False, chance)
            keys = command.keys(client, args)
            # Each command has its own keys, one for each kind and variant.
            own = {key: prefix + names.setdefault(values.kind_of(key), key) for key in keys}
            calls.append((list(own.values()), args[:1] + [own.get(arg, arg) for arg in args[1:]]))
        for name in names.values():
            history += grow_and_shrink(prefix + name, name)
    scripts = [record(number, *call) for number, call in enumerate(calls)]
    assert_replay_agrees(node, history, scripts, {"cluster-enabled": "yes"})


def test_commands_on_slots_ignore_history(start_node):
    node = start_node({"cluster-enabled": "yes"})
    slot = node.command("CLUSTER", "KEYSLOT", TAG)
    calls = [("CLUSTER", "KEYSLOT", TAG), ("CLUSTER", "GETKEYSINSLOT", slot, 20), ("CLUSTER", "COUNTKEYSINSLOT", slot)]
    scripts = [record(number, [], args) for number, args in enumerate(calls + PAGES)]
    replies = assert_replay_agrees(node, churn_keys(), scripts, {"cluster-enabled": "no"})
    assert (replies[0], len(replies[1])) == (slot, 20)
