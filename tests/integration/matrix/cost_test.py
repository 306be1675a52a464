"""Checks the four bounds of README.md for every command and every type of value.

tests/fuzz/script_fuzz.cc does the same for Lua. To run a part, give --cell a regular expression for the names that a
failure prints, as in --suite=stress --cell='^hgetex/once/'.
"""
import collections
import random
import re

import pytest

from matrix.commands import Calls, read_table
from matrix.meters import EMPTY_LOOP, REPEAT, ApplyMeter, MigrationMeter, StorageMeter, processor_seconds
from matrix.sizes import SMALL, Size
from matrix.stretches import FULL, KEY, Call, Probe, Recipe, Repeat, silently
from matrix.values import Values
from testing.resp import error_of, ok
from testing.server import NO_DISK

WORK = 10_000_000
SLOWDOWN_MAX = 50  # Calls that copy megabytes into fresh pages reach 25.
SIZES = (SMALL, Size("elements", 100), Size("elements", 20_000), Size("value_bytes", 1 << 20), Size("arguments", 2000),
         Size("argument_bytes", 1 << 20))
DRAWS = 2
SLICE_SEED = 1
SLICE_KINDS = ("hash", "stream")
FAULTS_MAX = 3  # For each command and context. Cells that fail are slow, and further ones tell nothing new.
# No stretched call makes this: the entry that the calls name has many fields.
WIDE_STREAM = Recipe("stream", "wide", tuple(Call("", (*words.split(), *fields), ()) for words, fields in [
    (b"XADD key0 1-1", [b"f"] * 50_000), (b"XGROUP CREATE key0 g0 0", []),
    (b"XREADGROUP GROUP g0 c0 STREAMS key0 >", [])]))
# Scores that alternate rewrite a packed value, which is stored with its long key, for each argument.
LARGE_PACKED = Recipe("sorted-set", "large packed", tuple(Call("", (b"ZADD", KEY, b"0", b"a longer member %d" % i), ())
                                                          for i in range(120)))
ALTERNATING = Call("zadd", (b"ZADD", KEY, b"1", b"m", b"2", b"m"), (KEY,), long=(1,), repeat=Repeat(2, 6))
LIBRARIES = """#!lua name=l%d
local text = 'x' for _ = 1, %d do text = text .. text end
for i = 1, %d do
  redis.register_function{function_name = 'f%d_' .. i .. %s, description = text, callback = function() end}
end"""
# Each entry makes the requests that store something other than the value of a key.
OTHER_STATE = {
    "descriptions": lambda: [("FUNCTION", "LOAD", LIBRARIES % (0, 16, 100, 0, "''"))],
    "function names": lambda: [("FUNCTION", "LOAD", LIBRARIES % (0, 12, 500, 0, "text"))],
    "libraries": lambda: [("FUNCTION", "LOAD", LIBRARIES % (i, 0, 20, i, "''")) for i in range(200)],
    "scripts": lambda: [("SCRIPT", "LOAD", f"return {i}") for i in range(FULL.many)],
    "long script": lambda: [("SCRIPT", "LOAD", b"-- " + FULL.long)],
    "receipts": lambda: [("ONCE", i, 1000, "SET", "k", "v" * 1000, "GET") for i in range(FULL.many)],
    "expiring keys": lambda: [("SET", key, "v", "EX", 1000) for key in [FULL.long, *range(FULL.many)]],
}
whole_or_slice = pytest.mark.parametrize("whole", [pytest.param(False, id="slice"),
                                                   pytest.param(True, id="whole", marks=pytest.mark.suite("stress"))])


class Survey:
    """Chooses the cells of a run, and collects their shares of the allowances."""

    def __init__(self, node, reference, seed, pattern):
        client = node.client()
        self.probe = Probe(client, read_table(client, reference), seed)
        self._seed, self._pattern, self._shares = seed, pattern, {}
        self._faults = collections.Counter()

    def chance(self, subject):
        """Returns a generator that depends only on the seed and the subject, so a new command changes no other cell."""
        return random.Random(f"{self._seed} {subject}")

    def in_slice(self, subject, one_in):
        return self.chance(subject).randrange(one_in) == 0

    def may_want(self, first_part):
        """Returns false if --cell begins like "^get/" or "^(get|set)/" and names another, which saves its probes."""
        start = re.match(r"\^([\w-]+|\([\w|\\.*-]+\))/", self._pattern)
        return not start or re.fullmatch(start[1], first_part)

    def run(self, name, measure, *args):
        family = tuple(name.split("/")[:2])
        if re.search(self._pattern, name) and self._faults[family] < FAULTS_MAX:
            what, share = max(measure(*args).items(), key=lambda item: item[1])
            self._shares[f"{name}: {what}"] = share
            if share > 1:
                self._faults[family] += 1
                print(f"{share:7.2f} {name}: {what}", flush=True)

    def finish(self):
        worst = sorted(self._shares.items(), key=lambda item: -item[1])
        print(f"{len(worst)} cells; the largest shares of an allowance:")
        print(*(f"{share:7.2f} {name}" for name, share in worst[:25]), sep="\n")
        assert not [name for name, share in worst if share > 1]


@pytest.fixture
def survey(start_node, reference, whole, request):
    option = request.config.option
    seed = request.getfixturevalue("seed") if whole or option.seed is not None else SLICE_SEED
    return Survey(start_node(NO_DISK), reference, seed, option.cell)


def cells_of(survey, command, kind, whole):
    """Yields the recipe, the call and the context of each cell. A read is applied only as a part of a script."""
    probe = survey.probe
    for call, accepted in probe.calls(command.name, kind).items():
        if not accepted:
            yield Recipe(kind, "packed"), call, "script"
            continue
        chance, direct = survey.chance(call), [] if call.reads else ["plain", "multi", "once"]
        contexts = ["script", "leisure"] if not call.long and not call.is_plain() else ["script"]
        # The direct contexts differ in how they hold replies, so a call that may repeat a long value gets them all.
        varies = call.long or call.is_large() or call.repeat and call.repeat.distinct
        contexts += chance.sample(direct, 1) if direct and varies else direct
        yield from ((probe.long_recipe(kind), call, context) for context in contexts)
        if kind == "stream" and not call.long:
            yield WIDE_STREAM, call, "script"
        others = [Recipe(kind, "packed"), Recipe(kind, "many"), *(probe.series_recipes(kind) if whole else [])]
        for recipe in others if call.is_plain() else chance.sample(others, 1):
            yield recipe, call, "script" if call.is_plain() else chance.choice(contexts)


@whole_or_slice
def test_apply_stays_within_its_charge(survey, whole):
    meter = ApplyMeter()
    survey.run(f"zadd/plain/{ALTERNATING}/{LARGE_PACKED}", meter.measure, ALTERNATING, "plain", LARGE_PACKED)
    commands = [command for name, command in survey.probe.commands.items()
                if survey.may_want(name) and (whole or survey.in_slice(name, 10))]
    for kind in survey.probe.kinds:
        cells = [cell for command in commands for cell in cells_of(survey, command, kind, whole)]
        for recipe, call, context in sorted(cells, key=lambda cell: str(cell[0])):
            name = f"{call.name}/{context}/{call}/{recipe}"
            if whole or survey.in_slice(name, 12):
                survey.run(name, meter.measure, call, context, recipe)
    survey.finish()


@whole_or_slice
def test_stored_values_cost_what_they_are_charged(survey, whole, start_node, monkeypatch):
    monkeypatch.setenv("MALLOC_CONF", "tcache:false")
    meter = StorageMeter(start_node({"raft.fsync": "no"}), start_node(NO_DISK))
    probe = survey.probe
    for name, requests in OTHER_STATE.items():
        if whole or name == "descriptions":
            survey.run(f"other/{name}", meter.measure, silently(requests()))
    for kind in filter(survey.may_want, probe.kinds if whole else SLICE_KINDS):
        recipes = [probe.long_recipe(kind), Recipe(kind, "packed")]
        for recipe in recipes:
            survey.run(f"{kind}/{recipe}/long key", meter.measure_value, recipe, FULL.long)
        more = [*recipes, *probe.single_recipes(kind), *probe.series_recipes(kind)] if whole else []
        for recipe in dict.fromkeys(probe.long_step_recipes(kind) + more):
            survey.run(f"{kind}/{recipe}/short key", meter.measure_value, recipe, b"k")
    survey.finish()


@pytest.mark.suite("stress")
@pytest.mark.parametrize("whole", [True], ids=["whole"])
def test_slot_migration_costs_what_its_values_are_charged(survey):
    meter, probe = MigrationMeter(), survey.probe
    for kind in filter(survey.may_want, probe.kinds):
        long = probe.long_recipe(kind)
        survey.run(f"{kind}/{long}/long key", meter.measure, long, FULL.long)
        for recipe in [*probe.long_step_recipes(kind), *probe.series_recipes(kind)]:
            survey.run(f"{kind}/{recipe}/short key", meter.measure, recipe, b"")
    survey.finish()


@pytest.mark.parametrize("words", ["XDEL x", "XDELEX x IDS 1000", "XCLAIM x g c 0", "XNACK x g FAIL IDS 1000"])
def test_a_script_pays_for_each_stream_id(start_node, words):
    client = start_node({"storage.apply-work-limit": 100_000}).client()
    ok(client.command("XGROUP", "CREATE", "x", "g", 0, "MKSTREAM"))
    script = "redis.call(unpack(ARGV)) return redis.call('PING')"
    assert "limit" in error_of(client.command("EVAL", script, 0, *words.split(), *["1-1"] * 1000))


@pytest.mark.suite("stress")
def test_no_command_escapes_its_budget(start_node, reference, seed, chance):
    """A script repeats one call until a larger budget is spent. The measure is an empty loop with the same budget."""
    node = start_node({**NO_DISK, "storage.apply-work-limit": WORK,
                       "runtime.storage-threads-min": 2, "runtime.storage-threads-max": 2,
                       "runtime.network-threads-min": 1, "runtime.network-threads-max": 1})
    values, costs = Values(reference), {}
    with node.client(timeout=600) as client:
        def measure(script, args, stored):
            for reply in client.pipeline([("FLUSHALL", "SYNC"), *(("RESTORE", key, 0, dump) for key, dump in stored)]):
                ok(reply)
            before = processor_seconds(node)
            client.command("EVAL", script, 0, *args)
            return processor_seconds(node) - before

        loop = min(measure(EMPTY_LOOP, [], []) for _ in range(5))
        for command in read_table(client, reference):
            calls = Calls(command, seed)
            if "noscript" in command.flags or not command.uses_data:
                continue
            for size in list(filter(calls.has_size, SIZES)) * DRAWS:
                args = calls.draw(size, False, chance)
                stored = [(key, values.payload(key, size)) for key in command.keys(client, args)[:20]]
                slowdown = measure(REPEAT, args, stored) / loop
                if slowdown > SLOWDOWN_MAX:  # Interruptions only add time.
                    slowdown = min(slowdown, measure(REPEAT, args, stored) / loop)
                costs[f"{size}: {b' '.join(arg[:20] for arg in args[:10])}"] = slowdown
    worst = sorted(costs.items(), key=lambda item: -item[1])[:25]
    print(f"{len(costs)} calls; the empty loop takes {loop * 1000:.0f} ms")
    print(*(f"{slowdown:7.1f} {call}" for call, slowdown in worst), sep="\n")
    assert worst[0][1] <= SLOWDOWN_MAX
