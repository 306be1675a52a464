"""The processor time of every command follows the work that it is charged, as tests/fuzz/script_fuzz.cc checks for Lua.

A script repeats one call until its budget is spent. The measure is a script that spends the budget on an empty loop.
"""
import pathlib

import pytest

from matrix.commands import Calls, read_table
from matrix.sizes import SMALL, Size
from matrix.values import Values
from testing.resp import ok

WORK = 10_000_000
SLOWDOWN_MAX = 50  # Calls that copy megabytes into fresh pages reach 25.
SIZES = (SMALL, Size("elements", 100), Size("elements", 20_000), Size("value_bytes", 1 << 20), Size("arguments", 2000),
         Size("argument_bytes", 1 << 20))
DRAWS = 2
REPEAT = "redis.call('DEL', 'logged') while true do redis.pcall(unpack(ARGV)) end"


def processor_seconds(node):
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


@pytest.mark.soak
def test_no_command_escapes_its_budget(start_node, reference, seed, chance):
    node = start_node({"storage.backend": "memory", "storage.apply-work-limit": WORK,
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

        loop = min(measure("redis.call('DEL', 'logged') while true do end", [], []) for _ in range(5))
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
