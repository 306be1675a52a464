#!/usr/bin/env python3
"""`make bench`: measures Kiwi, Valkey and Redis by turns on this machine, and updates docs/performance.md.

workloads.py lists the workloads. A full run takes about 100 minutes with one peer, and 20 more for the second. It needs
10 GB of memory and 25 GB of disk. The file build/bench/results.json is written after each workload, and the page, its
plots and its data file at the end. --section measures and publishes only that part of the page. A run with --only,
--quick or --kiwi-option writes plots and data into build/bench, unless --output names another folder.

--against OLD_BINARY compares two builds of Kiwi instead, by default with short rounds of set-64b and get. It prints the
interval of each ratio, and the exit code is 1 if the new build is slower for sure.
"""
import argparse
import contextlib
import json
import os
import pathlib
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field, replace

import against
import overview
import page
import report
import search
from testing import certificates, npm, paths
from testing.cluster import Cluster
from testing.disturbance import simulated_disk
from testing.ports import free_port
from testing.resp import ok
from testing.server import Server, ServerFailure
from testing.wait import wait_until
from workloads import CONNECTIONS, FIXED_RATE_CONNECTIONS, PEERS, PERSISTENCE, SECTIONS, WORKLOADS

USUAL_PEERS = ("valkey", "redis")
KVROCKS = "kvrocks"
BUILD = paths.build_dir / "bench"
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
PHASE_LIMIT_SECONDS = 900  # A phase fails if it lasts this much longer than planned.
DISK_PROBE_SECONDS = 10


@dataclass(frozen=True)
class Side:
    """A server program that is measured. `origin` tells the reader where a peer came from, and `options` set a
    variant of Kiwi apart.
    """
    name: str
    binary: str
    origin: str = ""
    options: dict = field(default_factory=dict)

    @property
    def is_kiwi(self):
        return not self.origin

    def describe(self):
        return {"name": self.name, "version": report.version(self.binary), "origin": self.origin}


def find_peer(name, given):
    """Returns the best available build of a peer, or None."""
    program = name if name == KVROCKS else f"{name}-server"
    candidates = ((paths.ROOT / ".cache/peers" / name / "bin" / program, "from conda-forge"),
                  (program, "installed on the machine"),
                  (paths.ROOT / ".cache" / name / "src" / program, "the tests' reference server"))
    if name in given:
        return Side(name.capitalize(), given[name], "chosen with `--peer`")
    return next((Side(name.capitalize(), binary, origin)
                 for path, origin in candidates if (binary := shutil.which(path))), None)


class Kvrocks(Server):
    """It has other options than Redis, so `args` decide only whether it syncs each write."""

    def command_line(self):
        return [self.binary, "--port", str(self.port), "--bind", "127.0.0.1", "--dir", self.folder,
                "--rocksdb.write_options.sync", "yes" if self.args["appendfsync"] == "always" else "no"]


def discard(server):
    """Kills a server and the children that it has forked, and removes its files."""
    with contextlib.closing(server):
        server.owns_folder = True
        try:
            server.kill()
        finally:
            if server.process:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(server.process.pid, signal.SIGKILL)


def probe_disk(folder, seconds):
    """Returns the longest wait, in ms, of a bare loop that appends 4 KB to a file and syncs it."""
    times, block = [time.monotonic()], os.urandom(4096)
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        while times[-1] <= times[0] + seconds:
            file.write(block)
            os.fdatasync(file.fileno())
            times.append(time.monotonic())
    return 1000 * max(after - before for before, after in zip(times, times[1:]))


def processor_ticks():
    """Returns the machine's processor time that a hypervisor has stolen, and all of its processor time."""
    *others, stolen = map(int, pathlib.Path("/proc/stat").read_text().split()[1:9])
    return stolen, stolen + sum(others)


def processor_seconds(servers):
    """Returns the time that `servers` have used so far, under the name of the figure that it yields."""
    return {"processor_us": sum(server.processor_seconds() for server in servers),
            "user_us": sum(server.processor_seconds(system=False) for server in servers)}


def split_cores():
    """Returns command prefixes for the servers, and for the client and the relay, which get the last core."""
    *others, last = map(str, sorted(os.sched_getaffinity(0)))
    return ["taskset", "-c", ",".join(others) or last], ["taskset", "-c", last]


class Replacement:
    """Replaces a follower when a third of the time has passed, and watches elections and memory."""

    def __init__(self, cluster, newcomer, seconds):
        self.cluster, self.newcomer = cluster, newcomer
        self.due = time.monotonic() + seconds / 3
        self.first_term = self.term()
        self.usual, self.peak = [], 0
        self.began = self.took = None
        for node in cluster.servers:
            node.forget_peak()

    def term(self):
        return max(node.status().get("term", 0) for node in self.cluster.servers)

    def step(self):
        nodes = [node for node in self.cluster.servers if node.check_alive()]
        self.peak = max(self.peak, *(node.peak_bytes() for node in nodes))
        if self.began is None:
            self.usual += [node.rss_bytes() for node in nodes]
            if time.monotonic() >= self.due:
                self.replace()
        elif self.took is None and self.newcomer.id in self.cluster.voters():
            self.took = time.monotonic() - self.began

    def replace(self):
        leader, old = self.cluster.leader(), self.cluster.followers()[0]
        self.began = time.monotonic()
        discard(self.cluster.nodes.pop(old.id))
        ok(leader.command("RAFT.NODE", "REMOVE", old.id))
        self.newcomer.args["raft.join"] = f"127.0.0.1:{leader.raft_port}"
        self.cluster.nodes[self.newcomer.id] = self.newcomer.start(wait=False)

    def figures(self):
        self.step()
        return {"elections": self.term() - self.first_term, "replaced_seconds": self.took,
                "usual_bytes": statistics.median(self.usual), "peak_bytes": self.peak}


class Rewrites:
    """Makes one server after the other write a checkpoint or rewrite its AOF, evenly spread over `seconds`."""

    def __init__(self, servers, seconds):
        now = time.monotonic()
        self.due = [(now + seconds * i / (len(servers) + 1), server) for i, server in enumerate(servers, 1)]

    def step(self):
        while self.due and time.monotonic() >= self.due[0][0]:
            self.due.pop(0)[1].command("BGREWRITEAOF")  # An error means that one is running already.


class Join:
    """Adds `newcomer` to `servers`, and to their cluster, when a third of `seconds` has passed."""

    def __init__(self, servers, newcomer, seconds):
        self.servers, self.newcomer = servers, newcomer
        self.due = time.monotonic() + seconds / 3

    def step(self):
        if self.newcomer not in self.servers and time.monotonic() >= self.due:
            self.servers.append(self.newcomer.start(wait=False))

    def finish(self):
        def has_keys():
            keys = self.newcomer.check_alive() and self.newcomer.ask("DBSIZE")
            return isinstance(keys, int) and keys > 0
        self.due = 0
        self.step()
        wait_until("the new node has the keys", has_keys, PHASE_LIMIT_SECONDS)


class Bench:
    """Runs workloads. Each turn has new servers with their data under `folder`, and no other server runs meanwhile."""

    def __init__(self, args, folder):
        self.args, self.folder = args, folder
        self.top_rates = {}
        self.remote_ports = {}  # For a port of a server, the port at which other zones reach it.

    def measure(self, workload, sides):
        """Returns {title of a phase: {name of a side: [the figures of each round]}}."""
        workload = workload.scaled(self.args.scale, self.args.data_scale, self.args.published)
        if workload.phases[-1].load:
            workload = self.with_fixed_rate(workload, next((side for side in sides if not side.is_kiwi), sides[0]))
        turn = {"replacement": self.replacement_turn, "search": self.search_turn}.get(workload.kind, self.plain_turn)
        sides = [side for side in sides if side.is_kiwi or not workload.alone]
        rows = {}
        for i in range(self.args.rounds or workload.rounds):
            for side in sides[i % len(sides):] + sides[:i % len(sides)]:
                os.sync()  # The previous turn must leave no work for the disk.
                for title, figures in turn(workload, side).items():
                    rows.setdefault(title, {}).setdefault(side.name, []).append(figures)
                    print(report.line(title, side.name, figures), flush=True)
        return rows

    def with_fixed_rate(self, workload, reference):
        """Gives the last phase its share of the throughput of `reference`, which runs without simulated delays."""
        *prepare, phase = workload.phases
        key = (workload.nodes, replace(phase, title=""))
        if key not in self.top_rates:
            flat_out = replace(phase, load=0, seconds=phase.seconds / 2)
            undelayed = replace(workload, phases=(*prepare, flat_out), sync_us=(), round_trip_us=0)
            figures = self.plain_turn(undelayed, reference)[phase.title]
            print(report.line("The full load", reference.name, figures), flush=True)
            self.top_rates[key] = figures["rate"]
        return replace(workload, phases=(*prepare, replace(phase, rate=max(1, int(self.top_rates[key] * phase.load)))))

    def options(self, workload, side):
        kiwi, peer = PERSISTENCE[workload.persistence]
        if workload.tls and workload.nodes > 1:
            peer = peer | {"tls-replication": "yes"}
        return workload.options | (kiwi | dict(self.args.kiwi_option) | side.options if side.is_kiwi else peer)

    def place(self, workload, servers, stack):
        """Gives servers that have not started their disks, cores and zones. `stack` discards them."""
        server_cores, client_core = split_cores() if workload.phases and workload.phases[-1].route else ([], [])
        for server in servers:
            stack.callback(discard, server)
            server.launcher = server_cores + (simulated_disk(*workload.sync_us) if workload.sync_us else [])
        members = [server for server in servers if "raft.port" in server.args]
        ports = [server.port for server in servers] + [member.raft_port for member in members]
        self.remote_ports = {port: free_port() if workload.round_trip_us else port for port in ports}
        if not workload.round_trip_us:
            return
        command = [*client_core, pathlib.Path(self.args.load_client).with_name("delay_relay"),
                   workload.round_trip_us // 2, *(each for port in ports for each in (self.remote_ports[port], port))]
        relay = stack.enter_context(subprocess.Popen(map(str, command), stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        if not relay.stdout.readline():
            raise RuntimeError("delay_relay has not started")
        initial = ",".join(f"{member.id}@127.0.0.1:{self.remote_ports[member.raft_port]}" for member in members)
        for member in members:
            member.args |= {"raft.initial-members": initial,
                            "raft.announce-raft-port": self.remote_ports[member.raft_port]}

    def client_ports(self, phase, servers):
        """Returns the ports that get equal shares of the requests for `servers`."""
        ports = [server.port for server in servers]
        if not phase.route or (phase.route == "own" and len(servers) > 1):
            return ports
        return ports + 2 * [self.remote_ports[port] for port in ports]  # Two of the three zones are remote.

    def start_servers(self, workload, side, stack):
        """Returns running servers, with the one that takes the writes first. `stack` discards them."""
        options, folder = self.options(workload, side), self.folder
        if workload.sync_us:  # The machine's one disk must add nothing to the simulated ones.
            memory = tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir="/dev/shm")
            folder = pathlib.Path(stack.enter_context(memory))
        if side.is_kiwi and workload.nodes > 1:
            cluster = Cluster(options, workload.nodes, binary=side.binary, folder=folder, tls=workload.tls)
            self.place(workload, cluster.servers, stack)
            return [cluster.start().wait_serving(), *cluster.followers()]
        kind = Kvrocks if workload.peer == KVROCKS and not side.is_kiwi else Server
        servers = [kind(options, binary=side.binary, folder=folder / f"node{i}", tls=workload.tls)
                   for i in range(workload.nodes)]
        self.place(workload, servers, stack)
        for server in servers:
            server.start()
        primary, *replicas = servers
        wait_until("the server accepts writes", lambda: primary.ask("DEL", "probe") == 0)
        for replica in replicas:
            ok(primary.command("CONFIG", "SET", "repl-diskless-sync-delay", 0))
            ok(replica.command("REPLICAOF", "127.0.0.1", self.remote_ports[primary.port]))
        if replicas:
            # WAIT covers only the writes of its own connection, and a new replica gets none for up to a second.
            probe = [("SET", "probe", 1), ("DEL", "probe"), ("WAIT", len(replicas), 100)]
            with primary.client() as client:
                wait_until("the replicas follow", lambda: client.pipeline(probe)[-1] == len(replicas))
        return servers

    def plain_turn(self, workload, side):
        figures = {}
        with contextlib.ExitStack() as stack:
            servers = self.start_servers(workload, side, stack)
            for phase in workload.phases:
                figures[phase.title] = self.run_phase(workload, phase, side, servers, stack)
        return {title: each for title, each in figures.items() if title}

    def search_turn(self, workload, side):
        with contextlib.ExitStack() as stack:
            return search.turn(self, workload, side, stack)

    def run_phase(self, workload, phase, side, servers, stack):
        """Returns the client's totals, the processor time of all servers, and the highest peak of any."""
        for server in servers:
            server.forget_peak()
        before = processor_seconds(servers)
        if phase.joins:
            events = Join(servers, self.newcomer(workload, side, servers[0], stack), phase.seconds)
        else:
            events = Rewrites(servers if phase.load else [], phase.seconds)
        wait_replicas = workload.nodes // 2 if phase.waits and not side.is_kiwi else 0
        targets = servers if (phase.spread or phase.route) and side.is_kiwi else servers[:1]
        totals = self.drive(workload, phase, targets, events.step, wait_replicas)
        requests = totals["rate"] * totals["seconds"]
        spent = {key: (seconds - before[key]) * 1e6 / requests for key, seconds in processor_seconds(servers).items()}
        if phase.joins:
            events.finish()
        return totals | spent | {"peak_bytes": max(server.peak_bytes() for server in servers),
                                 "private_bytes": max(server.peak_private_bytes() for server in servers)}

    def newcomer(self, workload, side, leader, stack):
        """Returns a server that joins `leader` once it is started. `stack` discards it."""
        if side.is_kiwi:
            joins = {"raft.node-id": workload.nodes + 1, "raft.port": free_port(),
                     "raft.join": f"127.0.0.1:{leader.raft_port}"}
        else:
            joins = {"replicaof": f"127.0.0.1 {leader.port}"}
        server = Server(self.options(workload, side) | joins, binary=side.binary, folder=self.folder / "newcomer")
        stack.callback(discard, server)
        return server

    def replacement_turn(self, workload, side):
        prepare, phase = workload.phases
        cluster = Cluster(self.options(workload, side), binary=side.binary, folder=self.folder)
        newcomer = cluster.new_node()
        with contextlib.ExitStack() as stack:
            for node in (*cluster.servers, newcomer):
                stack.callback(discard, node)
            self.drive(workload, prepare, [cluster.start().wait_serving()])
            replacement = Replacement(cluster, newcomer, phase.seconds)
            figures = self.drive(workload, phase, [cluster.leader()], replacement.step)
            return {phase.title: figures | replacement.figures()}

    def drive(self, workload, phase, servers, each_second=lambda: None, wait_replicas=0):
        """Runs the load client on `servers`. Returns its totals, with the figures of each second under "series"."""
        command, environment = [self.args.load_client], None
        if workload.kind == "bullmq":
            command = ["node", pathlib.Path(__file__).with_name("bullmq_load.js")]
            environment = {**os.environ, "NODE_PATH": str(npm.install_client_packages())}
        connections = phase.connections or (FIXED_RATE_CONNECTIONS if phase.rate else CONNECTIONS)
        command += [*(f"port={port}" for port in self.client_ports(phase, servers)), f"connections={connections}",
                    f"wait_replicas={wait_replicas}", *(f"command={c}" for c in phase.commands)]
        command += [f"{name}={getattr(phase, name)}"
                    for name in ("keys", "value_bytes", "pipeline", "seconds", "requests", "distribution", "rate")]
        if phase.route:
            command = [*split_cores()[1], *command, "poisson=1", "busy_poll=1"]
        if phase.file:
            command.append(f"file={phase.file}")
        if workload.tls:
            command += [f"tls_{name}={getattr(certificates.client(), name)}" for name in ("ca", "cert", "key")]
        deadline = time.monotonic() + phase.seconds + PHASE_LIMIT_SECONDS
        with tempfile.TemporaryFile("w+") as output, tempfile.TemporaryFile("w+") as errors:
            client = subprocess.Popen(command, env=environment, stdout=output, stderr=errors)
            try:
                while client.poll() is None and time.monotonic() < deadline:
                    each_second()
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        client.wait(1)
            finally:
                client.kill()
            if client.wait() != 0:
                errors.seek(0)
                raise RuntimeError(f"{pathlib.Path(servers[0].binary).name}: {errors.read().strip() or 'timed out'}")
            output.seek(0)
            *series, total = map(json.loads, output)
        return total | {"series": series}


def compare_builds(bench, workloads):
    """Returns True unless the new build is slower for sure."""
    sides = [Side("old", bench.args.against), Side("new", bench.args.kiwi_binary)]
    verdicts = [against.judge(title, {name: [each["rate"] for each in rounds] for name, rounds in row.items()})
                for workload in workloads for title, row in bench.measure(workload, sides).items()]
    print("\n".join(line for line, _ in verdicts))
    return not any(slower for _, slower in verdicts)


def publish(folder, run):
    for section in run["sections"]:
        publish_section(folder, run, section)


def publish_section(folder, run, section):
    has_plots = section == PEERS
    needed = overview.shown_titles() if has_plots else [phase.title for _, phase in report.titled_phases(section)]
    if run["rows"].keys() >= set(needed):
        if has_plots:
            overview.write(folder, run)
    elif folder.resolve() == page.DOCS.resolve():  # The page must not show the plots of one run beside another's rows.
        print(f"The page was not updated, because this run lacks some workloads of the section {section}.")
        folder = BUILD
    rows = report.rows(run, section)
    page.publish(section, rows, folder)
    print(page.for_terminal(row for row in rows if row.target or row.figure == page.RATIO))
    print(f"The results are in {folder / page.DATA}.")


def compare_peers(bench, workloads):
    """Returns True unless a workload has failed. A missed target is no failure."""
    args = bench.args
    given = dict(peer.split("=", 1) for peer in args.peer)
    names = args.peers.split(",") if args.peers else (*USUAL_PEERS, *given)
    found = {name: find_peer(name, given) for name in names if name != KVROCKS}
    sides = [Side("Kiwi", args.kiwi_binary), *filter(None, found.values())]
    if len(sides) == 1:
        sys.exit(f"found no server for {', '.join(found)}; run deps/peers.sh, or use --peer")
    found |= {workload.peer: find_peer(workload.peer, given) for workload in workloads if workload.peer}
    run = {"date": time.strftime("%Y-%m-%d"), "build": pathlib.Path(args.kiwi_binary).resolve().parents[1].name,
           "machine": report.machine(), "load": os.getloadavg()[0],
           "sides": [side.describe() for side in (sides[0], *found.values()) if side],
           "absent": [name for name in found if not found[name]],
           "scale": args.scale, "data_scale": args.data_scale, "kiwi_options": dict(args.kiwi_option),
           "sections": list(dict.fromkeys(workload.section for workload in workloads)),
           "rows": {}, "disk_ms": {}, "stolen": {}, "failures": {}}
    BUILD.mkdir(parents=True, exist_ok=True)
    for workload in workloads:
        try:
            own = [sides[0], found[workload.peer]] if workload.peer else sides
            variants = [Side(name, args.kiwi_binary, options=options) for name, options in workload.variants.items()]
            before = processor_ticks()
            run["rows"] |= bench.measure(workload, [*filter(None, own), *variants])
            stolen, total = (now - then for now, then in zip(processor_ticks(), before))
            run["stolen"][workload.name] = stolen / total
            if workload.persistence == "durable" and not workload.sync_us:
                run["disk_ms"][workload.name] = probe_disk(bench.folder, DISK_PROBE_SECONDS * args.scale)
        except (AssertionError, OSError, RuntimeError, ServerFailure, subprocess.SubprocessError) as error:
            print(f"{workload.name} failed: {error}", file=sys.stderr, flush=True)
            run["failures"][workload.name] = (str(error) or repr(error)).splitlines()[0]
        (BUILD / "results.json").write_text(json.dumps(run))
    publish(args.output, run)
    return not run["failures"]


def add_choice(parser, option, table):
    """Adds an option that lists keys of `table`, by default all. Each value of `table` has a title."""
    def parse(text):
        names = text.split(",")
        if unknown := [name for name in names if name not in table]:
            raise argparse.ArgumentTypeError(f"{unknown[0]} is not one of {', '.join(table)}")
        return names
    lines = [f"  {name:17}{value.title}" for name, value in table.items()]
    parser.add_argument(option, type=parse, default=list(table), help="\n".join(["separated by commas:", *lines]))


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", default=str(paths.kiwi_server()))
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    add("--load-client", default=str(paths.build_dir / "tests/bench/workload_load"))
    add("--peers", help=f"targets refer to the first peer (default: {','.join(USUAL_PEERS)})")
    add("--peer", action="append", default=[], metavar="NAME=BINARY", help="use this program for a peer")
    add("--against", metavar="OLD_BINARY", help="compare with an older build of Kiwi")
    add("--section", choices=SECTIONS, help="run only the workloads of this section of the page")
    add("--only", help=f"names or prefixes, separated by commas:\n{', '.join(w.name for w in WORKLOADS)}")
    add("--rounds", type=int, help=f"default: as in workloads.py; {against.ROUNDS} with --against")
    add("--scale", type=float, help="multiply all durations; fills keep their size")
    add("--data-scale", type=float, default=1, help="multiply all numbers of keys")
    add("--quick", action="store_true", help="try the benchmark itself, with one short round and few keys")
    add("--dir", help="the folder for the servers' data (default: the temporary folder)")
    add("--output", type=pathlib.Path, help="the folder for the plots and the data file")
    add("--render", type=pathlib.Path, metavar="RESULTS_JSON", help="only publish an earlier run")
    args = parser.parse_args()
    if args.quick:
        args.rounds, args.scale, args.data_scale = 1, args.scale or 0.04, 0.01
    if args.against:
        args.only, args.scale = args.only or ("" if args.section else "set-64b,get"), args.scale or 0.25
        args.rounds = args.rounds or against.ROUNDS
    args.scale = args.scale or 1
    args.published = not (args.only or args.quick or args.kiwi_option)
    args.output = args.output or (page.DOCS if args.published else BUILD)
    prefixes = tuple((args.only or "").split(","))
    args.workloads = [workload for workload in WORKLOADS
                      if workload.name.startswith(prefixes) and args.section in (None, workload.section)]
    for prefix in prefixes:
        if not any(workload.name.startswith(prefix) for workload in args.workloads):
            parser.error(f"--only: no workload{' of that section' if args.section else ''} begins with {prefix}")
    return args


def exit_cleanly(received, _frame):
    """Raises SystemExit, so that servers and data are removed. A second signal must not interrupt that."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + received)


def main():
    args = parse_arguments()
    if args.render:
        publish(args.output, json.loads(args.render.read_text()))
        return 0
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))  # For thousands of connections.
    with tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir=args.dir) as folder:
        compare = compare_builds if args.against else compare_peers
        return 0 if compare(Bench(args, pathlib.Path(folder)), args.workloads) else 1


if __name__ == "__main__":
    sys.exit(main())
