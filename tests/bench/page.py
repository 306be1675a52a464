"""Publishes figures. A benchmark replaces its rows in the data file, from which the page's marked sections are made.

The page is docs/performance.md. Its text outside the marks is written by hand, so read it after each run.
"""
import csv
import itertools
import operator
import re
import textwrap
from collections import namedtuple
from statistics import median

from testing import paths
from workloads import BACKENDS, FIXED_POOLS, FULL_CACHE, PEERS, SECTIONS, SHOWN_SECONDS

DOCS = paths.ROOT / "docs"
PAGE, DATA = "performance.md", "performance/figures.csv"
MISSING = "not measured"
RATE, RATIO = "thousand a second", "Kiwi's ratio"
MIXED = "9 GETs to 1 SET"
OWN_ZONE = "Durable: clients use their zone's node"
HOT_KEYS = "SET 1,000 hot keys of that 1 GB, pipeline 16"
KILL, TRANSFER = "kill -9 of the leader", "graceful transfer"
RELATIONS = {"under": operator.lt, "at most": operator.le, "at least": operator.ge, "over": operator.gt}

# Rows without a case hold the conditions of a run. `result` is "met" or "missed" in a row that has a target.
Row = namedtuple("Row", "case side figure value least greatest target result", defaults=[""] * 5)


def judged(row, target, met):
    return row._replace(target=target, result="met" if met else "missed")


def measured(case, side, figure, values, scale=1.0, digits=1, at_least=None, at_most=None):
    """Returns a row with the median and the range of `values`. A limit applies to the median after scaling."""
    values = [value / scale for value in values]
    middle = median(values)
    shown = (middle, min(values), max(values)) if len(values) > 1 else (middle,)
    row = Row(case, side, figure, *(f"{value:.{digits}f}" for value in shown))
    if at_least:
        return judged(row, f"at least {at_least:g}", middle >= at_least)
    return judged(row, f"at most {at_most:g}", middle <= at_most) if at_most else row


def for_terminal(rows):
    lines = []
    for case, group in itertools.groupby(rows, lambda row: row.case):
        lines.append(case)
        lines += [f"  {row.side:17} {row.figure}: {row.value}" + (row.least and f" ({row.least} to {row.greatest})") +
                  (row.target and f"; {row.target}: {row.result}") for row in group]
    return "\n".join(lines)


def load(folder):
    """Returns the rows of each benchmark."""
    data = {}
    if (folder / DATA).exists():
        with open(folder / DATA, newline="") as file:
            for benchmark, *cells in itertools.islice(csv.reader(file), 1, None):
                data.setdefault(benchmark, []).append(Row(*cells))
    return data


def publish(benchmark, rows, folder=DOCS):
    """Replaces the rows of one benchmark under `folder`, and renews the page if the folder has one."""
    (folder / DATA).parent.mkdir(parents=True, exist_ok=True)
    data = load(folder) | {benchmark: rows}
    with open(folder / DATA, "w", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows(
            [("benchmark", *Row._fields), *((name, *row) for name, each in data.items() for row in each)])
    if (folder / PAGE).exists():
        (folder / PAGE).write_text(renewed((folder / PAGE).read_text(), load(folder)))


def renewed(text, data):
    """Returns the page with new text between the two marks of each section."""
    for name, blocks in Sections(data).all().items():
        begin, end = f"<!-- {name} begin -->", f"<!-- {name} end -->"
        head, rest = text.split(begin)
        text = "\n\n".join([head + begin, *blocks, end + rest.split(end)[1]])
    return text


def table(head, rows):
    def line(cells):
        grouped = (f"{int(cell):,}" if re.fullmatch(r"\d{5,}", cell) else cell for cell in cells)
        return f"| {' | '.join(grouped)} |"
    return "\n".join([line(head), "|---|" + "---:|" * (len(head) - 1), *map(line, rows)])


def paragraph(*sentences):
    return textwrap.fill(" ".join(filter(None, sentences)), 120, break_long_words=False, break_on_hyphens=False)


def three(mode, commands, connections, waits="no WAIT"):
    return f"{mode}: {commands}, {connections} connections, against {waits}"


class Sections:
    """Makes the marked sections, each as a list of paragraphs and tables. No figure may stand in two of them."""

    def __init__(self, data):
        self.data = data
        self.rows = {(benchmark, *row[:3]): row for benchmark, rows in data.items() for row in rows}
        self.peer = self.condition("peers", "first peer")

    def value(self, *key):
        return self.rows[key].value if key in self.rows else MISSING

    def condition(self, benchmark, name):
        return self.rows.get((benchmark, "", "", name), Row("", "", "")).value

    def with_target(self, label, *key):
        return label, self.value(*key), self.rows[key].target if key in self.rows else ""

    def source(self, benchmark, command=""):
        """Returns the paragraph that says how a benchmark ran."""
        def part(text, name):
            return (value := self.condition(benchmark, name)) and text.format(value)
        command = command or f'make bench-runtime ARGS="--only {benchmark}"'
        elsewhere = self.condition(benchmark, "machine") != self.condition("peers", "machine")
        return f"Command: `{command}`.\n" + paragraph(
            f"Measured with Kiwi {self.condition(benchmark, 'version')}{part(' from `{}`', 'build')}"
            f"{part(' on {}', 'date')}{part(', in {}', 'rounds')}.", part("It was compared with {}.", "peers"),
            part("The load average before the run was {}.", "load average"),
            elsewhere and part("Machine: {}.", "machine"))

    def grid(self, benchmark, corner, columns, marks_misses=False):
        """Returns a table of the cases that have the first column. `columns` maps headings to (side, figure)."""
        def cell(*key):
            row = self.rows.get(key, Row("", "", "", MISSING))
            return f"**{row.value}**" if marks_misses and row.result == "missed" else row.value
        first = next(iter(columns.values()))
        return table([corner, *columns], [
            [row.case, *(cell(benchmark, row.case, *column) for column in columns.values())]
            for row in self.data.get(benchmark, ()) if (row.side, row.figure) == first])

    def beside_peer(self, corner, lines):
        """`lines` maps labels to (case, figure) of `make bench`."""
        return table([corner, "Kiwi", self.peer], [
            [label, *(self.value("peers", case, side, figure) for side in ("Kiwi", self.peer))]
            for label, (case, figure) in lines.items()])

    def targets(self):
        writes, reads = "Three nodes, SET 1 KB, one member replaced", "GET 64 B over TLS"
        lines = [
            ("[Failover](#failover): longest time without service after `kill -9` of the leader, ms", "under 5000",
             "cluster", KILL, "Kiwi", "worst, ms"),
            ("[Writes](#comparison-with-valkey) on three nodes while one is replaced, thousand a second", "over 1",
             "peers", writes, "Kiwi", RATE),
            ("p99 of those writes, ms", "under 100", "peers", writes, "Kiwi", "p99, ms"),
            ("[Reads](#comparison-with-valkey) on one node over TLS, thousand a second", "over 10",
             "peers", reads, "Kiwi", RATE),
            ("p99 of those reads, ms", "under 10", "peers", reads, "Kiwi", "p99, ms"),
            *((f"[Priorities](#high-priority-requests-during-a-flood), {case}: p99 divided by that without them",
               "at most 0.5", "priority", case, "", "ratio of p99")
              for case in ("all together", "GET", "SET", "HGETALL of 10 fields")),
            ("[Priority channel](#the-cost-of-priorities): cost over a plain queue, % of a core", "under 5",
             "channel", "the channel alone", "", "cost, % of a core"),
            *((f"[Three priorities](#the-cost-of-priorities), {case}: throughput divided by that with one",
               "at least 0.95", "channel", case, "", "ratio of rates, with its 95 % interval")
              for case in ("GET, pipeline 1", "GET, pipeline 16", "SET, pipeline 16")),
            *((f"[Reaction](#the-reaction-of-the-pools) of the {pool}: longest time until they grow, ms", "under 100",
               "reaction", pool, "Kiwi", "longest, ms") for pool in ("event loops", "workers")),
            ("[Elastic pools](#elastic-pools): thread-seconds, divided by those of fixed pools", "at most 0.8",
             "steps", "thread-seconds of both pools", "", "ratio"),
            *((f"[Metrics](#overhead-of-metrics), {case}: % of the processor time", "under 1",
               "metrics", case, "Kiwi", "% of the processor time")
              for case in (f"{command}, pipeline {depth}" for command in ("GET", "SET") for depth in (1, 16))),
            ("Metrics: time added to an operation, ms", "under 1"),
            ("Wait at each stage beside a flood of lower priority, ms", "about 0.5"),
            *((f"[Storage interface](#overhead-of-the-storage-interface), {case}: % over RocksDB itself", "under 5",
               "storage", case, "", "overhead, %") for case in ("without a sync", "with a sync")),
            ("Availability in a long run with faults, %", "at least 99.9")]

        def line(label, target, *key):
            value = self.value(*key)
            relation, _, limit = target.rpartition(" ")
            met = value == MISSING or RELATIONS[relation](float(value), float(limit))
            return label, target, value if met else f"**{value}**"
        return [table(["figure", "target", "measured"], itertools.starmap(line, lines))]

    def losses(self):
        rows = [row for section in (PEERS, FULL_CACHE) for row in self.data.get(section, ())]
        shown = {row.case for row in rows if row.figure == "workload" and row.value.startswith("three-")}
        lost = sorted((row.value, row.case, row.side) for row in rows
                      if row.figure == RATIO and row.value and float(row.value) < 1 and row.case not in shown)
        results = [row.result for section in SECTIONS for row in self.data.get(section, ()) if row.result]
        return [table(["workload", RATIO], [(f"{case} ({side})", value) for value, case, side in lost]),
                paragraph(f"`make bench` also sets {len(results)} targets of its own, most of them relative to a peer.",
                          f"Kiwi misses {results.count('missed')} of them, which the data file marks.")]

    def peers(self):
        rows, scale = self.data.get("peers", ()), self.condition("peers", "scale of durations")
        names = {row.case: row.value for row in rows if row.figure == "workload"}
        not_run = dict.fromkeys(f"`{names[row.case]}`" for row in rows if row[2:4] == ("state", "not run"))
        return [self.source("peers", "make bench"), *filter(None, [paragraph(
            scale != "1" and f"**Durations were multiplied by {scale}** (`--scale`), but the rounds of the plots and "
            f"of the ratios of three nodes kept at least {SHOWN_SECONDS} s. The data file has each duration.",
            *(row.value for row in rows if row.figure == "warning"),
            not_run and f"These workloads were not run: {', '.join(not_run)}.")])]

    def three_nodes(self):
        columns = [(mode, connections) for mode in ("Durable", "Cache") for connections in (3, 48)]
        lines = {"nine GETs to one SET": (MIXED, "no WAIT"), "SET": ("SET", "no WAIT"),
                 f"SET, if {self.peer} waits for a replica": ("SET", "WAIT 1")}
        busy = three("Durable", MIXED, 48)
        return [table([RATIO, *(f"{mode.lower()}, {count} connections" for mode, count in columns)], [
                    [label, *(self.value("peers", three(mode, commands, count, waits), self.peer, RATIO)
                              for mode, count in columns)] for label, (commands, waits) in lines.items()]),
                self.beside_peer("durable, nine GETs to one SET, 48 connections", {
                    "processor time of all nodes for a request, µs": (busy, "processor, µs"),
                    "p99 at full load, ms": (busy, "p99, ms")})]

    def other_workloads(self):
        def line(case):
            peer = next((row for row in self.data.get("peers", ())
                         if (row.case, row.figure) == (case, RATE) and row.side != "Kiwi"), Row("", "none", ""))
            return f"{case} ({peer.side})", self.value("peers", case, "Kiwi", RATE), peer.value or MISSING
        return [table([RATE, "Kiwi", "the peer in parentheses"], map(line, (
            "SET 64 B over TLS", "BullMQ jobs of 1 KB", "Leaderboard of 500,000 players",
            *(f"JSON.{command} a document, {size}" for size in ("100 B", "30 KB") for command in ("SET", "GET")),
            "JSON.SET a member, 30 KB", "Search: index a million hashes by two tags and a number", "Search: a tag",
            "Search: a range", "Search: index 100,000 vectors of 768 dimensions",
            "Search: the 10 nearest vectors, at a recall of 0.95")))]

    def section(self, name, corner, columns):
        """Returns the source and the table of a section of `make bench`, with the warnings of its run."""
        warnings = [row.value for row in self.data.get(name, ()) if row.figure == "warning"]
        if (scale := self.condition(name, "scale of durations")) not in ("", "1"):
            warnings.append(f"**Durations were multiplied by {scale}** (`--scale`).")
        return [self.source(name, f'make bench ARGS="--section {name}"'), *filter(None, [paragraph(*warnings)]),
                self.grid(name, corner, columns, marks_misses=True)]

    def full_cache(self):
        peer = self.condition(FULL_CACHE, "first peer")
        rates = {RATE: ("Kiwi", RATE), "rate, to the peer's": (peer, RATIO),
                 "p99, to the peer's": ("Kiwi", "p99, to the peer's")}
        own_code = {"to the peer's": ("Kiwi", "outside the kernel, to the peer's")}
        return [*self.section(FULL_CACHE, "SET", rates),
                self.grid(FULL_CACHE, "processor time outside the kernel", own_code, marks_misses=True)]

    def cluster(self):
        return [self.source("cluster", "make bench-cluster"), table(
            ["SET on three nodes", RATE, "p99, ms", RATIO, "target"],
            [(f"{row.side}, {row.case}", row.value, self.value("cluster", row.case, row.side, "p99, ms"),
              *(("", "") if row.side == "Kiwi" else self.with_target("", "cluster", row.case, row.side, RATIO)[1:]))
             for row in self.data.get("cluster", ()) if row.figure == RATE])]

    def failover(self):
        return [table(["time without service", "ms", "target"], [
            self.with_target(f"{case}, {kind} of {self.value('cluster', case, '', 'times')}",
                             "cluster", case, "Kiwi", f"{kind}, ms")
            for case, kind in ((KILL, "median"), (TRANSFER, "median"), (TRANSFER, "worst"))])]

    def shards(self):
        return [self.source("shards", "make bench-shards"), table(["figure", "measured", "target"], [
            (", ".join(filter(None, row[:3])), row.value, row.target)
            for row in self.data.get("shards", ()) if row.case])]

    def all(self):
        cache_zone = "Cache: clients use their zone's node"
        both = ("with priorities", "without priorities")
        return {
            "targets": self.targets(),
            "machine": [paragraph(f"Machine: {self.condition('peers', 'machine')}.")],
            "losses": self.losses(),
            "peers": self.peers(),
            "zones": [self.beside_peer("Kiwi's clients use their zone's node", {
                "durable nodes: p99 of GET, ms": (OWN_ZONE, "GET's p99, ms"),
                "durable nodes: p99 of SET, ms": (OWN_ZONE, "SET's p99, ms"),
                "cache nodes: mean of GET, ms": (cache_zone, "GET's mean, ms"),
                "cache nodes: mean of SET, ms": (cache_zone, "SET's mean, ms")})],
            "three nodes": self.three_nodes(),
            "stalls": [self.beside_peer("all rounds", {"longest wait, ms": (HOT_KEYS, "longest wait, ms")})],
            "cache": [self.beside_peer("pipelined SETs evict from a full cache of 1 GB", {
                figure: ("Cache: SET 1 KB into a full 1 GB, pipeline 16", figure)
                for figure in (RATE, "p99, ms", "private memory, MiB")})],
            FULL_CACHE: self.full_cache(),
            BACKENDS: self.section(BACKENDS, RATE, {"segments": ("Kiwi", RATE), "RocksDB": ("RocksDB", RATE),
                                                    "LevelDB": ("LevelDB", RATE)}),
            FIXED_POOLS: self.section(FIXED_POOLS, "load", {
                RATE: ("Kiwi", RATE), "to one loop and one worker": ("smallest", RATIO),
                "to a loop and a worker for each core": ("one a core", RATIO)}),
            "other workloads": self.other_workloads(),
            "cluster": self.cluster(),
            "failover": self.failover(),
            "shards": self.shards(),
            "priority": [self.source("priority"),
                         self.grid("priority", "p99, ms", {side: (side, "p99, ms") for side in ("alone", *both)}),
                         self.grid("priority", "the flood, commands a second",
                                   {side: (side, "commands a second") for side in both})],
            "weighted": [self.source("weighted"), self.grid("weighted", "share of the replies", {
                level: (level, "share") for level in ("High", "Normal", "Low")})],
            "channel": [self.source("channel"),
                        self.grid("channel", RATE, {side: (side, RATE) for side in (
                            "three priorities", "one priority", "one priority, 16 connections")}),
                        self.grid("channel", "queue", {"a push and a pop, ns": ("", "push and pop, ns")})],
            "metrics": [self.source("metrics")],
            "storage": [self.source("storage"), self.grid("storage", "a write, µs", {
                side: (side, "µs") for side in ("RocksDB itself", "through the interface")})],
            "steps": [self.source("steps"), self.grid("steps", "over the whole run", {
                "elastic": ("elastic", "median"), "fixed at the maximum": ("fixed", "median")})],
            "reaction": [self.source("reaction"), self.grid("reaction", "pool", {
                figure: ("Kiwi", figure) for figure in ("steps", "median, ms")})],
            "crowd": [self.source("crowd"), self.grid("crowd", "figure", {"measured": ("Kiwi", "total")})],
            "overload": [self.source("overload"), self.grid("overload", "requests", {
                figure: ("Kiwi", figure) for figure in ("capacity a second", "timely replies, to the capacity")})]}
