"""Draws the plots of docs/performance.md from a complete run of run.py.

They may use only the workloads that workloads.SHOWN names, because only their rounds are long enough in a shortened
run.
"""
import plot
import report
from page import HOT_KEYS, MIXED, OWN_ZONE, three
from report import summary
from workloads import SHOWN

ANY_ZONE = "Durable: clients use any node"
RATE = "Thousand requests a second; more is better"


def shown_titles():
    return [phase.title for workload, phase in report.titled_phases() if workload.name in SHOWN]


def write(folder, run):
    """Replaces the plots in performance/ under `folder`. `run` must have all shown_titles()."""
    rows, (kiwi, peer, *_) = run["rows"], run["sides"]
    names = kiwi["name"], peer["name"]

    def both(title, key):
        return [summary(rows[title][name], key) for name in names]

    def rates(titles):
        return plot.bars(RATE, names, {label: [rate / 1000 for rate in both(title, "rate")]
                                       for label, title in titles.items()})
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
                        for count in (3, 48)})}
    (folder / "performance").mkdir(parents=True, exist_ok=True)
    for name, picture in plots.items():
        (folder / "performance" / f"{name}.svg").write_text(picture)
