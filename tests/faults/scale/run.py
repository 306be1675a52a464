"""Follows the runbooks with gigabytes of data and under writes, and prints a Markdown table.

The exit code is 1 if a step has failed. See tests/faults/scale/README.md.
"""
import argparse
import contextlib
import dataclasses
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import time
import traceback

from faults.scale.data import LARGE_KEY, Data
from faults.scale.deployment import Deployment, Meter
from testing import paths
from testing.network import Network
from testing.server import Supervisor

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
SAMPLE = 0.05  # The share of the values that is compared after each step but the last.
COLUMNS = ("layout", "step", "time", "longest wait", "memory of a node", "memory of kiwi-ctl", "disk of a node",
           "disk in all", "result")


class Runbooks:
    """The procedures of docs/guides/operate.md and docs/guides/shards.md. Faults hit the shard with the large key."""

    def __init__(self, deployment, data):
        self.deployment, self.data = deployment, data
        self._backup = deployment.folder / "backup"
        self._writes_of_backup = None

    def fill(self):
        self.data.fill()

    def restart(self):
        for node in self.deployment.nodes:
            node.stop()
            node.launch()
            self.deployment.await_health()

    def crash(self):
        _, leader = self._target()
        leader.kill()
        leader.launch()
        self.deployment.await_health()

    def back_up(self):
        # A write that is in flight now may be missing from the backup.
        first = self.data.oldest_unacknowledged
        self.deployment.ctl("backup", self._backup)
        self._writes_of_backup = range(first, self.data.writes)

    def replace(self):
        _, leader = self._target()
        leader.lose()
        leader.launch()
        self.deployment.await_health()

    def lose_quorum(self):
        """The leader survives, so the recovery must keep every acknowledged write."""
        shard, leader = self._target()
        lost = [node for node in shard if node is not leader]
        for node in lost:
            node.kill()
        for node in lost:
            node.lose()
        which = ["--shard", self.deployment.shards.index(shard) + 1] if self.deployment.sharded else []
        self.deployment.ctl("recover", *which, node=leader)
        for node in lost:
            node.launch()
        self.deployment.await_health()

    def restore(self):
        first = self.data.oldest_unacknowledged
        self.deployment.ctl("recover", "--from", self._backup)
        self.data.rolled_back(range(self._writes_of_backup.start, self.data.writes), certainly=False)
        self.data.rolled_back(range(self._writes_of_backup.stop, first), certainly=True)
        self.deployment.await_health()

    def replace_single(self):
        node, = self.deployment.nodes
        node.lose()
        node.launch()
        self.restore()

    def add_shard(self):
        self.deployment.add_shard(len(self.deployment.shards[0]))

    def _target(self):
        shard = self.deployment.locator()(LARGE_KEY)
        return shard, self.deployment.leader(shard)


@dataclasses.dataclass
class Layout:
    title: str
    shards: int
    nodes: int  # In each shard.
    megabytes: int
    steps: dict


SINGLE_STEPS = {"fill": Runbooks.fill, "restart": Runbooks.restart, "kill -9 and start": Runbooks.crash,
                "back up": Runbooks.back_up, "restore onto a new disk": Runbooks.replace_single,
                "restore": Runbooks.restore}
CLUSTER_STEPS = {"fill": Runbooks.fill, "rolling restart": Runbooks.restart, "kill -9 the leader": Runbooks.crash,
                 "back up": Runbooks.back_up, "replace the leader": Runbooks.replace,
                 "lose quorum": Runbooks.lose_quorum, "restore": Runbooks.restore}
LAYOUTS = {"single": Layout("one node", 1, 1, 8192, SINGLE_STEPS),
           "cluster": Layout("three nodes", 1, 3, 3072, CLUSTER_STEPS),
           "shards": Layout("three shards", 3, 3, 2048, CLUSTER_STEPS | {"add a shard": Runbooks.add_shard})}


class OutOfTime(Exception):
    """Unlike TimeoutError, this is no OSError, which the helpers take for a node that does not answer."""


@contextlib.contextmanager
def time_limit(seconds):
    def expire(*unused):
        raise OutOfTime(f"not finished after {seconds} s")
    signal.signal(signal.SIGALRM, expire)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)


def size(count):
    return f"{count / 2**30:.1f} GB" if count >= 2**30 else f"{count / 2**20:.0f} MB" if count else ""


class Table:
    """Prints each row at once and adds it to a file, so that an interrupted run leaves its results."""

    def __init__(self, path):
        self.failed = False
        self._path = path
        path.write_text("")
        self._write(COLUMNS)
        self._write(["---"] * len(COLUMNS))

    def add(self, layout, step, result, figures=()):
        self.failed |= result != "ok"
        padding = [""] * (len(COLUMNS) - 3 - len(figures))
        self._write([f"{layout.title}, {size(layout.megabytes << 20)}", step, *figures, *padding, result])

    def _write(self, cells):
        line = f"| {' | '.join(cells)} |"
        print(line, flush=True)
        with open(self._path, "a") as file:
            print(line, file=file)


def failure(error):
    """Prints the traceback, and returns a cell for the table."""
    traceback.print_exception(error)
    return "**failed**: " + (str(error) or repr(error)).splitlines()[0].replace("|", "/")[:300]


def run_step(args, runbooks, step, share):
    """Runs a step under load and verifies the data. Returns the result and the figures, which omit the verification."""
    deployment, data = runbooks.deployment, runbooks.data
    load = contextlib.nullcontext() if step is Runbooks.fill else data.load(args.keys_per_second)
    meter, begin, figures = Meter(deployment), time.monotonic(), []
    try:
        with time_limit(args.step_seconds):
            try:
                with meter, load:
                    step(runbooks)
            finally:
                figures = [f"{time.monotonic() - begin:.0f} s", f"{data.longest_wait_seconds:.2f} s",
                           *map(size, (meter.node_memory, meter.tool_memory, meter.node_disk, meter.total_disk))]
            data.verify(share)
    except Exception as error:
        return failure(error), figures
    # The runbooks let an operator delete this folder. Otherwise each recovery would add a copy of the data.
    for node in deployment.nodes:
        shutil.rmtree(node.folder / "quarantine", ignore_errors=True)
    return "ok", figures


def run_steps(args, layout, deployment, table):
    with time_limit(args.step_seconds):
        for _ in range(layout.shards):
            deployment.add_shard(layout.nodes)
        if deployment.sharded:
            deployment.ctl("shard", "balancer", "off")  # The verification needs slots that stay where they are.
    runbooks, result = Runbooks(deployment, Data(deployment, layout.megabytes, args.large_key)), "ok"
    for number, (name, step) in enumerate(layout.steps.items(), 1):
        if result != "ok":
            table.add(layout, name, "not run")
            continue
        share = 1 if number == len(layout.steps) else SAMPLE
        result, figures = run_step(args, runbooks, step, share)
        table.add(layout, name, result, figures)


def run_layout(args, name, table):
    layout, logs = args.layouts[name], args.output / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir()
    supervisor = Supervisor(logs)
    try:
        with contextlib.ExitStack() as stack:
            folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kiwi-scale-")))
            network = Network((layout.shards + 1) * layout.nodes, args.round_trip_ms)
            stack.callback(network.close)
            stack.callback(kill_all, supervisor.servers)
            run_steps(args, layout, Deployment(network, folder, logs, layout.shards > 1), table)
    except Exception as error:
        table.add(layout, "set up and tear down", failure(error))
    for report in supervisor.finish():
        table.add(layout, "check the logs", failure(AssertionError(report)))


def kill_all(nodes):
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.callback(node.kill)


def exit_cleanly(received, _frame):
    """Raises SystemExit, so that nodes and data are removed. A second signal must not interrupt that."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + received)


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("layouts", nargs="*", metavar="LAYOUT[=MB]", default=[f"{n}={each.megabytes}" for n, each in LAYOUTS.items()],
        help="the layouts to run, and the size of all their names and values")
    add("--large-key", type=int, default=1100, metavar="MB", help="the part of that size that is in one hash")
    add("--keys-per-second", type=int, default=5000, help="the rate of the writes during the steps")
    add("--round-trip-ms", type=float, default=2, help="the delay between any two hosts, there and back")
    add("--step-seconds", type=int, default=1200, help="a step fails after this time")
    add("--build-dir", type=pathlib.Path, default=paths.build_dir, help="the build to test")
    add("--output", type=pathlib.Path, default=paths.build_dir / "scale", help="the folder for table.md and the logs")
    args = parser.parse_args()
    words, args.layouts = args.layouts, {}
    for name, _, megabytes in (word.partition("=") for word in words):
        if name not in LAYOUTS or not (megabytes or "0").isdigit():
            parser.error(f"a layout is one of {', '.join(LAYOUTS)}, and may be followed by =MB")
        args.layouts[name] = dataclasses.replace(LAYOUTS[name], megabytes=int(megabytes or LAYOUTS[name].megabytes))
        if not 0 < args.large_key < args.layouts[name].megabytes:
            parser.error(f"--large-key must be positive, and less than the size of the layout {name}")
    if os.geteuid() != 0:
        parser.error("network namespaces need root")
    return args


def main():
    args = parse_arguments()
    paths.build_dir = args.build_dir.resolve()
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    args.output.mkdir(parents=True, exist_ok=True)
    table = Table(args.output / "table.md")
    for name in args.layouts:
        run_layout(args, name, table)
    print(f"The table and the logs are in {args.output}.", file=sys.stderr)
    return int(table.failed)


if __name__ == "__main__":
    sys.exit(main())
