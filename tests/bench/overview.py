"""Turns a complete run of run.py into docs/performance.md, for a reader who must decide whether Kiwi is fast enough.

The list of losses is written by hand, so read the page after each run. It may use only the workloads that
workloads.SHOWN names, because only their rounds are long enough in a shortened run.
"""
import plot
import report
from report import ratio, summary
from workloads import CONNECTIONS, SHOWN

OWN_ZONE, ANY_ZONE = "Durable: clients use their zone's node", "Durable: clients use any node"
MIXED = "9 GETs to 1 SET"
HOT_KEYS = "SET 1,000 hot keys of that 1 GB, pipeline 16"
FULL_CACHE = "Cache: SET 1 KB into a full 1 GB, pipeline 16"
RATE = "Thousand requests a second; more is better"
LOSSES = 6

TEXT = """\
# Performance

This page compares Kiwi {version} with {peer} {peer_version}. Unless a question says otherwise, both sync each write to
disk before they reply, and values are 64 random bytes. The figures are from [one run](performance-results.md) of `make
bench`, on {date}.

**The servers and the client shared one machine with {cores}.** Three nodes thus compete for processors, and no request
crosses a real network. Trust the ratios more than the rates, and measure your own workload before you commit to Kiwi.
{noise}
## How long does a request take in three zones?

![The mean latency of GET and SET in three zones](performance/zones.svg)

Each zone has a node and clients, which together send 3,000 requests a second, nine GETs to one SET. A round trip
between zones takes 1 ms, and a sync 1 to 2 ms; both are simulated. {peer}'s clients use its primary, since a replica
may give stale data.

**Route clients to the node of their own zone.** It holds a [read lease](guides/capacity.md#read-leases), so it answers
most reads by itself, and they are still linearizable.
The p99 of a GET is then {get_p99[0]:.2f} ms, against {get_p99[1]:.2f}
ms for {peer}. A SET waits until a quorum has synced it and every lease holder has it, whereas {peer} waits only for its
own disk. A holder that fails pauses writes for up to 160 ms.

## How many requests do three nodes serve?

![The throughput of three durable nodes](performance/three-nodes.svg)

Each connection sends one request at a time. Kiwi's connections are spread over all nodes, as behind one address, and
{peer}'s go to a primary with two replicas. Without `WAIT 1`, {peer} replies before a replica has the write, and can
lose it at a failover. Kiwi always waits for a quorum.

## How fast is one durable node?

![The throughput of one durable node](performance/one-node.svg)

These runs use {connections} connections. Kiwi commits concurrent writes with one sync, so pipelines
raise its throughput. The results also cover [TLS, BullMQ, JSON and
search](performance-results.md#other-workloads).

## Do clients stall under heavy writes?

![The longest wait in each second](performance/stalls.svg)

One node holds 1 GB and overwrites 1 KB values as fast as it can, so its log keeps growing. To shorten the log, Kiwi
writes checkpoints in the background, and {peer} forks and rewrites its AOF. Each line is one round. The longest wait
was {longest[0]:,.0f} ms with Kiwi, and {longest[1]:,.0f} ms with {peer}.

## How fast is Kiwi as a cache?

![The throughput without persistence](performance/cache.svg)

Here neither server writes to disk. Kiwi's three [cache nodes](guides/cache.md) still commit each write to a quorum, and
{peer}'s primary waits for no replica. The memory for each key is [about the
same](performance-details.md#memory-per-key).

## Where does Kiwi lose?

![Kiwi's lowest throughput, relative to that of {peer}](performance/losses.svg)

These are the lowest ratios among the workloads of this page. The [results](performance-results.md) mark every loss and
every missed target.

- **Three nodes without pipelining.** Each write waits for a round trip to a quorum. The loss is greatest in a cache,
  where no sync hides that trip, and with few connections, which leave nothing to batch. Use more connections, or
  pipelines.
- **Writes across zones.** A SET takes {set_mean[0]:.1f} ms, against {set_mean[1]:.1f} ms. Between cache nodes, it takes
  {cache_set_mean[0]:.1f} ms, against {cache_set_mean[1]:.1f} ms.
- **Processor time, and the tail when it runs out.** With 48 connections and nine GETs to one SET, three durable nodes
  together spend {processor[0]:.0f} µs on a request, against {processor[1]:.0f} µs. At full load, their p99 is
  {busy_p99[0]:.1f} ms, against {busy_p99[1]:.1f} ms.
- **The tail of a full cache.** While pipelined SETs evict from a cache of 1 GB, the p99 is {full_p99[0]:.1f} ms,
  against {full_p99[1]:.1f} ms.
- **Starts and space with tiering.** In [a separate benchmark](performance-details.md#tiering), Kvrocks starts at once,
  and needs less memory and disk.

[More measurements](performance-details.md) cover failover times, etcd, shards, hit rates and priorities.
"""


def three(mode, commands, connections, waits="no WAIT"):
    return f"{mode}: {commands}, {connections} connections, against {waits}"


def shown_titles():
    return [phase.title for workload, phase in report.titled_phases() if workload.name in SHOWN]


def write(folder, run):
    """Replaces performance.md and the plots in performance/ under `folder`. `run` must have all shown_titles()."""
    rows, (kiwi, peer, *_) = run["rows"], run["sides"]
    names = kiwi["name"], peer["name"]
    busy = three("Durable", MIXED, 48)

    def both(title, key):
        return [summary(rows[title][name], key) for name in names]

    def rates(titles):
        return plot.bars(RATE, names, {label: [rate / 1000 for rate in both(title, "rate")]
                                       for label, title in titles.items()})
    lowest = sorted((ratio(*(rows[phase.title][name] for name in names)),
                     ("Three nodes. " if phase.spread else "") + phase.title)
                    for workload, phase in report.titled_phases() if workload.name in SHOWN and not phase.rate)[:LOSSES]
    plots = {
        "zones": plot.bars("Mean latency, ms; less is better", names, {
            f"{command}, Kiwi's clients use {route}": both(title, key)
            for command, key in (("GET", "get_mean_ms"), ("SET", "other_mean_ms"))
            for route, title in (("their zone's node", OWN_ZONE), ("any node", ANY_ZONE))}, digits=2),
        "three-nodes": rates({
            f"{commands}, {connections} connections{note}": three("Durable", commands, connections, waits)
            for commands, waits, note in ((MIXED, "no WAIT", ""), ("SET", "no WAIT", ""),
                                          ("SET", "WAIT 1", f", {peer['name']} with WAIT 1"))
            for connections in (3, 48)}),
        "one-node": rates({title: title for title in ("SET 64 B", "SET 64 B, pipeline 16", "SET 4 KB", "GET 1 KB",
                                                      "GET 1 KB, pipeline 16")}),
        "stalls": plot.over_time("The longest wait in each second, ms; less is better", {
            name: [[second["max_ms"] for second in turn["series"]] for turn in rows[HOT_KEYS][name]]
            for name in names}),
        "cache": rates({f"One node, {command}{pipeline}": f"Cache: {command} 64 B{pipeline}"
                        for pipeline in ("", ", pipeline 16") for command in ("GET", "SET")} |
                       {f"Three nodes, {MIXED}, {count} connections": three("Cache", MIXED, count)
                        for count in (3, 48)}),
        "losses": plot.bars(f"Kiwi's throughput, where {peer['name']} has 1", names[:1],
                            {title: [value] for value, title in lowest if value < 1}, digits=2, full=1)}
    (folder / "performance").mkdir(parents=True, exist_ok=True)
    for name, picture in plots.items():
        (folder / "performance" / f"{name}.svg").write_text(picture)
    noise = report.noise_warning({name: share for name, share in run["stolen"].items() if name in SHOWN})
    (folder / "performance.md").write_text(TEXT.format(
        version=kiwi["version"], peer=peer["name"], peer_version=peer["version"], date=run["date"],
        cores=run["machine"].partition(" (")[0], connections=CONNECTIONS,
        noise=noise and noise + "\n",
        get_p99=both(OWN_ZONE, "get_p99_ms"), set_mean=both(OWN_ZONE, "other_mean_ms"),
        cache_set_mean=both("Cache: clients use their zone's node", "other_mean_ms"), longest=both(HOT_KEYS, "max_ms"),
        processor=both(busy, "processor_us"), busy_p99=both(busy, "p99_ms"), full_p99=both(FULL_CACHE, "p99_ms")))
