"""Turns the figures of runtime.py into lines for the terminal, rows for page.py, and the plot."""
import math
import statistics
import subprocess

from page import RATE, Row, judged, measured
from report import cell, median

PARTS = ("priority", "weighted", "channel", "metrics", "storage", "steps", "reaction", "crowd", "overload")
STEPS = (0.1, 0.4, 1.0, 0.6, 0.1, 0.1)  # Fractions of the full load.
SERIES_MS = 100
WANTED_RATIO = 0.5  # Of the p99 without priorities.
WANTED_SHARES = {"high": 3 / 6, "normal": 2 / 6, "low": 1 / 6}
WANTED_RATE = 0.95  # With three priorities, of the rate with one.
COST_SIDES = ("three priorities", "one priority", "one priority, 16 connections")
WANTED_REACTION_MS = 100
REACTION_LIMIT_MS = 2000  # A pool that has not grown by then counts with this time.
WANTED_THREAD_SECONDS = 0.8  # The largest allowed ratio to the fixed pools.
WANTED_TIMELY = 0.7  # Of the capacity.
KIND_NAMES = {"all": "all together", "get": "GET", "set": "SET", "hget": "HGETALL of 10 fields"}
# Two-sided 95 % points of Student's t, by degrees of freedom.
STUDENT = {1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 6: 2.45, 7: 2.36, 8: 2.31, 9: 2.26, 10: 2.23,
           11: 2.20, 12: 2.18, 13: 2.16, 14: 2.14, 19: 2.09, 29: 2.05}


# ---- priority, weighted

def mixed_line(mode, got):
    high = "  ".join(f"{kind} p50 {got[kind]['p50_ms']:.2f} p99 {got[kind]['p99_ms']:.2f} ms" for kind in KIND_NAMES)
    return (f"{mode:8} {high}  | flood: {got['scans']['rate']:.0f} O(N)/s, {got['sets']['rate'] / 1e3:.0f} k SET/s, "
            f"errors {sum(got[k]['errors'] for k in got if k != 'all')}")


def priority(alone, figures):
    out, sides = [], {"with": "with priorities", "without": "without priorities"}
    for kind, name in KIND_NAMES.items():
        out.append(measured(name, "alone", "p99, ms", [alone[kind]["p99_ms"]], 1, 2))
        out += [measured(name, side, f"{p}, ms", [got[kind][f"{p}_ms"] for got in figures[mode]], 1, 2)
                for p in ("p50", "p99") for mode, side in sides.items()]
        ratios = [w[kind]["p99_ms"] / wo[kind]["p99_ms"] for w, wo in zip(figures["with"], figures["without"])]
        out.append(measured(name, "", "ratio of p99", ratios, 1, 3, at_most=WANTED_RATIO))
    return out + [measured(name, side, "commands a second", [got[kind]["rate"] for got in figures[mode]], 1, 0)
                  for kind, name in (("scans", "KEYS, HGETALL and SCAN"), ("sets", "pipelines of SET"))
                  for mode, side in sides.items()]


def weighted(figures):
    out = []
    for scheduling, parts in figures.items():
        rates = {level: [part[level]["rate"] for part in parts] for level in WANTED_SHARES}
        for level, wanted in WANTED_SHARES.items():
            share = median(rates[level]) / sum(map(median, rates.values()))
            row = measured(scheduling, level.capitalize(), "share", [share], 1, 2)
            if scheduling == "weighted":
                row = judged(row, f"within 0.05 of {wanted:.2f}", abs(share - wanted) <= 0.05)
            out += [measured(scheduling, level.capitalize(), "replies a second", rates[level], 1, 0), row]
    return out


# ---- what something costs

def confidence(ratios):
    """Returns the geometric mean of the ratios, and its 95 % interval."""
    logs = [math.log(r) for r in ratios]
    middle = statistics.mean(logs)
    if len(logs) < 2:
        return math.exp(middle), 0.0, math.inf
    degrees = max(d for d in STUDENT if d < len(logs))
    half = STUDENT[degrees] * statistics.stdev(logs) / math.sqrt(len(logs))
    return math.exp(middle), math.exp(middle - half), math.exp(middle + half)


def ratios_of(sides, figures, key):
    return [a[key] / b[key] for a, b in zip(figures[sides[0]], figures[sides[1]])]


def cost_line(name, sides, figures):
    mean, low, high = confidence(ratios_of(sides, figures, "rate"))
    return (f"{name:18} {sides[0]} {cell([f['rate'] for f in figures[sides[0]]], 1e3)} k/s  "
            f"{sides[1]} {cell([f['rate'] for f in figures[sides[1]]], 1e3)} k/s  "
            f"ratio {mean:.4f} ({low:.4f}-{high:.4f})")


def cost(figures):
    out = []
    for name, by_side in figures.items():
        rate, cpu = (confidence(ratios_of(COST_SIDES, by_side, key)) for key in ("rate", "cpu_us"))
        out += [*(measured(name, side, RATE, [f["rate"] for f in by_side[side]], 1e3) for side in COST_SIDES),
                judged(Row(name, "", "ratio of rates, with its 95 % interval", *(f"{v:.4f}" for v in rate)),
                       f"at least {WANTED_RATE}", rate[0] >= WANTED_RATE),
                Row(name, "", "ratio of processor times, with its 95 % interval", *(f"{v:.4f}" for v in cpu))]
    return out


def channel_alone(benchmarks):
    """Returns the median nanoseconds for a push and a pop."""
    times = {name.split("/")[0]: 1e9 / b["items_per_second"]
             for name, b in benchmarks.items() if "items_per_second" in b}
    names = {"BM_PlainQueue": "plain queue", "BM_ChannelOneLevel": "priority channel, one level in use",
             "BM_ChannelThreeLevels": "priority channel, three levels",
             "BM_ChannelWeighted": "priority channel, weighted"}
    # The channel carries batches, not commands. This is one core's rate of batches at pipeline depth 1.
    batches = 100_000
    percent = (times["BM_ChannelThreeLevels"] - times["BM_PlainQueue"]) * batches / 1e7
    return [*(measured(name, "", "push and pop, ns", [times[key]], 1, 0) for key, name in names.items()),
            measured("the channel alone", "", "cost, % of a core", [percent], 1, 2, at_most=5)]


def metrics(shares):
    """`shares` maps each load to its percentage of the server's CPU time in each round."""
    return [measured(load, "Kiwi", "% of the processor time", percents, 1, 2, at_most=1)
            for load, percents in shares.items()]


def storage(benchmarks):
    out = []
    for sync, case in enumerate(("without a sync", "with a sync")):
        direct, through = (benchmarks[f"{name}/sync:{sync}"]["real_time"]
                           for name in ("DirectRocksDb", "ThroughTheBackend/rocksdb"))
        out += [measured(case, "RocksDB itself", "µs", [direct], 1e3, 2),
                measured(case, "through the interface", "µs", [through], 1e3, 2),
                measured(case, "", "overhead, %", [100 * (through / direct - 1)], at_most=5)]
    return out


# ---- steps

def done(run):
    return run["load"]["all"]["rate"]


def steps_line(mode, run):
    return (f"{mode:8} {done(run) / 1e3:.1f} k/s  thread-seconds {sum(run['thread_seconds'].values()):.0f}  "
            f"cpu {run['cpu']:.1f} s  p99 {run['load']['gets']['p99_ms']:.1f}, "
            f"{run['load']['scans']['p99_ms']:.1f} ms  "
            f"resizes {len(run['resizes'])}")


def steps(figures, step_seconds):
    seconds = step_seconds * len(STEPS)
    lines = (("commands a second", done, 0, {"at_least": 0.98}),
             ("thread-seconds of both pools", lambda r: sum(r["thread_seconds"].values()), 0,
              {"at_most": WANTED_THREAD_SECONDS}),
             ("processor time of a command, µs", lambda r: r["cpu"] / (done(r) * seconds) * 1e6, 2, {}),
             ("p99 of GET pipelines, ms", lambda r: r["load"]["gets"]["p99_ms"], 1, {}),
             ("p99 of HGETALL, ms", lambda r: r["load"]["scans"]["p99_ms"], 1, {}),
             ("resizes", lambda r: len(r["resizes"]), 0, {}))
    out = []
    for name, value, digits, target in lines:
        values = {mode: [value(run) for run in runs] for mode, runs in figures.items()}
        out += [measured(name, mode, "median", each, 1, digits) for mode, each in values.items()]
        if fixed := median(values["fixed"]):
            out.append(measured(name, "", "ratio", [median(values["elastic"]) / fixed], 1, 2, **target))
    return out


def reaction(times):
    """`times` maps each pool to the milliseconds of its growths."""
    out = []
    for pool, each in times.items():
        out += [Row(pool, "Kiwi", "steps", str(len(each))), measured(pool, "Kiwi", "median, ms", each, 1, 0),
                measured(pool, "Kiwi", "longest, ms", [max(each)], 1, 0, at_most=WANTED_REACTION_MS)]
    return out


def plot_steps(run, folder):
    """Writes runtime_steps.png and the data that it shows."""
    data = folder / "runtime_steps.tsv"
    lines = ["second\toffered\tdone\tp99_get_ms\tp99_hgetall_ms\tqueued\tloops\tworkers"]
    gets, scans = run["load"]["gets"]["series"], run["load"]["scans"]["series"]
    for g, s in zip(gets, scans):
        at = min(run["seen"], key=lambda seen: abs(seen["s"] - g["s"] - SERIES_MS / 2000))
        lines.append("\t".join(str(v) for v in (
            g["s"], round(g["offered"] + s["offered"]), round(g["done"] + s["done"]), g["p99_ms"], s["p99_ms"],
            at["queued"], at["network"], at["storage"])))
    data.write_text("\n".join(lines) + "\n")
    script = f"""
set terminal pngcairo size 1000,1000 font 'sans,11'
set output '{folder / "runtime_steps.png"}'
set datafile separator '\\t'
set multiplot layout 4,1 margins 0.09,0.97,0.06,0.97 spacing 0.04
set grid; set key top right; set xrange [0:{gets[-1]['s']}]
f = '{data}'
set yrange [0:*]
set ylabel 'thousand commands/s'
plot f skip 1 using 1:($2/1000) with steps lw 2 title 'offered', '' skip 1 using 1:($3/1000) with lines title 'done'
set ylabel 'batches queued'
plot f skip 1 using 1:6 with lines lw 2 title 'queue'
set ylabel 'threads'; set yrange [0:10]
plot f skip 1 using 1:7 with steps lw 2 title 'loops', '' skip 1 using 1:8 with steps lw 2 title 'workers'
set ylabel 'p99, ms'; set yrange [0.01:*]; set logscale y; set xlabel 'seconds' offset 0,0.5
plot f skip 1 using 1:($4 > 0 ? $4 : 1/0) with lines title 'GET, pipeline 16', \
     '' skip 1 using 1:($5 > 0 ? $5 : 1/0) with lines title 'HGETALL'
"""
    subprocess.run(["gnuplot"], input=script, text=True, check=True, timeout=60)


# ---- crowd

def crowd(clients, seconds, swings, results, figures):
    rate = sum(r["rate"] for r in results)
    totals = {"connections": clients, "changes of the number of loops": swings,
              "moves between loops": int(figures["network_moves"]), "commands a second": rate,
              "replies compared": rate * seconds, "p99 of a pipeline, ms": max(r["p99_ms"] for r in results)}
    return [measured(name, "Kiwi", "total", [value], 1, 0) for name, value in totals.items()]


def overload(results):
    out = []
    for kind, timeout, capacity, share in results:
        where = f"{kind}, timeout of {timeout:g} s", "Kiwi"
        out += [measured(*where, "capacity a second", [capacity], 1, 0),
                measured(*where, "timely replies, to the capacity", [share], 1, 2, at_least=WANTED_TIMELY)]
    return out
