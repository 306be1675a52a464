"""The build for arm64 opens the files of x86-64, and applies a log to the same data.

It runs under qemu-user, which emulates the arithmetic of arm64, but not its weak memory ordering.
`make arm64` builds it.
"""
import itertools

import pytest

import golden_data
import golden_files
from random_state import StateBuilder
from testing import json_model, lua_programs, paths
from testing.cluster import ELECTION, Cluster, wait_equal
from testing.command_generator import FLOATS, ODD_FLOATS, Generator
from testing.resp import ok, pairs
from testing.server import Server
from testing.wait import wait_until

pytestmark = pytest.mark.suite("compatibility", full=True)

BINARY = paths.ROOT / "build-arm64" / "src" / "kiwi-server"
# qemu's default processor has pointer authentication, which is slow to emulate.
EMULATOR = ["qemu-aarch64", "-cpu", "neoverse-n1", "-L", paths.ROOT / ".cache" / "arm64"]
EMULATED_ID = 3
# Stores the exact results of a program, or its error, under the name in the last argument.
RECORD = b"""local name = table.remove(ARGV)
             redis.call('HSET', 'results', name, cmsgpack.pack(pcall(function(...) %s end)))"""

NUMBERS = ["0", "-1/(1/0)", "1", "-1", "0.1", "-2.5", "200", "1e-320", "2^31", "-2^31 - 1", "2^32 + 2", "2^53", "2^63",
           "-2^63", "2^64", "1e308", "-1e308", "1/0", "-1/0", "0/0", "-(0/0)"]
BINARY_OPERATIONS = ("x % y, x / y, x ^ y, x * y - 0.1, math.fmod(x, y), math.atan2(x, y), math.ldexp(x, y), "
                     "math.min(x, y), math.max(x, y), bit.bxor(x, y), bit.arshift(x, y), ('abc'):sub(x, y)")
NUMBER_USES = [
    "tostring(x), x .. ''", "cjson.encode(x)", "string.char(x)", "bit.tobit(x), bit.tohex(255, x)", "select(x, 1, 2)",
    "next({[x] = 1, [0.5] = 2, a = 3})", "unpack({1, 2}, x, x)", "tonumber('11', x)", "('abc'):find('.', x)",
    "math.randomseed(x), math.random()", "redis.call('ECHO', x)",
    *(f"math.{name}(x)" for name in "floor ceil sqrt exp log sin tan acos sinh deg rad modf frexp random".split()),
    *(f"string.format('%{form}', x)" for form in "d u x c e f .17g".split()),
    *(f"struct.pack('{form}', x)" for form in "b H i I l L f d".split())]
STRINGS = [r"'\128'", r"'a\255'", r"'\195\169'", r"'\208\128'", r"('\255'):rep(8)", r"('\200'):rep(40)"]
STRING_USES = [
    "x < 'b', x:byte(1, -1)", "x:upper(), x:lower()", r"x:find('[a-\255]+')", "x:gsub('%W', '.')", "tonumber(x, 36)",
    "string.format('%q', x)", "cjson.decode(cjson.encode(x))", "cjson.decode(x)", "cmsgpack.unpack(x)",
    "struct.unpack('b', x)", "struct.unpack('L', x)", "struct.unpack('f', x)", "{[x] = 1, a = 2, b = 3}",
    "loadstring(x)", "redis.call('SET', x, x), redis.call('KEYS', '[a-' .. x .. ']*')"]


def emulate(server):
    server.binary, server.launcher = BINARY, EMULATOR
    return server


def start_emulated(*args, **kwargs):
    return emulate(Server(*args, **kwargs)).start()


def make_leader(cluster, node):
    wait_until(f"{node} leads", lambda: cluster.leader().ask("RAFT.TRANSFER_LEADER", node.id) and node.leads())
    return cluster.leader()


@pytest.fixture
def mixed():
    """Two native nodes and an emulated one. The emulated node leads, so that it never skips entries by a snapshot."""
    cluster = Cluster({ELECTION: 3000, "storage.apply-work-limit": 200_000}).start()
    # A node executes its own program again at the bootstrap, which qemu-user cannot follow.
    cluster.nodes[EMULATED_ID].stop()
    make_leader(cluster, emulate(cluster.nodes[EMULATED_ID]).start())
    return cluster


def compare(cluster, calls):
    """Runs each program with its arguments on all nodes, and names those that differ. Returns how many finished."""
    with cluster.leader().client() as client:
        for number, (program, *args) in enumerate(calls):
            client.command("EVAL", RECORD % program, 1, "key", *args, number)
    native, emulated = (pairs(ok(cluster.nodes[i].command("HGETALL", "results"))) for i in (1, EMULATED_ID))
    differences = [f"{calls[int(name)]}\n  native: {native.get(name)}\n  arm64:  {emulated.get(name)}"
                   for name in native | emulated if native.get(name) != emulated.get(name)]
    assert not differences, f"{len(differences)} calls differ:\n" + "\n".join(differences[:20])
    wait_equal(cluster.servers)
    return len(native)


@pytest.mark.parametrize("release", golden_files.RELEASES, ids=golden_files.name_of)
def test_the_golden_data_opens(release, tmp_path):
    for data in sorted(release.glob("*/data")):
        golden_files.assert_opens(data.parent, start_emulated, tmp_path / data.parent.name)
    for name in ("archive", "backup"):
        golden_files.assert_data(start_emulated({"restore-from": release / "saved" / name}), release / "saved")


def test_scripts_agree_on_extreme_numbers_and_high_bytes(mixed):
    programs = ["return 1 % 0.1"]  # Lua's compiler folds constants with code of its own.
    programs += [f"local x, y = {x}, {y} return {BINARY_OPERATIONS}" for x in NUMBERS for y in NUMBERS]
    programs += [f"local x = {x} return {use}" for x in NUMBERS for use in NUMBER_USES]
    programs += [f"local x = {x} return {use}" for x in STRINGS for use in STRING_USES]
    assert compare(mixed, [(program.encode(),) for program in programs]) == len(programs)


def test_commands_agree_on_floats(mixed, chance):
    commands = []
    for x, y in itertools.product(FLOATS + ODD_FLOATS + ["1e308", "-1e19", "5e-324"], ["0.1", "-1e17", "inf"]):
        commands += [("SET", "s", x), ("INCRBYFLOAT", "s", y), ("HSET", "h", "f", y), ("HINCRBYFLOAT", "h", "f", x),
                     ("ZADD", "z", x, "m"), ("GEOPOS", "z", "m"), ("ZINCRBY", "z", y, "m"),
                     ("ZUNION", 2, "z", "z", "WEIGHTS", x, y, "WITHSCORES"),
                     ("JSON.SET", "j", "$", x), ("JSON.NUMMULTBY", "j", "$", y)]
    for i in range(50):
        commands += [("GEOADD", "g", chance.uniform(-180, 180), chance.uniform(-85, 85), i), ("GEODIST", "g", 0, i),
                     ("GEOSEARCHSTORE", "d", "g", "FROMMEMBER", i, "BYBOX", 9000, 9000, "km", "STOREDIST"),
                     ("ZRANGE", "d", 0, -1, "WITHSCORES"),
                     ("PFADD", "p", *(chance.randbytes(11) for _ in range(100))), ("PFCOUNT", "p")]
    assert compare(mixed, [(b"return redis.pcall(unpack(ARGV))", *command) for command in commands]) == len(commands)


def test_random_scripts_agree(mixed, seed):
    epilogue = lua_programs.EPILOGUE.replace(b"%.10g", b"%.17g")
    calls = [(lua_programs.PROLOGUE + program + epilogue, 10)
             for program in lua_programs.random_programs(seed, count=2000)]
    assert compare(mixed, calls) > 100, "too few programs run to their end"


@pytest.mark.parametrize("leader_id, absent_id", [(EMULATED_ID, 1), (1, EMULATED_ID)], ids=["arm64", "native"])
def test_random_commands_and_a_snapshot_agree_under_each_leader(mixed, seed, leader_id, absent_id):
    generator = Generator(seed)
    with make_leader(mixed, mixed.nodes[leader_id]).client() as client:
        for _ in range(30):
            client.pipeline([("EVAL", golden_data.FOLD, 0, *generator.command()) for _ in range(100)])
            wait_equal(mixed.servers)
        json_model.check_calls(client, json_model.Model(seed, [f"json:{i}" for i in range(12)]), 1000)
        wait_equal(mixed.servers)
        StateBuilder(client, seed).build(2000)
        wait_equal(mixed.servers)

        mixed.nodes[absent_id].stop()
        ok(client.command("SET", "missed", 1))
    mixed.compact_logs()
    mixed.nodes[absent_id].start()
    wait_equal(mixed.servers)
