"""Turns the figures of one run of run.py into the tables of docs/performance-results.md."""
import os
import pathlib
import platform
import re
from statistics import median

from workloads import (CONNECTIONS, FIXED_RATE_CONNECTIONS, LONGEST_WAIT_MS, MATCHES, PAGE, PEAK_MEMORY_RATIO,
                       SHARE_OF_STRINGS, SHOWN_SECONDS, UNCOVERED_COST, WORKLOADS)

FIGURE_NAMES = {"p99_ms": "p99", "p999_ms": "p99.9", "max_ms": "longest wait", "hit_percent": "hit rate",
                "private_bytes": "private memory", "get_mean_ms": "GET's mean", "get_p99_ms": "GET's p99"}
STOLEN_MAX = 0.05  # Above this share of stolen processor time, the machine was not quiet.
ORDINARY = """\
Each connection sends one request at a time, with values of 64 bytes. Kiwi's connections are spread evenly over its
three nodes, as behind one address, so two thirds use a follower. The peer's all go to a primary with two replicas.
Kiwi always waits for a quorum. Without `WAIT 1`, the peer waits for no replica, and can lose writes at a failover.
"""
ZONES = """\
Each zone has a node and clients, and a round trip between zones takes 1 ms. Durable syncs take 1 to 2 ms. The clients
send 3,000 requests a second at random times, nine GETs to one SET. The peer's clients use its primary, without `WAIT`.
**Route clients to the node of their own zone:** it answers most reads by itself, and they are still linearizable.
"""
METHOD = f"""\
- [workloads.py](../tests/bench/workloads.py) fixes the workloads, the numbers of rounds and the targets in advance.
  The servers take turns, in an order that changes. Each turn starts a new server with an empty data directory.
- Writes are synced before the reply: Kiwi has `raft.fsync always`, and the peers have `appendonly yes` and
  `appendfsync always`. Only the rows of the cache and of search differ. RDB snapshots are off. Other options
  keep their defaults, so Kiwi writes checkpoints, and the peers rewrite their AOF and use no I/O threads.
- The [client](../tests/bench/workload_load.cc) has one thread and {CONNECTIONS} connections, and shares the cores with
  the server. Every value consists of new random bytes. An error reply fails the workload.
- Each connection sends one request, or one pipeline, and waits for all replies. That time is the wait. A stalled server
  gets no new requests, so a stall shows in the longest wait and hardly in the 99th percentile (p99).
- At half load, the client sends at a fixed rate instead: half of what the first peer reached just before. It has
  {FIXED_RATE_CONNECTIONS} connections, and a wait begins when the request was due. Each node writes one checkpoint, or
  rewrites its AOF once. Three nodes of a peer are a primary and two replicas, and `WAIT 1` follows each SET.
  With syncs and links of 1 ms, in each direction, the rate stays the same.
- Slow disks and links are simulated alike for all servers. The data is in `/dev/shm`, a
  [preloaded library](../tests/testing/slow_sync.cc) delays each sync, and a [relay](../tests/bench/delay_relay.cc)
  delays the traffic. In three zones, the relay and the polling client have one core, and the servers share the others.
- "Disk" is the longest wait of a bare loop of synced 4 KB writes, which runs for a few seconds after the workload.
- Processor time is the user and system time of all nodes together, divided by the requests. It includes busy polling.
- The rows of the cache compare `storage.backend memory` with no persistence. They show the peak of private memory,
  which leaves out the pages of the program's code, and the peak resident size in parentheses. With several nodes, the
  peak is that of any node, without a child that a peer forks. The full caches get SETs of random keys, four times as
  many as fit. Kiwi's three nodes always wait for a majority; a peer's client sends `WAIT 1` only if the row says so.
- The Zipf cache gets nine GETs for each SET, and a SET stores a key that a GET missed, if there is one.
  TTLs are 1 to 60 s, the Zipf exponent is 1, and `allkeys-lru` keeps 128 MB of 500 MB.
  Fewer keys expire between two reads on a faster server, so throughput affects the hit rate.
- The queue uses the BullMQ library, with {CONNECTIONS} jobs in flight. Its figures count whole jobs.
  One Node.js process adds and runs them, and may be the limit.
- The leaderboard gets ZINCRBY, ZREVRANK and top-ten queries in the ratio 5 : 4 : 1.
- The peer for JSON is Kvrocks with `rocksdb.write_options.sync yes`, because the packages of the other peers lack JSON.
  A document consists of small objects, and each phase sends 64 different ones. JSON.GET reads the last member.
- The [rows of search](../tests/bench/search.py) sync once a second, and Kvrocks not at all. Kiwi's indexing time lasts
  until its merges and graphs are done. A tag or a range matches {MATCHES:,} hashes, of which {PAGE} are returned. Kiwi
  also counts all matches, which Kvrocks does not. The vectors are synthetic, in 100 overlapping clusters. Their peer
  is a vector set of Redis with its defaults, which quantize to 8 bits; both graphs have M 16 and are built with EF 200.
  Each server searches with the least EF that reaches the recall. Notes are those of the last round.
- The three nodes hold 500 MB and share the cores and the disk. After a third of the time, a follower is killed and
  removed, and an empty node joins. Usual memory is the median resident size before that. The peak is that of any node.
"""


def cell(values, scale=1.0, digits=1):
    """Returns the median, followed by the least and the greatest value."""
    def show(v):
        return f"{v / scale:.{digits}f}"
    if len(values) == 1:
        return show(values[0])
    return f"{show(median(values))} ({show(min(values))}-{show(max(values))})"


def verdict(reached):
    return "yes" if reached else "**no**"


def machine():
    memory = re.search(r"MemTotal:\s+(\d+)", pathlib.Path("/proc/meminfo").read_text())
    return (f"{os.cpu_count()} cores ({platform.machine()}), {int(memory[1]) / 2**20:.0f} GiB of memory, "
            f"Linux {platform.release().split('-')[0]}; client and servers on the same machine")


def line(title, side, figures):
    """Returns one turn's figures for the terminal."""
    peak = f"  peak {figures['peak_bytes'] / 2**20:5.0f} MiB" if "peak_bytes" in figures else ""
    if "processor_us" in figures:
        peak += f"  private {figures['private_bytes'] / 2**20:5.0f} MiB  processor {figures['processor_us']:6.2f} µs"
    if "note" in figures:
        peak += f"  {figures['note']}"
    return (f"{title:64} {side:7}{figures['rate']:10,.0f}/s  p50 {figures['p50_ms']:6.2f}  "
            f"p99 {figures['p99_ms']:6.1f}  p99.9 {figures['p999_ms']:6.1f}  longest {figures['max_ms']:5.0f} ms{peak}")


def summary(rounds, key):
    """Returns the longest wait or the highest peak of all rounds, or the median of any other figure."""
    return (max if key in ("max_ms", "peak_bytes", "private_bytes") else median)(each[key] for each in rounds)


def ratios(kiwi, peer):
    return [ours["rate"] / theirs["rate"] for ours, theirs in zip(kiwi, peer)]


def ratio(kiwi, peer):
    return median(ratios(kiwi, peer))


def peer_targets(phase, kiwi, peer):
    """Returns (text, reached) for each target of a phase."""
    targets = [(f"{phase.ratio} ×", ratio(kiwi, peer) >= phase.ratio)] if phase.ratio else []
    for key in phase.no_worse:
        ours, theirs = summary(kiwi, key), summary(peer, key)
        targets.append((f"{FIGURE_NAMES[key]} no worse", ours >= theirs if key == "hit_percent" else ours <= theirs))
    for key, limit in (("p99_ms", phase.wait_ratio), ("max_ms", phase.wait_ratio),
                       ("private_bytes", phase.memory_ratio), ("get_mean_ms", phase.get_ratio),
                       ("get_p99_ms", phase.get_ratio)):
        if limit:
            factor = summary(kiwi, key) / summary(peer, key)
            targets.append((f"{FIGURE_NAMES[key]} at most {limit} × ({factor:.2f})", factor <= limit))
    return targets


def replacement_targets(rounds):
    elections = sum(each["elections"] for each in rounds)
    worst = max(rounds, key=lambda each: each["peak_bytes"] / each["usual_bytes"])
    peak, usual = worst["peak_bytes"] / 2**20, worst["usual_bytes"] / 2**20
    times = [each["replaced_seconds"] for each in rounds]
    replaced = None not in times
    return [("new member votes" + (f" (after {max(times):.0f} s)" if replaced else ""), replaced),
            (f"no election (counted {elections})", elections == 0),
            (f"no wait above {LONGEST_WAIT_MS} ms", summary(rounds, "max_ms") <= LONGEST_WAIT_MS),
            (f"memory under {PEAK_MEMORY_RATIO} × usual ({peak:.0f} : {usual:.0f} MiB = {peak / usual:.2f})",
             peak < PEAK_MEMORY_RATIO * usual)]


def row_cells(run, workload, phase):
    """Returns the cells of one row. A cell has one line for each server."""
    row = run["rows"][phase.title]
    kiwi, *peers = sides = list(row.values())
    targets = peer_targets(phase, kiwi, peers[0]) if peers else []
    if workload.kind == "replacement":
        targets = replacement_targets(kiwi)
    if phase.share_of:
        share = ratio(kiwi, run["rows"][phase.share_of]["Kiwi"])
        targets.append((f"{SHARE_OF_STRINGS} × strings ({share:.2f})", share >= SHARE_OF_STRINGS))
    if phase.cost_of:
        cost = median(after["processor_us"] / before["processor_us"]
                      for after, before in zip(kiwi, run["rows"][phase.cost_of]["Kiwi"]))
        targets.append((f"processor at most {UNCOVERED_COST} × ({cost:.3f})", cost <= UNCOVERED_COST))

    def other_figures(rounds):
        if "note" in rounds[-1]:
            return f", {rounds[-1]['note']}"
        hits = f", {summary(rounds, 'hit_percent'):.1f} % hits" if "hit_percent" in phase.no_worse else ""
        if workload.persistence != "cache":
            return hits
        private, resident = (summary(rounds, key) / 2**20 for key in ("private_bytes", "peak_bytes"))
        return f"{hits}, {private:,.0f} ({resident:,.0f}) MiB"

    def ratio_cell(peer):
        values = ratios(kiwi, peer)
        return f"**{cell(values, 1, 2)}**" if median(values) < 1 else cell(values, 1, 2)
    if phase.route:
        speed = [[f"{summary(rounds, f'{kind}_mean_ms'):.2f} ({summary(rounds, f'{kind}_p99_ms'):.2f})"
                  for rounds in sides] for kind in ("get", "other")]
    else:
        speed = [[cell([each["rate"] for each in rounds], 1e3) + other_figures(rounds) for rounds in sides],
                 [] if phase.load or phase.rate else ["", *map(ratio_cell, peers)]]
    disk = [f"disk: {run['disk_ms'][workload.name]:,.0f}"] if workload.name in run["disk_ms"] else []
    columns = ([phase.title, f"`{workload.name}`, {len(kiwi)} × {summary(kiwi, 'seconds'):.0f} s"], row, *speed,
               [f"{summary(rounds, 'processor_us'):.1f}" for rounds in sides if "processor_us" in rounds[0]],
               [f"{summary(rounds, 'p99_ms'):.1f}" for rounds in sides],
               [f"{summary(rounds, 'p999_ms'):.1f}" for rounds in sides],
               [f"{summary(rounds, 'max_ms'):,.0f}" for rounds in sides] + disk,
               [f"{text}: {verdict(reached)}" for text, reached in targets])
    return ["<br>".join(column) for column in columns]


def titled_phases():
    return [(workload, phase) for workload in WORKLOADS for phase in workload.phases if phase.title]


def table(run, phases, speed="thousand a second | Kiwi's ratio"):
    out = [f"| workload, rounds | server | {speed} | processor, µs | p99, ms | p99.9, ms "
           "| longest wait, ms | targets |", "|---|---|---:|---:|---:|---:|---:|---:|---|"]
    for workload, phase in phases:
        if phase.title in run["rows"]:
            cells = row_cells(run, workload, phase)
        else:
            state = "**failed**" if workload.name in run["failures"] else "**not run**"
            cells = [f"{phase.title}<br>`{workload.name}`", *[""] * 7, state]
        out.append(f"| {' | '.join(cells)} |")
    return out


def tables(run):
    spread = [row for row in titled_phases() if row[1].spread]
    zoned = [row for row in titled_phases() if row[1].route]
    return ["## Three nodes under ordinary load", "", ORDINARY, *table(run, spread), "",
            "## Three zones", "", ZONES, *table(run, zoned, "GET, mean (p99), ms | SET, mean (p99), ms"), "",
            "## Other workloads", "", *table(run, [row for row in titled_phases() if row not in spread + zoned]), ""]


def noise_warning(stolen):
    """Returns a sentence that names the workloads which did not have a quiet machine, or "" if all did."""
    busy = ", ".join(f"`{name}` ({share:.0%})" for name, share in stolen.items() if share > STOLEN_MAX)
    return busy and f"**The hypervisor took more than {STOLEN_MAX:.0%} of the processor time** in {busy}."


def conditions(run):
    peers = "; ".join(f"{side['name']} {side['version']}, {side['origin']}" for side in run["sides"][1:])
    out = [f"- Machine: {run['machine']}. Nothing was measured on more cores than these.",
           f"- Date: {run['date']}. The load average before the run was {run['load']:.1f}.",
           f"- Kiwi: version {run['sides'][0]['version']}, from `{run['build']}`.",
           f"- Peers: {peers}. Targets refer to {run['sides'][1]['name']}."]
    out += [f"- {name.capitalize()} was not available." for name in run["absent"]]
    if noise := noise_warning(run["stolen"]):
        out.append(f"- {noise}")
    if run["scale"] != 1:
        out.append(f"- **Durations were multiplied by {run['scale']:g}** (`--scale`), but a published run keeps "
                   f"{SHOWN_SECONDS} s for the rounds that Performance shows. The tables have the real ones.")
    if run["data_scale"] != 1:
        out.append(f"- **Data sizes were {run['data_scale']:g} times those that this page names** (`--data-scale`).")
    out += [f"- Kiwi ran with `{key} {value}`." for key, value in run["kiwi_options"].items()]
    out += [f"- **`{name}` failed:** {error}" for name, error in run["failures"].items()]
    return out


def write(folder, run):
    """Replaces performance-results.md in `folder`."""
    page = ["# Benchmark results", "",
            "`make bench` generates these tables from one run. [Performance](performance.md) explains the main ones.",
            "", *conditions(run), "",
            "Figures are medians of the rounds, with their range in parentheses. The longest wait is the worst of all",
            "rounds. A ratio is Kiwi's throughput divided by the peer's. Losses and missed targets are bold.", "",
            *tables(run), "## Method", "", METHOD]
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "performance-results.md").write_text("\n".join(page))
