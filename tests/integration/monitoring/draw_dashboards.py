#!/usr/bin/python3
"""`make docs-pictures`: draws docs/grafana/*.png from the dashboards' JSON and the answers of a real Prometheus.

The pictures come from matplotlib, not from Grafana. Three nodes run for some minutes under load. Meanwhile the leader
is killed, a disk is slow, a node is cut off and clients write too much, so that the panels have something to show.
"""
import argparse
import contextlib
import datetime
import json
import math
import re
import threading
import time

import matplotlib.dates
import matplotlib.pyplot as plt
from matplotlib.ticker import MultipleLocator

from testing import paths
from testing.cluster import Cluster
from testing.server import FAULTS
from watched_cluster import Load, Prometheus

FOLDER = paths.ROOT / "docs" / "grafana"
INCHES = (0.75, 0.38)  # The size of one cell of Grafana's grid.
COLOURS = {"green": "#73bf69", "red": "#f2495c", "yellow": "#fade2a", "blue": "#5794f2"}
STEP = 2
NOTICE = "Not drawn by Grafana: matplotlib drew this picture from the queries of {}.json and data of a real cluster."
NOTICE_CELLS = 2  # The notice takes this many rows of the grid.
OPTIONS = {**FAULTS, "runtime.breaker.min-failures": 8, "runtime.breaker.timeout-low-ms": 500,
           "raft.checkpoint-entries": 20000, "runtime.priority.queue-low": 16}


def flood(cluster, seconds, clients, pause=0.0):
    """Clients of low priority write and list keys."""
    end = time.monotonic() + seconds
    leader = cluster.leader()

    def write():
        with contextlib.suppress(OSError), leader.client(timeout=60) as client:
            client.command("CLIENT", "PRIORITY", "low")
            while time.monotonic() < end:
                client.pipeline([("SET", f"low:{i}", "x" * 500) for i in range(5)] + [("KEYS", "none*")])
                time.sleep(pause)
    threads = [threading.Thread(target=write, daemon=True) for _ in range(clients)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(seconds + 90)


def inject(server, seconds, *fault):
    with server.client(timeout=60) as client:
        client.command("FAULT.INJECT", *fault)
        time.sleep(seconds)
        client.command("FAULT.CLEAR")


def events(cluster):
    time.sleep(30)
    flood(cluster, 20, 40)
    time.sleep(20)
    leader = cluster.leader()
    leader.kill()
    time.sleep(15)
    leader.start()
    time.sleep(20)
    inject(cluster.followers()[0], 20, "partition")
    time.sleep(20)
    slow = threading.Thread(target=inject, args=(cluster.leader(), 20, "slow-disk", 700))
    slow.start()
    flood(cluster, 15, 12, pause=0.1)
    slow.join()
    time.sleep(30)


def shown(value, unit):
    """Formats a value as Grafana would."""
    if unit == "percentunit":
        return f"{value * 100:.3g}%"
    if unit == "s" and 0 < value < 1:
        return f"{value * 1000:.3g} ms" if value >= 1e-3 else f"{value * 1e6:.3g} µs"
    if unit in ("bytes", "Bps"):
        power = min(3, int(math.log(value, 1024))) if value >= 1 else 0
        return f"{value / 1024 ** power:.3g} {['B', 'KiB', 'MiB', 'GiB'][power]}{'/s' if unit == 'Bps' else ''}"
    text = f"{value / 1000:.3g}k" if value >= 10000 else f"{value:.4g}"
    return text + {"s": " s", "ops": "/s", "reqps": "/s"}.get(unit, "")


def series_of(prometheus, panel, begin, end):
    """Returns [(legend, times, values)]."""
    found = []
    for target in panel["targets"]:
        query = target["expr"]
        for name, value in {"$job": "kiwi", "$instance": ".*", "$__rate_interval": "10s",
                            "$__range": f"{int(end - begin)}s"}.items():
            query = query.replace(name, value)
        for series in prometheus.get("query_range", query=query, start=begin, end=end, step=STEP)["result"]:
            legend = re.sub(r"{{(\w+)}}", lambda m: series["metric"].get(m[1], ""), target["legendFormat"])
            times = [datetime.datetime.fromtimestamp(t) for t, _ in series["values"]]
            found.append((legend, times, [float(v) for _, v in series["values"]]))
    return sorted(found, key=lambda s: s[0])


def draw_states(axes, panel, series):
    names = {float(value): look for value, look in panel["fieldConfig"]["defaults"]["mappings"][0]["options"].items()}
    width = datetime.timedelta(seconds=STEP)
    for y, (_, times, values) in enumerate(series):
        for value, look in names.items():
            axes.broken_barh([(t, width) for t, v in zip(times, values) if v == value], (y - 0.4, 0.8),
                             color=COLOURS[look["color"]])
    axes.set_yticks([])
    for y, (legend, times, _) in enumerate(series):
        axes.text(times[0], y, f" {legend}", fontsize=6.5, va="center")
    marks = [plt.Rectangle((0, 0), 1, 1, color=COLOURS[look["color"]]) for look in names.values()]
    return marks, [look["text"] for look in names.values()]


def draw_graph(axes, panel, series):
    unit = panel["fieldConfig"]["defaults"]["unit"]
    for legend, times, values in series:
        axes.plot(times, values, label=legend, linewidth=1)
        axes.fill_between(times, values, alpha=0.07)
    axes.set_ylim(bottom=0)
    if axes.get_ylim()[1] < 1e-9 or all(v == 0 for _, _, values in series for v in values):
        axes.set_ylim(0, 1)
    if unit in ("bytes", "Bps"):  # ticks at round numbers of KiB or MiB
        axes.yaxis.set_major_locator(MultipleLocator(2 ** round(math.log2(axes.get_ylim()[1] / 5))))
    axes.yaxis.set_major_formatter(lambda value, _: shown(value, unit))
    return axes.get_legend_handles_labels()


def draw_panel(figure, place, panel, series):
    axes = figure.add_axes(place)
    axes.set_title(panel["title"], fontsize=9, fontweight="bold", loc="left")
    if panel["type"] == "stat":
        axes.axis("off")
        axes.text(0.5, 0.4, shown(series[0][2][-1], panel["fieldConfig"]["defaults"]["unit"]), fontsize=20, ha="center",
                  va="center")
        return
    draw = draw_states if panel["type"] == "state-timeline" else draw_graph
    marks, legends = draw(axes, panel, series)
    axes.tick_params(labelsize=6.5)
    axes.xaxis.set_major_formatter(matplotlib.dates.DateFormatter("%H:%M"))
    axes.xaxis.set_major_locator(matplotlib.dates.MinuteLocator())
    axes.grid(alpha=0.25)
    axes.spines[["top", "right"]].set_visible(False)
    if len(legends) <= 9:
        axes.legend(marks, legends, fontsize=6, ncols=3, loc="upper center", bbox_to_anchor=(0.5, -0.1), frameon=False)


def draw(prometheus, name, begin, end):
    dashboard = json.loads((FOLDER / f"{name}.json").read_text())
    height = NOTICE_CELLS + max(p["gridPos"]["y"] + p["gridPos"]["h"] for p in dashboard["panels"])
    figure = plt.figure(figsize=(24 * INCHES[0], height * INCHES[1]), facecolor="white")
    figure.text(0.5, 1 - NOTICE_CELLS / 2 / height, NOTICE.format(name), fontsize=16, ha="center", va="center",
                bbox={"boxstyle": "round,pad=0.5", "facecolor": "#fff3c4", "edgecolor": "#d9b200"})
    for panel in dashboard["panels"]:
        x, y, w, h = (panel["gridPos"][k] for k in "xywh")
        y += NOTICE_CELLS
        if panel["type"] == "row":
            figure.text(0.01, 1 - (y + 0.7) / height, panel["title"], fontsize=12, color="#555555")
            continue
        place = ((x + 1.1) / 24, 1 - (y + h - 1.9) / height, (w - 1.5) / 24, (h - 2.7) / height)
        draw_panel(figure, place, panel, series_of(prometheus, panel, begin, end))
    figure.savefig(FOLDER / f"{name}.png", dpi=72)
    print(f"docs/grafana/{name}.png")


def main():
    matplotlib.use("Agg")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", default=str(paths.kiwi_server()))
    args = parser.parse_args()
    with Cluster(OPTIONS, metrics=True, binary=args.server) as cluster, Load(cluster), \
            Prometheus(cluster) as prometheus:
        begin = time.time() + 5
        events(cluster)
        for name in ("runtime", "raft", "storage"):
            draw(prometheus, name, begin, time.time())


if __name__ == "__main__":
    main()
