"""Turns the figures of runtime.py into lines, tables of docs/performance-details.md, and the plot."""
import math
import statistics
import subprocess

from report import cell, median, verdict

PARTS = ("priority", "weighted", "channel", "metrics", "steps", "crowd", "overload")
STEPS = (0.1, 0.4, 1.0, 0.6, 0.1, 0.1)  # Fractions of the full load.
SERIES_MS = 100
WANTED_RATIO, REQUIRED_RATIO = 0.1, 0.5
WANTED_REACTION_MS = 100
WANTED_THREAD_SECONDS = 0.8  # The largest allowed ratio to the fixed pools.
WANTED_TIMELY = 0.7  # Of the capacity.
KIND_NAMES = {"all": "all together", "get": "GET", "set": "SET", "hget": "HGETALL of 10 fields"}
# Two-sided 95 % points of Student's t, by degrees of freedom.
STUDENT = {1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 6: 2.45, 7: 2.36, 8: 2.31, 9: 2.26, 10: 2.23,
           11: 2.20, 12: 2.18, 13: 2.16, 14: 2.14, 19: 2.09, 29: 2.05}


def write(path, part, text):
    """Replaces the text between the two markers of a part."""
    begin, end = f"<!-- runtime {part} begin -->", f"<!-- runtime {part} end -->"
    head, rest = path.read_text().split(begin)
    path.write_text(f"{head}{begin}\n{text}\n{end}{rest.split(end)[1]}")


# ---- priority, weighted

def mixed_line(mode, got):
    high = "  ".join(f"{kind} p50 {got[kind]['p50_ms']:.2f} p99 {got[kind]['p99_ms']:.2f} ms" for kind in KIND_NAMES)
    return (f"{mode:8} {high}  | flood: {got['scans']['rate']:.0f} O(N)/s, {got['sets']['rate'] / 1e3:.0f} k SET/s, "
            f"errors {sum(got[k]['errors'] for k in got if k != 'all')}")


def priority(alone, figures, rounds, seconds):
    out = [f"{rounds} rounds of {seconds:g} s each, by turns; ms, "
           "median of the rounds with the least and the greatest.", "",
           "| High, beside the flood | alone, p99 | p50 with priorities | without | p99 with priorities | without | "
           "p99, ratio by rounds | wanted | reached |",
           "|---|---:|---:|---:|---:|---:|---:|---|---|"]

    def column(mode, kind, key):
        return cell([got[kind][key] for got in figures[mode]], 1, 2)
    for kind, name in KIND_NAMES.items():
        ratios = [w[kind]["p99_ms"] / wo[kind]["p99_ms"] for w, wo in zip(figures["with"], figures["without"])]
        out.append(f"| {name} | {alone[kind]['p99_ms']:.2f} | {column('with', kind, 'p50_ms')} | "
                   f"{column('without', kind, 'p50_ms')} | "
                   f"{column('with', kind, 'p99_ms')} | {column('without', kind, 'p99_ms')} | {cell(ratios, 1, 3)} | "
                   f"{WANTED_RATIO} (at most {REQUIRED_RATIO}) | {reached(median(ratios))} |")
    out += ["", "| the flood meanwhile, commands a second | with priorities | without |", "|---|---:|---:|"]
    for name, text in (("scans", "KEYS, HGETALL of 1000 fields, SCAN (1 : 4 : 4)"), ("sets", "SET, pipelines of 50")):
        out.append(f"| {text} | " +
                   " | ".join(cell([g[name]["rate"] for g in figures[m]], 1, 0) for m in ("with", "without")) + " |")
    return out


def reached(ratio):
    if ratio <= WANTED_RATIO:
        return "yes"
    return f"the aim **no**, half as long {'yes' if ratio <= REQUIRED_RATIO else '**no**'}"


def weighted(figures, rounds, seconds):
    out = ["HGETALL of 10 000 fields from 16 connections of each level, as fast as they are answered; "
           f"{rounds} rounds of {seconds:g} s.", "",
           "| scheduling | High, a second | Normal | Low | shares | wanted | reached |",
           "|---|---:|---:|---:|---|---|---|"]
    for scheduling, parts in figures.items():
        rates = {level: [p[level]["rate"] for p in parts] for level in ("high", "normal", "low")}
        total = sum(median(r) for r in rates.values())
        shares = [median(r) / total for r in rates.values()]
        text = " : ".join(f"{s:.2f}" for s in shares)
        # Within a tenth of 3 : 2 : 1.
        wanted = "0.50 : 0.33 : 0.17" if scheduling == "weighted" else ""
        fair = all(abs(s - w) <= 0.05 for s, w in zip(shares, (3 / 6, 2 / 6, 1 / 6)))
        out.append(f"| {scheduling} | " + " | ".join(cell(r, 1, 0) for r in rates.values()) +
                   f" | {text} | {wanted} | {verdict(fair) if wanted else ''} |")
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


def cost(sides, figures, limit, more):
    rounds = len(next(iter(figures.values()))[sides[0]])
    out = [f"{rounds} rounds, by turns; 48 connections, 64-byte values, `raft.fsync no`.", "",
           "| thousand operations a second | three priorities | one priority | ratio, 95 % interval | "
           "server's CPU a command, ratio | wanted | reached |",
           "|---|---:|---:|---:|---:|---|---|"]
    for name, by_side in figures.items():
        mean, low, high = confidence(ratios_of(sides, by_side, "rate"))
        cpu = confidence(ratios_of(sides, by_side, "cpu_us"))
        rates = [cell([f["rate"] for f in by_side[side]], 1e3) for side in sides]
        known = ("yes" if low >= 1 - limit else "**no**" if high < 1 - limit else
                 f"{verdict(mean >= 1 - limit)}, within the spread")
        out.append(f"| {name} | {rates[0]} | {rates[1]} | {mean:.4f} ({low:.4f}-{high:.4f}) | "
                   f"{cpu[0]:.4f} ({cpu[1]:.4f}-{cpu[2]:.4f}) | at least {1 - limit:g} | {known} |")
    return out + more


def channel_alone(benchmarks):
    """Returns the median nanoseconds for a push and a pop."""
    times = {name.split("/")[0]: 1e9 / b["items_per_second"]
             for name, b in benchmarks.items() if "items_per_second" in b}
    plain, levels = times["BM_PlainQueue"], times["BM_ChannelThreeLevels"]
    more = levels - plain
    # The channel carries batches, not commands. This is one core's rate of batches at pipeline depth 1.
    batches = 100_000
    return ["", "Alone (tests/bench/priority_channel_bench.cc), "
            f"a push and a pop of one task: plain queue {plain:.0f} ns, "
            f"priority channel {times['BM_ChannelOneLevel']:.0f} ns with one level in use, {levels:.0f} ns with three, "
            f"{times['BM_ChannelWeighted']:.0f} ns weighted. {more:.0f} ns more × {batches:,} batches a second "
            f"(pipeline 1, one core) is {more * batches / 1e7:.2f} % of a core (wanted: under 5; "
            f"{verdict(more * batches / 1e7 < 5)})."]


def metrics(shares):
    """`shares` maps each load to its percentage of the server's CPU time in each round."""
    out = ["redis-benchmark, 50 connections, 64-byte values, sampled by perf.", "",
           "| percent of the server's processor time | figures and log lines | wanted | reached |",
           "|---|---:|---:|---|"]
    for load, percents in shares.items():
        out.append(f"| {load} | {cell(percents, 1, 2)} | under 1 | {verdict(median(percents) < 1)} |")
    return out


# ---- steps

def reactions(run):
    return [int(r["reaction_ms"]) for r in run["resizes"] if r["cause"] == "high-pressure"]


def done(run):
    return run["load"]["all"]["rate"]


def steps_line(mode, run):
    return (f"{mode:8} {done(run) / 1e3:.1f} k/s  thread-seconds {sum(run['thread_seconds'].values()):.0f}  "
            f"cpu {run['cpu']:.1f} s  p99 {run['load']['gets']['p99_ms']:.1f}, "
            f"{run['load']['scans']['p99_ms']:.1f} ms  "
            f"resizes {len(run['resizes'])}  reactions {reactions(run)} ms")


def steps(figures, step_seconds):
    seconds = step_seconds * len(STEPS)
    rows = (("commands a second", lambda r: done(r), 0),
            ("thread-seconds of both pools", lambda r: sum(r["thread_seconds"].values()), 0),
            ("CPU µs a command", lambda r: r["cpu"] / (done(r) * seconds) * 1e6, 2),
            ("p99 of GET pipelines, ms", lambda r: r["load"]["gets"]["p99_ms"], 1),
            ("p99 of HGETALL, ms", lambda r: r["load"]["scans"]["p99_ms"], 1),
            ("resizes", lambda r: len(r["resizes"]), 0))
    out = ["![offered load, queue, threads and p99 over time](runtime_steps.png)", "",
           f"Load of {', '.join(f'{s * 100:.0f} %' for s in STEPS)}, {step_seconds:g} s each; "
           f"{len(figures['elastic'])} rounds, by turns.", "",
           "| over the whole climb | elastic | fixed at the maximum | ratio | wanted | reached |",
           "|---|---:|---:|---:|---|---|"]
    for name, value, digits in rows:
        values = {mode: [value(run) for run in runs] for mode, runs in figures.items()}
        fixed = median(values["fixed"])
        ratio = median(values["elastic"]) / fixed if fixed else None
        wanted, ok = "", ""
        if name.startswith("thread"):
            wanted, ok = f"at most {WANTED_THREAD_SECONDS}", verdict(ratio <= WANTED_THREAD_SECONDS)
        if name.startswith("commands"):
            wanted, ok = "the same", verdict(ratio >= 0.98)
        out.append(f"| {name} | {cell(values['elastic'], 1, digits)} | {cell(values['fixed'], 1, digits)} | "
                   f"{'' if ratio is None else f'{ratio:.2f}'} | {wanted} | {ok} |")
    times = sorted(t for run in figures["elastic"] for t in reactions(run))
    if times:
        out += ["", "From the last look at which a pool was not under pressure (or might not grow) until it "
                "was resized: "
                f"{median(times):.0f} ms (median of {len(times)} growths, {times[0]} to {times[-1]}); wanted: at most "
                f"{WANTED_REACTION_MS}; reached: {verdict(times[-1] <= WANTED_REACTION_MS)}."]
    out += ["", "Resizes of the first elastic round: " + "; ".join(
        f"{r['s']:.1f} s {r['pool']} {r['from']} to {r['to']} ({r['cause']})"
        for r in figures["elastic"][0]["resizes"]) + "."]
    return out


def plot_steps(run, folder):
    """Writes docs/runtime_steps.png and the data that it shows."""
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

def crowd(clients, processes, seconds, swings, results, figures):
    replies = sum(r["rate"] for r in results) * seconds
    return [f"{clients:,} connections from {processes} processes, each with pipelines of 24 commands (SET, GET, "
            "INCR of its own keys); "
            f"the loops set to 4, 1, 3, 2 in turn, {swings} times in {seconds:g} s.", "",
            "| connections | commands a second | replies compared | wrong, missing or out of order | "
            "connections dropped | moves between loops | p99 of a pipeline, ms |",
            "|---:|---:|---:|---:|---:|---:|---:|",
            f"| {clients:,} | {sum(r['rate'] for r in results):,.0f} | {replies:,.0f} | 0 | 0 | "
            f"{int(figures['network_moves']):,} | "
            f"{max(r['p99_ms'] for r in results):.0f} |", "",
            "(A client ends the run with an error at the first byte that is not the one it expects, "
            "and at a broken connection.)"]


def overload(rows, seconds):
    return [f"Callers offer twice the capacity for {seconds:g} s, and reconnect after a timeout. "
            "The figures include the time until the circuit opens.", "",
            "| requests | timeout, s | capacity a second | timely replies, to the capacity | wanted | reached |",
            "|---|---:|---:|---:|---|---|",
            *(f"| {kind} | {timeout:g} | {capacity:,.0f} | {share:.2f} | at least {WANTED_TIMELY} | "
              f"{verdict(share >= WANTED_TIMELY)} |" for kind, timeout, capacity, share in rows)]
