#!/usr/bin/python3
"""`make demo`: takes a cluster of three nodes through a flood, hung disks, a partition and the loss of its leader.

An application runs all the while. The demo prints each command and what it has measured, and finally checks every write
that Kiwi has acknowledged. The exit code is 1 if one is missing, or if a step fails.
"""
import argparse
import contextlib
import os
import pathlib
import shutil
import signal
import socket
import sys
import tempfile
import time

import redis

from application import CLIENTS, TIMEOUT_SECONDS, Application
from cluster import Cluster
from figures import HEADER, Figures
from job import Job
from shell import STOP_SIGNALS, Failure, say, show, step, wait_until

KIWI_CTL = pathlib.Path(__file__).resolve().parents[2] / "build" / "src" / "kiwi-ctl"


class Demo:
    """Each step is a method, and run() lists them."""

    def __init__(self, args, folder):
        self.seconds = args.seconds
        self.backend = args.backend
        self.folder = folder
        self.cluster = Cluster(args.kiwi_ctl, args.ports)
        self.application = Application(args.ports)
        self.rows = []

    def run(self):
        step(f"1. Three nodes start, with the storage backend {self.backend}")
        with self.cluster.running(self.folder, self.backend):
            self.cluster.show_status()
            say(f"Open the leader's status page in a browser: {self.cluster.leader().status_page}")
            with self.application.running():
                self.run_alone()
                self.flood()
                self.hang_disks()
                self.partition()
                self.kill_leader()
            self.check_writes()

    def run_alone(self):
        step("2. An application runs")
        say(f"{CLIENTS} clients write orders, and {CLIENTS} read prices, until the demo ends. They use all nodes, and "
            f"move to the next one if a request has no answer after {TIMEOUT_SECONDS} s.")
        self.cluster.leader().cli("set price:tea 4")
        wait_until("a write is acknowledged", lambda: self.application.acknowledged)
        self.measure("application alone")

    def flood(self):
        step("3. A batch job floods the leader")
        node = self.cluster.leader()
        say("The job has a user of its own, but nobody has set a priority. Before it starts, node "
            f"{node.id} has {node.pools()}.")
        with Job(node, self.folder) as job:
            say("First it sorts a long list over and over. Such slow commands run on the pool of workers.")
            job.start("sort")
            self.measure_beside(job, "job sorts")
            say(f"Node {node.id} now has {node.pools()}. A pool keeps a new thread only if it helps, so the result "
                "depends on the idle cores of this machine. These are the last changes of each pool:")
            node.cli("info runtime | grep _resize_ | cut -d, -f1-4")
            say("Now the job also imports rows in pipelines, which compete with the application for the event loops "
                "and the log.")
            job.start("hset")
            job.run_until("the job steps back", lambda: node.has_stepped_back("batch"))
            say("Kiwi has noticed that the job takes far more than its share, and now serves the application first.")
            node.cli("info userstats")
            self.measure_beside(job, "job sorts and imports")

            step("4. The job is marked Low")
            say("One rule puts the job behind every other user for good. Neither program needs a change or a restart.")
            node.cli("acl setuser batch priority=low")
            job.run_until("the job runs as Low", lambda: node.runtime()["requests_low"] > 0)
            # The status page's percentiles cover ten seconds, so they need longer to show the change.
            self.measure_beside(job, "the same job, Low", periods=2)
        say("The job ends, and the pools give back the threads that have become idle.")
        self.measure("after the job")
        say(f"Node {node.id} now has {node.pools()}.")

    def hang_disks(self):
        step("5. The disks hang")
        say("A leader with a hung disk would hand over to another node, so here all three disks hang. Writes would "
            "pile up in the application, but a circuit breaker opens and refuses them at once.")
        node = self.cluster.leader()
        with self.cluster.fault([*self.cluster.followers(), node], "slow-disk 60000"):
            start = time.monotonic()
            wait_until("the breaker opens", lambda: node.runtime()["breaker_normal"] == "open")
            say(f"The breaker of node {node.id} has opened after {time.monotonic() - start:.1f} s.")
            node.cli("set greeting hello")
            figures = self.measure("disks hung", start)
            say(f"Kiwi answered {figures.count('ok', 'GET'):,} reads meanwhile, and a refusal took "
                f"{figures.latency('SET', 50, 'refused')}. Now the disks recover.")
        start = time.monotonic()
        wait_until("the breakers close",
                   lambda: all(each.runtime()["breaker_normal"] == "closed" for each in self.cluster.nodes))
        say(f"The breakers have closed by themselves after {time.monotonic() - start:.1f} s.")
        node.cli("set greeting hello")
        self.measure("disks recovered")

    def partition(self):
        step("6. A node is partitioned")
        node = self.cluster.followers()[-1]
        say(f"Node {node.id} loses its links to the other two, which still have a quorum.")
        start = time.monotonic()
        with self.cluster.fault([node], "partition"):
            figures = self.measure("a node partitioned", start)
            self.cluster.show_status()
            say(f"Kiwi acknowledged {figures.count('ok', 'SET'):,} writes meanwhile. Now the network heals.")
        start = time.monotonic()
        committed = int(self.cluster.leader().raft_status()["commit_index"])
        wait_until(f"node {node.id} catches up", lambda: int(node.raft_status()["applied_index"]) >= committed)
        say(f"Node {node.id} has caught up after {time.monotonic() - start:.1f} s.")

    def kill_leader(self):
        step("7. The leader is killed")
        old = self.cluster.leader()
        start = time.monotonic()
        self.cluster.kill(old)
        new = self.cluster.leader()
        say(f"Node {new.id} has replaced node {old.id} as the leader after {time.monotonic() - start:.1f} s. Its "
            f"status page is {new.status_page}")
        elected = time.monotonic()
        wait_until("writes resume", lambda: any(request.command == "SET" and request.outcome == "ok" and
                                                request.start > elected for request in self.application.requests))
        figures = self.measure("leader killed", start)
        say(f"The longest pause between two acknowledged writes was {figures.longest_write_pause():.1f} s.")
        self.cluster.show_status()

    def check_writes(self):
        step("8. Every acknowledged write is checked")
        say("This is what the application has seen:")
        show("\n".join([HEADER, *self.rows]))
        total = len(self.application.acknowledged)
        for node in self.cluster.nodes:
            if missing := self.application.missing_writes(node.client):
                raise Failure(f"node {node.id} lacks {len(missing):,} of {total:,} acknowledged writes, such as "
                              f"{missing[0]}")
            say(f"Node {node.id} has all {total:,} acknowledged writes.")

    def measure(self, title, start=None, periods=1, sleep=time.sleep):
        """Lets the application run for some periods. Shows and returns its figures since `start`, by default now."""
        start = start or time.monotonic()
        say(f"Measuring for {periods * self.seconds:g} s ...")
        sleep(periods * self.seconds)
        figures = Figures(title, self.application.requests, start, time.monotonic())
        self.rows.append(figures.row())
        show(f"{HEADER}\n{figures.row()}")
        return figures

    def measure_beside(self, job, title, periods=1):
        before, start = job.progress(), time.monotonic()
        self.measure(title, periods=periods, sleep=job.run_for)
        after, seconds = job.progress(), time.monotonic() - start
        rates = (f"{(after[name] - before[name]) / seconds:,.0f} {name.upper()}s" for name in after)
        say(f"The job ran {' and '.join(rates)} a second.")


def three_ports(text):
    first, second, third = map(int, text.split(","))
    return first, second, third


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--backend", choices=("segments", "rocksdb", "leveldb"), default="segments")
    parser.add_argument("--ports", type=three_ports, default="7001,7002,7003", metavar="A,B,C")
    parser.add_argument("--seconds", type=float, default=11, help="the period of a measurement; the demo has ten")
    parser.add_argument("--kiwi-ctl", default=os.path.relpath(KIWI_CTL), metavar="PATH")
    return parser.parse_args()


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def ignore_stop_signals():
    """Keeps a signal from interrupting the cleanup."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def interrupt(*unused):
    ignore_stop_signals()
    raise KeyboardInterrupt


def main():
    args = parse_arguments()
    for port in args.ports:
        if is_listening(port):  # The flood and the faults must not hit somebody else's server.
            sys.exit(f"Port {port} is in use. Stop that server, or run `make demo PORTS=7201,7202,7203`.")
    for number in STOP_SIGNALS:
        signal.signal(number, interrupt)
    # The data goes into the working directory, because /tmp is often in memory, where a sync costs nothing.
    folder = pathlib.Path(os.path.relpath(tempfile.mkdtemp(prefix="kiwi-demo-", dir=".")))
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder)
        try:
            Demo(args, folder).run()
            ignore_stop_signals()
        except (Failure, redis.RedisError) as error:
            cleanup.pop_all()
            sys.exit(f"\nThe demo has failed: {error}\nThe nodes have stopped. Their data and logs remain in {folder}.")
        except KeyboardInterrupt:
            print("\nThe demo was interrupted, and its nodes have stopped.", file=sys.stderr)
            sys.exit(128 + signal.SIGINT)
    say("The nodes have stopped, and their data is deleted. To repeat the commands yourself, start a cluster:")
    show('$ make cluster ARGS="--fault.enabled yes"')


if __name__ == "__main__":
    main()
