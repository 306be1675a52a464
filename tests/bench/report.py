"""Turns the figures of one run of run.py into rows for page.py, and has what all benchmarks need for their output."""
import os
import pathlib
import platform
import re
import subprocess
import time
from statistics import median

from page import RATE, RATIO, Row, judged, measured
from workloads import LONGEST_WAIT_MS, PEAK_MEMORY_RATIO, PEERS, SHARE_OF_STRINGS, UNCOVERED_COST, WORKLOADS

# The name, the scale and the digits of each figure in the data file.
FIGURES = {"get_mean_ms": ("GET's mean, ms", 1, 2), "get_p99_ms": ("GET's p99, ms", 1, 2),
           "other_mean_ms": ("SET's mean, ms", 1, 2), "other_p99_ms": ("SET's p99, ms", 1, 2),
           "hit_percent": ("hit rate, %", 1, 1), "private_bytes": ("private memory, MiB", 2**20, 0),
           "peak_bytes": ("resident memory, MiB", 2**20, 0), "processor_us": ("processor, µs", 1, 1),
           "user_us": ("outside the kernel, µs", 1, 2),
           "p99_ms": ("p99, ms", 1, 1), "p999_ms": ("p99.9, ms", 1, 1), "max_ms": ("longest wait, ms", 1, 0)}
STOLEN_MAX = 0.05  # Above this share of stolen processor time, the machine was not quiet.
RATIO_MAX = 100  # A greater ratio only shows that the peer works in another way, so it is not published.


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


def version(binary):
    output = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"\d+\.\d+\.\d+", output)
    return found[0] if found else ""


def conditions(binary, load, rounds, peers=""):
    """Returns the rows that describe a run which has just ended. `load` is the load average before it."""
    values = {"version": version(binary), "date": time.strftime("%Y-%m-%d"), "machine": machine(),
              "load average": f"{load:.1f}", "rounds": rounds, "peers": peers}
    return [Row("", "", name, value) for name, value in values.items() if value]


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


def side_rows(workload, phase, side, rounds, peer):
    """Returns the figures of one server. `peer` has the rounds that it must match, if any."""
    keys = [*(("get_mean_ms", "get_p99_ms", "other_mean_ms", "other_p99_ms") if phase.route else ()),
            *(("hit_percent",) if "hit_percent" in phase.no_worse else ()),
            *(("private_bytes", "peak_bytes") if workload.persistence == "cache" and not phase.route else ()),
            *(("user_us",) if phase.user_ratio else ()), "processor_us", "p99_ms", "p999_ms", "max_ms"]
    rates = [each["rate"] for each in rounds]
    out = [] if phase.route else [measured(phase.title, side, RATE, rates, 1e3, 1 if median(rates) >= 1e3 else 3)]
    for key in (key for key in keys if key in rounds[0]):
        name, scale, digits = FIGURES[key]
        row = measured(phase.title, side, name, [ours := summary(rounds, key)], scale, digits)
        if peer and key in phase.no_worse:
            theirs = summary(peer, key)
            row = judged(row, "no worse than the peer", ours >= theirs if key == "hit_percent" else ours <= theirs)
        if workload.kind == "replacement" and key == "max_ms":
            row = judged(row, f"at most {LONGEST_WAIT_MS}", ours <= LONGEST_WAIT_MS)
        out.append(row)
    return out + ([Row(phase.title, side, "note", rounds[-1]["note"])] if "note" in rounds[-1] else [])


def comparisons(workload, phase, kiwi, peers):
    """Returns Kiwi's figures relative to those of the peers. Targets refer to the first peer, or to every variant."""
    out = []
    for i, (name, peer) in enumerate(peers.items()):
        if not (phase.load or phase.rate):
            values = ratios(kiwi, peer)
            least = phase.ratio if i == 0 or name in workload.variants else None
            row = measured(phase.title, name, RATIO, values, 1, 2, at_least=least)
            out.append(row if median(values) < RATIO_MAX else row._replace(value="", least="", greatest=""))
        for key, limit in (("p99_ms", phase.p99_ratio), ("max_ms", phase.wait_ratio), ("user_us", phase.user_ratio),
                           ("private_bytes", phase.memory_ratio), ("get_mean_ms", phase.get_ratio),
                           ("get_p99_ms", phase.get_ratio)):
            if limit and not i:
                out.append(measured(phase.title, "Kiwi", f"{FIGURES[key][0].partition(',')[0]}, to the peer's",
                                    [summary(kiwi, key) / summary(peer, key)], 1, 2, at_most=limit))
    return [row for row in out if row.value or row.target]


def replacement_rows(title, rounds):
    elections = sum(each["elections"] for each in rounds)
    worst = max(rounds, key=lambda each: each["peak_bytes"] / each["usual_bytes"])
    peak, usual = worst["peak_bytes"], worst["usual_bytes"]
    times = [each["replaced_seconds"] for each in rounds]
    replaced = None not in times
    return [judged(Row(title, "Kiwi", "new member votes after, s", f"{max(times):.0f}" if replaced else "never"),
                   "it votes", replaced),
            judged(Row(title, "Kiwi", "elections", str(elections)), "none", elections == 0),
            measured(title, "Kiwi", "peak memory, MiB", [peak], 2**20, 0),
            measured(title, "Kiwi", "usual memory, MiB", [usual], 2**20, 0),
            measured(title, "Kiwi", "peak memory, to the usual", [peak / usual], 1, 2, at_most=PEAK_MEMORY_RATIO)]


def phase_rows(run, workload, phase):
    title = phase.title
    out = [Row(title, "", "workload", workload.name)]
    if title not in run["rows"]:
        return [*out, Row(title, "", "state", "failed" if workload.name in run["failures"] else "not run")]
    peers = dict(run["rows"][title])
    kiwi = peers.pop("Kiwi")
    out += [Row(title, "", "rounds", str(len(kiwi))), Row(title, "", "seconds", f"{summary(kiwi, 'seconds'):.0f}")]
    if workload.name in run["disk_ms"]:
        out.append(Row(title, "", "longest wait of the disk, ms", f"{run['disk_ms'][workload.name]:.0f}"))
    out += side_rows(workload, phase, "Kiwi", kiwi, next(iter(peers.values()), None))
    for name, rounds in peers.items():
        out += side_rows(workload, phase, name, rounds, None)
    out += comparisons(workload, phase, kiwi, peers)
    if workload.kind == "replacement":
        out += replacement_rows(title, kiwi)
    if phase.share_of:
        share = median(ratios(kiwi, run["rows"][phase.share_of]["Kiwi"]))
        out.append(measured(title, "Kiwi", "rate, to that of strings", [share], 1, 2, at_least=SHARE_OF_STRINGS))
    if phase.cost_of:
        cost = median(after["processor_us"] / before["processor_us"]
                      for after, before in zip(kiwi, run["rows"][phase.cost_of]["Kiwi"]))
        out.append(measured(title, "Kiwi", "processor, to that without an index", [cost], 1, 3, at_most=UNCOVERED_COST))
    return out


def titled_phases(section=PEERS):
    return [(workload, phase) for workload in WORKLOADS if workload.section == section
            for phase in workload.phases if phase.title]


def warnings(run, workloads):
    """Returns the warnings that concern the workloads with these names."""
    stolen = {name: share for name, share in run["stolen"].items() if name in workloads}
    out = [f"{name.capitalize()} was not available." for name in run["absent"]]
    if busy := ", ".join(f"`{name}` ({share:.0%})" for name, share in stolen.items() if share > STOLEN_MAX):
        out.append(f"**The hypervisor took more than {STOLEN_MAX:.0%} of the processor time** in {busy}.")
    if run["data_scale"] != 1:
        out.append(f"**Data sizes were {run['data_scale']:g} times those that this page names** (`--data-scale`).")
    out += [f"Kiwi ran with `{key} {value}`." for key, value in run["kiwi_options"].items()]
    return out + [f"**`{name}` failed:** {error}" for name, error in run["failures"].items() if name in workloads]


def rows(run, section=PEERS):
    kiwi, *peers = run["sides"]
    phases = titled_phases(section)
    values = {"version": kiwi["version"], "build": run["build"], "date": run["date"], "machine": run["machine"],
              "load average": f"{run['load']:.1f}", "scale of durations": f"{run['scale']:g}"}
    if not all(workload.alone for workload, _ in phases):
        values |= {"first peer": peers[0]["name"],
                   "peers": ", ".join(f"{side['name']} {side['version']} ({side['origin']})" for side in peers)}
    return [*(Row("", "", name, value) for name, value in values.items()),
            *(Row("", "", "warning", text) for text in warnings(run, {workload.name for workload, _ in phases})),
            *(row for workload, phase in phases for row in phase_rows(run, workload, phase))]
