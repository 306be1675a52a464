#!/usr/bin/env python3
"""`make bench-isolation`: measures how long a victim's GET and SET wait beside a flood, on Kiwi and on Valkey.

The victim sends about 200 GETs and 200 SETs a second, whether or not they are answered, and a wait begins when the
request was due. It never sets a priority, and the flood comes from another ACL user. The exporter is a third user,
which asks for INFO and the like four times a second.

Kiwi has its default options, so it syncs every write; Valkey stores nothing.
In each round the servers take turns, each newly started, and no other server runs meanwhile.

A full run has one round and takes about 25 minutes. It writes its plots into docs/performance. Any other run writes
them into build/bench, unless --output names another folder. The figures are saved in build/bench/isolation.json, or as
--save says. A missed target is no failure. This run of the main targets takes about 3 minutes:

  make bench-isolation ARGS="--setups one,follower --floods set-pipe,sort,scripts --modes old,kiwi,low \\
                             --against OLD_BINARY"
"""
import argparse
import contextlib
import itertools
import json
import os
import pathlib
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from statistics import median

import plot
import report
from run import BUILD, STOP_SIGNALS, Bench, Side, add_choice, exit_cleanly, find_peer
from runtime import Load
from testing import paths
from testing.resp import ok
from testing.server import NO_DISK, Server
from testing.wait import wait_until
from workloads import Workload

KEYS, LIST_LENGTH = 100_000, 50_000
WARM_UP_SECONDS = 1  # A flood steps back within this time, and the requests that it had queued drain.
SCRAPE = [("PING",), ("INFO", "all"), ("CONFIG", "GET", "maxmemory"), ("DBSIZE",), ("SLOWLOG", "LEN")]
TURN_NUMBERS = itertools.count()
INLINE = "runtime.inline-execution"
# The rates have no common divisor, so a GET arrives at every moment between two SETs. A request waits behind another
# one of its connection only after half a second.
VICTIM = {kind: f"{kind}:connections=100,rate={rate},mix={kind},keys={KEYS}"
          for kind, rate in (("get", 211), ("set", 199))}

# The targets are ratios.
P99_TO_OLD_MAX = 0.2
P99_TO_VALKEY_MAX = {"get": 0.2, "set": 0.5}
WAIT_TO_SCRIPT_MAX = 2
LOW_RATE_MIN = 0.3
LOW_RATE_ALONE_MIN = 0.7
HEAVY_P99_TO_LOW_MAX = 2
HEAVY_P99_TO_VALKEY_MAX = {"get": 0.25, "set": 0.5}
HEAVY_RATE_TO_OLD_MIN = 0.75
EXPORTER_RATE_TO_OLD_MIN = 0.97


@dataclass(frozen=True)
class Flood:
    """`load` is a class of runtime_load.cc. The targets for the p99 apply to floods of `short_commands`."""
    title: str
    load: str = ""
    short_commands: bool = False


@dataclass(frozen=True)
class Setup:
    """Node 0 is the leader. With `sync_us`, the disk is simulated."""
    title: str
    nodes: int = 1
    flood_node: int = 0
    victim_node: int = 0
    sync_us: tuple = ()


@dataclass(frozen=True)
class Mode:
    """A column of the comparison. Modes with the same `server` share its processes."""
    title: str
    server: str
    low: bool = False
    victim: bool = True
    exporter: bool = False


FLOODS = {
    "idle": Flood("no flood"),
    "set-pipe": Flood("pipelines of SET", "connections=32,depth=1000,mix=set", True),
    "get-pipe": Flood("pipelines of GET", "connections=32,depth=1000,mix=get", True),
    "connections": Flood("2,000 connections", "connections=2000,mix=get+set", True),
    "sort": Flood("SORT", "connections=16,mix=sort"),
    "scripts": Flood("slow scripts that write", "connections=16,mix=script"),
    "one-pipe": Flood("one pipeline of SET", "connections=1,depth=1000,mix=set"),
}
SETUPS = {
    "one": Setup("One node"),
    "leader": Setup("Three nodes, flood and victim on the leader", 3),
    "follower": Setup("Three nodes, flood on a follower, victim on the leader", 3, flood_node=1),
    "victim-follower": Setup("Three nodes, flood on the leader, victim on a follower", 3, victim_node=1),
    "slow-disk": Setup("One node, syncs of 4 ms", sync_us=(4000, 4000)),
}
MODES = {
    "valkey": Mode("Valkey", "valkey"),
    "old": Mode("old Kiwi", "old"),
    "kiwi": Mode("Kiwi", "kiwi"),
    "low": Mode("Kiwi, flood Low", "kiwi", low=True),
    "alone": Mode("Kiwi, no victim", "kiwi", victim=False),
    "low-alone": Mode("Kiwi, flood Low, no victim", "kiwi", low=True, victim=False),
    "old-exporter": Mode("old Kiwi, only an exporter", "old", victim=False, exporter=True),
    "exporter": Mode("Kiwi, only an exporter", "kiwi", victim=False, exporter=True),
    "no-inline": Mode("Kiwi, `inline-execution no`", "no-inline"),
}


# ---- measuring

def knows_option(binary, name):
    with Server(NO_DISK, binary=binary) as server:
        return bool(server.command("CONFIG", "GET", name))


def find_servers(args):
    """Returns the side and the options of each server of the chosen modes, and says which ones are left out."""
    kiwi, servers = Side("Kiwi", args.kiwi_binary), {}
    wanted = {MODES[mode].server for mode in args.modes}
    if "valkey" in wanted:
        peer = find_peer("valkey", {"valkey": args.valkey_binary} if args.valkey_binary else {})
        servers["valkey"] = (peer or sys.exit("found no valkey-server; run deps/peers.sh, or use --valkey-binary"), {})
    if "old" in wanted and args.against:
        servers["old"] = (Side("old Kiwi", args.against), {})
    if "kiwi" in wanted:
        servers["kiwi"] = (kiwi, {})
    if "no-inline" in wanted and knows_option(kiwi.binary, INLINE):
        servers["no-inline"] = (kiwi, {INLINE: "no"})
    for name, reason in (("old", "it needs --against"), ("no-inline", f"this server has no option {INLINE}")):
        if name in wanted - servers.keys():
            print(f"The mode {name} is left out, because {reason}.")
    return servers


def prefill(server):
    with server.client(60) as client:
        for start in range(0, KEYS, 5000):
            client.command("MSET", *(word for i in range(start, start + 5000) for word in (f"key:{i:012}", "v" * 64)))
        for start in range(0, LIST_LENGTH, 5000):
            client.command("RPUSH", "list", *(i * 7919 % 50021 for i in range(start, start + 5000)))


def prefer(process):
    """Gives a process real-time priority, so that it never waits for a core. Returns false if that is not permitted."""
    try:
        os.sched_setscheduler(process.pid, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        return False
    return True


def add_user(nodes: list[Server], role: str) -> str:
    """Returns a new user that all nodes know. Kiwi would remember the load of a user from an earlier turn."""
    name = f"{role}{next(TURN_NUMBERS)}"
    ok(nodes[0].command("ACL", "SETUSER", name, "on", "nopass", "~*", "+@all"))
    for node in nodes:
        wait_until("the node knows the user", lambda: node.command("AUTH", name, "any") == "OK")
    return name


@contextlib.contextmanager
def exporting(node: Server, user: str) -> Iterator[None]:
    done = threading.Event()

    def scrape() -> None:
        with node.client(60) as client:
            ok(client.command("AUTH", user, "any"))
            while not done.wait(0.25):
                client.pipeline(SCRAPE)

    thread = threading.Thread(target=scrape)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def run_turn(args, nodes, setup, flood, mode):
    """Returns the figures of the classes "flood", "get" and "set", as far as the turn has them."""
    seconds = args.seconds if mode.victim else args.seconds / 2  # A rate needs less time than a p99.
    loads, figures = [], {}
    with contextlib.ExitStack() as stack:
        def connect(node, role, classes):
            user = add_user(nodes, role)
            loads.append(Load([args.load_client, str(nodes[node].port), str(seconds), "--warm-up", str(WARM_UP_SECONDS),
                               "--hold", *(f"{each},user={user}" for each in classes)], seconds))
            stack.callback(loads[-1].process.kill)
            loads[-1].wait_connected()

        if flood.load:
            connect(setup.flood_node, "job", [f"flood:{flood.load},keys={KEYS}{',priority=low' * mode.low}"])
        if mode.victim:
            connect(setup.victim_node, "shop", VICTIM.values())
            figures["real_time"] = prefer(loads[-1].process)
        if mode.exporter:
            stack.enter_context(exporting(nodes[setup.flood_node], add_user(nodes, "exporter")))
        for load in loads:
            load.go()
        for load in loads:
            figures |= load.result()
    del figures["all"]
    for node in nodes:
        wait_until("the flood has drained", lambda: node.check_alive() and node.ask("SET", "drained", 1) == "OK")
    return figures


def run_server(args, folder, setup_name, server, side, options, order):
    """Starts one server or cluster, and yields each of its turns. `order` is 1 or -1."""
    setup = SETUPS[setup_name]
    workload = Workload("", 1, (), "durable" if side.is_kiwi else "cache", options, nodes=setup.nodes,
                        sync_us=setup.sync_us)
    modes = [mode for mode in args.modes if MODES[mode].server == server][::order]
    with contextlib.ExitStack() as stack:
        os.sync()  # The previous server must leave no work for the disk.
        nodes = Bench(args, folder).start_servers(workload, side, stack)
        prefill(nodes[0])
        for flood in args.floods:
            for mode in modes:
                if FLOODS[flood].load or (MODES[mode].victim and not MODES[mode].low):
                    if setup.nodes > 1:  # A flood may have caused an election.
                        nodes.sort(key=lambda node: not node.leads())
                    figures = run_turn(args, nodes, setup, FLOODS[flood], MODES[mode])
                    yield {"setup": setup_name, "name": flood, "mode": mode, **figures}


def measure(args, folder):
    """Returns the run, which is also saved after each turn."""
    servers = find_servers(args)
    versions = {side.name: side.describe()["version"] for side, _ in servers.values()}
    run = {"date": time.strftime("%Y-%m-%d"), "machine": report.machine(), "load": os.getloadavg()[0],
           "versions": versions, "seconds": args.seconds, "rounds": args.rounds, "turns": []}
    args.save.parent.mkdir(parents=True, exist_ok=True)
    for setup in args.setups:
        for i in range(args.rounds):
            order = -1 if i % 2 else 1
            for server, (side, options) in list(servers.items())[::order]:
                if side.is_kiwi or setup == "one":
                    for turn in run_server(args, folder, setup, server, side, options, order):
                        print(turn_line(turn), flush=True)
                        run["turns"].append(turn)
                        args.save.write_text(json.dumps(run))
    return run


# ---- reporting

def classes_of(turn):
    return [turn[kind] for kind in ("flood", *VICTIM) if kind in turn]


def turn_line(turn):
    parts = [f"{turn['setup']:15} {turn['name']:11} {turn['mode']:12}",
             f"flood {turn['flood']['rate'] if 'flood' in turn else 0:9,.0f}/s"]
    parts += [f"{kind.upper()} p50 {turn[kind]['p50_ms']:6.2f} p99 {turn[kind]['p99_ms']:6.1f} ms"
              for kind in VICTIM if kind in turn]
    parts += [f"{each['errors']} errors: {each['last_error']}" for each in classes_of(turn) if each["errors"]]
    return "  ".join(parts)


class Results:
    """The turns of one set-up."""

    def __init__(self, runs, setup):
        self.turns = [turn for run in runs for turn in run["turns"] if turn["setup"] == setup]

    def rounds(self, flood, mode):
        return [turn for turn in self.turns if (turn["name"], turn["mode"]) == (flood, mode)]

    def values(self, flood, mode, kind, key):
        return [turn[kind][key] for turn in self.rounds(flood, mode) if kind in turn]

    def median(self, *figure):
        """Returns the median of the rounds, or None if the figure was not measured."""
        values = self.values(*figure)
        return median(values) if values else None

    def ratio(self, flood, mode, baseline, kind, key):
        return divide(self.median(flood, mode, kind, key), self.median(flood, baseline, kind, key))


def divide(value, baseline):
    return value / baseline if value is not None and baseline else None


def figures_table(results):
    yield "| flood | server | GET p50, ms | GET p99 | SET p50 | SET p99 | flood's commands a second | errors |"
    yield "|---|---|---:|---:|---:|---:|---:|---:|"
    columns = [(kind, key, digits) for kind in VICTIM for key, digits in (("p50_ms", 2), ("p99_ms", 1))]
    for flood in FLOODS:
        for i, mode in enumerate(mode for mode in MODES if results.rounds(flood, mode)):
            cells = [report.cell(values, 1, digits) if (values := results.values(flood, mode, kind, key)) else ""
                     for kind, key, digits in (*columns, ("flood", "rate", 0))]
            errors = sum(each["errors"] for turn in results.rounds(flood, mode) for each in classes_of(turn))
            yield f"| {'' if i else FLOODS[flood].title} | {MODES[mode].title} | {' | '.join(cells)} | {errors} |"


def ratios(results, flood):
    """Yields (text, ratio, least, most). The ratio is None if it was not measured, and so is an absent limit."""
    def rate(mode, baseline):
        return results.ratio(flood, mode, baseline, "flood", "rate")

    for kind in VICTIM if FLOODS[flood].load else ():
        for baseline, most in (("low", HEAVY_P99_TO_LOW_MAX), ("valkey", HEAVY_P99_TO_VALKEY_MAX[kind])):
            yield (f"{kind.upper()}'s p99 without priorities, to that of {MODES[baseline].title}",
                   results.ratio(flood, "kiwi", baseline, kind, "p99_ms"), None, most)
    for kind in VICTIM:
        for baseline, most in (("old", P99_TO_OLD_MAX), ("valkey", P99_TO_VALKEY_MAX[kind])):
            yield (f"{kind.upper()}'s p99 with the flood Low, to {MODES[baseline].title}'s",
                   results.ratio(flood, "low", baseline, kind, "p99_ms"), None,
                   most if FLOODS[flood].short_commands else None)
    if flood == "scripts":
        # Scripts that write run one at a time, so their rate gives the duration of one.
        script_ms = divide(1000, results.median(flood, "alone", "flood", "rate"))
        commit_ms = results.median("idle", "kiwi", "set", "p50_ms")
        yield ("SET's p50 with the flood Low, to one script and one commit",
               divide(results.median(flood, "low", "set", "p50_ms"), script_ms and commit_ms and script_ms + commit_ms),
               None, WAIT_TO_SCRIPT_MAX)
    yield "the flood's rate, Low to no priorities", rate("low", "kiwi"), LOW_RATE_MIN, None
    yield "the flood's rate alone, Low to no priorities", rate("low-alone", "alone"), LOW_RATE_ALONE_MIN, None
    yield "the flood's rate without priorities, to old Kiwi's", rate("kiwi", "old"), HEAVY_RATE_TO_OLD_MIN, None
    yield ("the rate of one user beside an exporter, to old Kiwi's", rate("exporter", "old-exporter"),
           EXPORTER_RATE_TO_OLD_MIN, None)
    yield "the flood's rate, `inline-execution no` to `yes`", rate("no-inline", "kiwi"), None, None
    if flood == "idle":
        for kind in VICTIM:
            yield (f"{kind.upper()}'s p50, `inline-execution no` to `yes`",
                   results.ratio(flood, "no-inline", "kiwi", kind, "p50_ms"), None, None)


def targets_table(results):
    yield "| flood | figure | ratio | wanted | reached |"
    yield "|---|---|---:|---|---|"
    for flood in FLOODS:
        for i, (text, ratio, least, most) in enumerate(row for row in ratios(results, flood) if row[1] is not None):
            target = (f"at least {least} | {report.verdict(ratio >= least)}" if least else
                      f"at most {most} | {report.verdict(ratio <= most)}" if most else "|")
            yield f"| {'' if i else FLOODS[flood].title} | {text} | {ratio:.2f} | {target} |"


def print_tables(runs):
    for run in runs:
        versions = ", ".join(f"{name} {version}" for name, version in run["versions"].items())
        print(f"\nMeasured {run['date']} on {run['machine']}; load average before {run['load']:.1f}.\n{versions}. "
              f"Figures are medians of {run['rounds']} rounds of {run['seconds']:g} s, with their range.")
        if not all(turn.get("real_time", True) for turn in run["turns"]):
            print("The victim was refused real-time priority, so its waits include its own waits for a core.")
    for name, setup in SETUPS.items():
        if (results := Results(runs, name)).turns:
            print("", f"### {setup.title}", "", *figures_table(results), "", *targets_table(results), sep="\n")


def write_plots(runs, folder):
    """Draws the victim's p99 on one node, for each flood that was measured in all three modes."""
    results, modes = Results(runs, "one"), ("low", "kiwi", "valkey")
    for kind in VICTIM:
        groups = {flood.title: [results.median(name, mode, kind, "p99_ms") for mode in modes]
                  for name, flood in FLOODS.items()}
        groups = {title: values for title, values in groups.items() if None not in values}
        path = folder / f"isolation-{kind}.svg"
        if not groups:
            print(f"{path} was not written, because it needs the set-up one with the modes {', '.join(modes)}.")
            continue
        folder.mkdir(parents=True, exist_ok=True)
        room = 1.2 * max(values[0] for values in groups.values())  # The first name is the longest.
        path.write_text(plot.bars(f"The p99 of a {kind.upper()} beside a flood, ms",
                                  [MODES[mode].title for mode in modes], groups, full=room))
        print(f"Wrote {path}.")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", default=str(paths.kiwi_server()))
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    add("--against", metavar="OLD_BINARY", help="the baseline of the targets, which runs without priorities")
    add("--valkey-binary")
    add("--load-client", default=str(paths.build_dir / "tests/bench/runtime_load"))
    add_choice(parser, "--floods", FLOODS)
    add_choice(parser, "--setups", SETUPS)
    add_choice(parser, "--modes", MODES)
    add("--seconds", type=float, default=5, help="the duration of each turn; a p99 needs 1,000 requests, or 5 s")
    add("--rounds", type=int, default=1)
    add("--dir", help="the folder for the servers' data (default: the temporary folder)")
    add("--save", type=pathlib.Path, default=BUILD / "isolation.json", metavar="JSON")
    add("--output", type=pathlib.Path, help="the folder for the plots")
    add("--render", type=pathlib.Path, nargs="+", metavar="JSON", help="only report earlier runs, taken together")
    args = parser.parse_args()
    choices = ("kiwi_option", "floods", "setups", "modes", "seconds", "rounds", "render")
    published = all(getattr(args, name) == parser.get_default(name) for name in choices)
    args.output = args.output or (paths.ROOT / "docs/performance" if published else BUILD)
    return args


def main():
    args = parse_arguments()
    if args.render:
        runs = [json.loads(path.read_text()) for path in args.render]
    else:
        for number in STOP_SIGNALS:
            signal.signal(number, exit_cleanly)
        with tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir=args.dir) as folder:
            runs = [measure(args, pathlib.Path(folder))]
    print_tables(runs)
    print()
    write_plots(runs, args.output)
    return 0


if __name__ == "__main__":
    sys.exit(main())
