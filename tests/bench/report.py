"""Turns the figures of run.py into lines and into the tables of docs/performance.md."""
import os
import pathlib
import platform
import re
import statistics

# What the project asks of each ratio (Kiwi : Redis); for memory and restart less is better.
TARGETS = {
    "get P=1": 1.0, "get P=16": 1.3,
    "set-always P=1": 1.2, "set-always P=16": 2.0,
    "set-everysec P=1": 0.9, "set-everysec P=16": 1.2,
    "set-no P=1": 1.0, "set-no P=16": 1.3,
    **{f"scripts {name} P={p}": wanted for name in ("EVALSHA limiter", "FCALL limiter", "EVALSHA token bucket")
       for p, wanted in ((1, 0.95), (16, 1.0))},
}
TYPE_TARGETS = {"P=1": 0.95, "P=16": 1.0}
BEGIN, END = "<!-- figures begin -->", "<!-- figures end -->"


def median(values):
    return statistics.median(values)


def cell(values, scale=1.0, digits=1):
    def show(v):
        return f"{v / scale:.{digits}f}"
    if len(values) == 1:
        return show(values[0])
    return f"{show(median(values))} ({show(min(values))}-{show(max(values))})"


def paired(figures):
    """The ratio round by round: what changed on the machine between rounds cancels out."""
    return [k / r for k, r in zip(figures["kiwi"], figures["redis"])]


def line(name, figures):
    """One line for the terminal."""
    if name.startswith("mixed"):
        ratio = median(figures["mixed"]) / median(figures["set"])
        return (f"{name:20} set {cell(figures['set'], 1e3)} k/s  mixed {cell(figures['mixed'], 1e3)} k/s  "
                f"ratio {ratio:.2f} (at least 0.5)")
    if name.startswith("eviction"):
        return (f"{name:20} redis {cell(figures['redis'])} %  kiwi {cell(figures['kiwi'])} %  "
                f"ratio {cell(paired(figures), 1, 2)}")
    if name.startswith("elements"):
        return (f"{name:26} redis {cell(figures['redis'])} B  kiwi {cell(figures['kiwi'])} B  "
                f"ratio {cell(paired(figures), 1, 2)}")
    if name == "restart":
        return "\n".join(f"restart  {what:26} {cell(values, 1, 2)} s" for what, values in figures.items())
    if name == "recovery":
        return "\n".join(f"recovery {what:26} {cell(values, 1, 2)} s" for what, values in figures.items())
    if name == "stalls":
        return f"stalls   redis {cell(figures['redis'])} ms  kiwi {cell(figures['kiwi'])} ms  (at most 50)"
    if name == "memory":
        return (f"{name:20} redis {cell(figures['redis'])} B/key  kiwi {cell(figures['kiwi'])} B/key  "
                f"ratio {median(figures['kiwi']) / median(figures['redis']):.2f} (at most 0.75)")
    return (f"{name:20} redis {cell(figures['redis'], 1e3)} k/s  kiwi {cell(figures['kiwi'], 1e3)} k/s  "
            f"ratio {cell(paired(figures), 1, 2)}" +
            (f"  (at least {TARGETS[name]})" if name in TARGETS else ""))


def verdict(reached):
    return "yes" if reached else "**no**"


def machine():
    model = re.search(r"MemTotal:\s+(\d+)", pathlib.Path("/proc/meminfo").read_text())
    return (f"{os.cpu_count()} cores ({platform.machine()}), {int(model[1]) / 2**20:.0f} GiB of memory, "
            f"Linux {platform.release().split('-')[0]}; client and both servers on the same machine")


def tables(results):
    # Bytes an element depend on none of these.
    runs = sorted({(r["rounds"], r["seconds"], r["load"])
                   for name, r in results.items() if not name.startswith("elements")})
    out = [f"Machine of the latest run: {machine()}.",
           "Latest run: " + "; ".join(f"{n} rounds of {s:g} s, load average before the run {l}" for n, s, l in runs) +
           " (a quiet machine has less than 0.5).", ""]
    rates = [n for n in TARGETS if n in results]
    if rates:
        out += ["| thousand operations a second | redis-server 7.0 | Kiwi | ratio, by rounds | wanted | "
                "reached | measured |",
                "|---|---:|---:|---:|---:|---|---|"]
        for name in rates:
            figures = results[name]["figures"]
            ratio = median(paired(figures))
            out.append(f"| {name} | {cell(figures['redis'], 1e3)} | {cell(figures['kiwi'], 1e3)} | "
                       f"{cell(paired(figures), 1, 2)} | {TARGETS[name]} | "
                       f"{verdict(ratio >= TARGETS[name])} | {results[name]['date']} |")
        out.append("")
    mixed = [n for n in results if n.startswith("mixed")]
    if mixed:
        out += ["| one connection, thousand commands a second | pure SET | SET and GET by turns | ratio | wanted | "
                "reached | measured |",
                "|---|---:|---:|---:|---:|---|---|"]
        for name in mixed:
            figures = results[name]["figures"]
            ratio = median(figures["mixed"]) / median(figures["set"])
            out.append(f"| {name.replace('mixed ', '')} | {cell(figures['set'], 1e3)} | "
                       f"{cell(figures['mixed'], 1e3)} | "
                       f"{ratio:.2f} | 0.5 | {verdict(ratio >= 0.5)} | {results[name]['date']} |")
        out.append("")
    out += types_table(results)
    out += plain_table(results, "ten-million", "with ten million keys, thousand operations a second")
    out += plain_table(results, "blocking", "thousand elements a second from a push to a client in BLPOP, one by one")
    out += plain_table(results, "eviction", "percent of reads that hit, Zipf, a fifth of the data fits", 1)
    out += plain_table(results, "pubsub", "thousand messages a second, until all subscribers have them")
    out += plain_table(results, "elements", "bytes an element", 1)
    if "memory" in results:
        figures = results["memory"]["figures"]
        ratio = median(figures["kiwi"]) / median(figures["redis"])
        out += ["| resident bytes a key (16 B key, 64 B value, a million, after a checkpoint) | redis-server 7.0 | "
                "Kiwi | ratio | wanted | reached | measured |",
                "|---|---:|---:|---:|---:|---|---|",
                f"| RSS less the empty server's | {cell(figures['redis'])} | {cell(figures['kiwi'])} | {ratio:.2f} | "
                f"at most 0.75 | {verdict(ratio <= 0.75)} | {results['memory']['date']} |", ""]
    if "recovery" in results:
        out += ["| kill -9 just before a checkpoint is due | seconds until the first GET | wanted | "
                "reached | measured |", "|---|---:|---:|---|---|"]
        for (what, values), limit in zip(results["recovery"]["figures"].items(), (1, 6)):
            out.append(f"| {what} | {cell(values, 1, 2)} | at most {limit} | {verdict(median(values) <= limit)} | "
                       f"{results['recovery']['date']} |")
        out.append("")
    if "stalls" in results:
        figures = results["stalls"]["figures"]
        out += ["| SETs for five minutes, ten million keys, everysec | redis-server 7.0 | Kiwi | wanted | "
                "reached | measured |",
                "|---|---:|---:|---:|---|---|",
                f"| the longest, in ms | {cell(figures['redis'])} | {cell(figures['kiwi'])} | at most 50 | "
                f"{verdict(max(figures['kiwi']) <= 50)} | {results['stalls']['date']} |", ""]
    if "restart" in results:
        figures = results["restart"]["figures"]
        base = median(figures["redis AOF"])
        out += ["| restart with a million keys | seconds until all is served | ratio to Redis with AOF | wanted | "
                "reached | measured |",
                "|---|---:|---:|---:|---|---|"]
        for what, values in figures.items():
            ratio = median(values) / base
            wanted = "at most 0.8" if what.startswith("kiwi") else ""
            out.append(f"| {what} | {cell(values, 1, 2)} | {ratio:.2f} | {wanted} | "
                       f"{verdict(ratio <= 0.8) if wanted else ''} | {results['restart']['date']} |")
        out.append("")
    return "\n".join(out)


def types_table(results):
    """A row for each command and size, a column for each fsync and pipeline."""
    rows = {}
    for name in (n for n in results if n.startswith("types ")):
        _, members, kind, pipeline, command = name.split(" ", 4)
        rows.setdefault((command, int(members)), {})[kind, pipeline] = results[name]
    columns = [(kind, pipeline) for kind in ("always", "no") for pipeline in ("P=1", "P=16")]
    out = ["| Kiwi's rate : Redis's, and Kiwi's in thousand a second | members | " +
           " | ".join(f"fsync {kind}, {pipeline}" for kind, pipeline in columns) + " | measured |",
           "|---|---:|" + "---:|" * len(columns) + "---|"]
    for (command, members), cells in sorted(rows.items()):
        shown = []
        for column in columns:
            if column not in cells:
                shown.append("")
                continue
            figures = cells[column]["figures"]
            ratio = median(paired(figures))
            wanted = TYPE_TARGETS[column[1]]
            ratio_text = f"{ratio:.2f}" if ratio >= wanted else f"**{ratio:.2f}**"
            shown.append(f"{ratio_text} ({median(figures['kiwi']) / 1e3:.0f})")
        out.append(f"| {command} | {members} | {' | '.join(shown)} | {next(iter(cells.values()))['date']} |")
    wanted = "Wanted: at least 0.95 at pipeline 1, 1.0 at pipeline 16; what falls short is bold."
    return [*out, "", wanted, ""] if rows else []


def plain_table(results, part, title, scale=1e3):
    rows = []
    for name in (n for n in results if n.startswith(part + " ")):
        figures = results[name]["figures"]
        rows.append(f"| {name.removeprefix(part + ' ')} | {cell(figures['redis'], scale)} | "
                    f"{cell(figures['kiwi'], scale)} | {cell(paired(figures), 1, 2)} | {results[name]['date']} |")
    return [f"| {title} | redis-server 7.0 | Kiwi | ratio, by rounds | measured |", "|---|---:|---:|---:|---|",
            *rows, ""] if rows else []


def merged(old, new):
    """The tables of the old text, with the rows that the new one has. So a part that is measured alone, on any machine,
    leaves the others as they are."""
    def blocks(text):  # by their first lines; those of the text at the top change
        found = (block.splitlines() for block in text.strip().split("\n\n") if block)
        return {"top" if lines[0].startswith("Machine") else lines[0]: lines for lines in found}

    def by_key(lines):
        cells = 2 if lines[0].split("|")[2].strip() == "members" else 1
        return {tuple(line.split("|")[1:cells + 1]): line for line in lines[2:]}

    before, now = blocks(old), blocks(new)
    result = dict(before)
    for title, lines in now.items():
        if title in before and title.startswith("|"):
            lines = [*lines[:2], *{**by_key(before[title]), **by_key(lines)}.values()]
        result[title] = lines
    return "\n\n".join("\n".join(lines) for lines in result.values()) + "\n"


def write(path, results):
    """Rewrites what stands between the two marks; the text around it is written by hand."""
    text = path.read_text()
    head, rest = text.split(BEGIN)
    old, tail = rest.split(END)
    path.write_text(f"{head}{BEGIN}\n{merged(old, tables(results))}{END}{tail}")
