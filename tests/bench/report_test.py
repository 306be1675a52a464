"""Checks the pages that report.py and overview.py generate from known figures."""
import re
from xml.etree import ElementTree

import overview
import report
from testing import paths
from workloads import SHOWN, SHOWN_SECONDS, WORKLOADS

HOT = "SET 1,000 hot keys of that 1 GB, pipeline 16"
PEAKS = {"peak_bytes": 1 << 20, "private_bytes": 1 << 20}


def turn(rate, max_ms):
    second = {"seconds": 1, "rate": rate, "p99_ms": 2, "p999_ms": 3, "max_ms": max_ms}
    stalled = {"seconds": 1, "rate": 0, "p99_ms": 0, "max_ms": 0}
    return second | {"series": [second, stalled, second]}


def run_of(rows, **changes):
    sides = [{"name": name, "version": "9.1.0", "origin": "from conda-forge"} for name in ("Kiwi", "Valkey")]
    return {"date": "2026-01-01", "build": "", "machine": "", "load": 0, "sides": sides, "absent": [], "scale": 1,
            "data_scale": 1, "kiwi_options": {}, "rows": rows, "disk_ms": {}, "stolen": {}, "failures": {}} | changes


def generate(folder, rows, **changes):
    report.write(folder, run_of(rows, **changes))
    return (folder / "performance-results.md").read_text()


def test_one_stall_misses_the_target(tmp_path):
    page = generate(tmp_path, {HOT: {"Kiwi": [turn(150, 5), turn(150, 900), turn(150, 5)],
                                     "Valkey": [turn(100, 50)] * 3}}, disk_ms={"fill-1gb": 270})
    assert "| 900<br>50<br>disk: 270 |" in page
    assert "1.2 ×: yes<br>longest wait no worse: **no**" in page


def test_tails_and_peaks_have_their_targets(tmp_path):
    usual = turn(100, 5) | {"peak_bytes": 1010 << 20, "private_bytes": 1000 << 20, "processor_us": 4.2}
    worse = usual | {"p999_ms": 4, "max_ms": 10, "peak_bytes": 1230 << 20, "private_bytes": 1200 << 20}
    page = generate(tmp_path, {"SET 64 B at half load": {"Kiwi": [worse], "Valkey": [usual]},
                               "SET 64 B at half load, syncs of 1 ms": {"Kiwi": [usual]},
                               "Cache: SET 1 KB into a full 1 GB, pipeline 16": {"Kiwi": [worse], "Valkey": [usual]}})
    assert "p99 no worse: yes<br>p99.9 no worse: **no**" in page
    assert "p99 at most 1.5 × (1.00): yes<br>longest wait at most 1.5 × (2.00): **no**" in page
    assert "private memory at most 1.05 × (1.20): **no**" in page
    assert "1,200 (1,230) MiB" in page and "| 4.2<br>4.2 |" in page


def test_zones_show_reads_and_writes_apart(tmp_path):
    peer = turn(3000, 5) | {"get_mean_ms": 1, "get_p99_ms": 4, "other_mean_ms": 3, "other_p99_ms": 5}
    kiwi = peer | {"get_mean_ms": 0.1, "get_p99_ms": 1}
    page = generate(tmp_path, {"Durable: clients use their zone's node": {"Kiwi": [kiwi], "Valkey": [peer]}})
    assert "| 0.10 (1.00)<br>1.00 (4.00) | 3.00 (5.00)<br>3.00 (5.00) |" in page
    assert "GET's mean at most 0.2 × (0.10): yes<br>GET's p99 at most 0.2 × (0.25): **no**" in page


def test_small_documents_are_compared_with_strings(tmp_path):
    rates = {"SET JSON text": 100, "JSON.SET a document": 80, "GET JSON text": 200, "JSON.GET a document": 120}
    page = generate(tmp_path, {f"{title}, 100 B": {"Kiwi": [turn(rate, 5)]} for title, rate in rates.items()})
    assert "0.7 × strings (0.80): yes" in page and "0.7 × strings (0.60): **no**" in page


def test_an_index_may_cost_other_writes_two_percent(tmp_path):
    page = generate(tmp_path, {
        "Search: HSET without any index, pipeline 16": {"Kiwi": [turn(100, 5) | PEAKS | {"processor_us": 2.0}]},
        "Search: HSET outside an index, pipeline 16": {"Kiwi": [turn(100, 5) | PEAKS | {"processor_us": 2.1}]}})
    assert "processor at most 1.02 × (1.050): **no**" in page


def test_titles_are_unique():
    titles = [phase.title for _, phase in report.titled_phases()]
    assert len(set(titles)) == len(titles)


def test_a_partial_run_says_what_is_missing(tmp_path):
    page = generate(tmp_path, {}, scale=0.5, failures={"set-4kb": "the server replied -OOM"},
                    stolen={"get": 0.3, "tls": 0.01})
    assert "of the processor time** in `get` (30%).\n" in page
    assert page.count("**not run**") == len(report.titled_phases()) - 1
    assert "**`set-4kb` failed:** the server replied -OOM" in page
    assert "multiplied by 0.5" in page


def test_the_overview_leads_with_the_worst_loss(tmp_path):
    usual = turn(100, 5) | {"processor_us": 1, "get_mean_ms": 1, "get_p99_ms": 1, "other_mean_ms": 1}
    rows = {title: {"Kiwi": [usual], "Valkey": [usual]} for title in overview.shown_titles()}
    rows["SET 4 KB"]["Kiwi"] = [usual | {"rate": 25}]
    overview.write(tmp_path, run_of(rows))
    page = (tmp_path / "performance.md").read_text()
    labels = {name: [each.text for each in ElementTree.parse(tmp_path / name).iterfind("{*}text")]
              for name in re.findall(r"\?\n\n!\[.*\]\((.*)\)", page)}
    assert len(labels) == len(list(tmp_path.glob("performance/*"))) == 6
    assert labels["performance/losses.svg"] == ["SET 4 KB", "0.25 Kiwi"]


def test_a_published_run_keeps_the_rounds_of_the_overview_long():
    assert min(phase.seconds for workload in WORKLOADS if workload.name in SHOWN
               for phase in workload.scaled(0.01, 1, published=True).phases
               if phase.title and not phase.requests) == SHOWN_SECONDS


def test_the_readme_quotes_the_published_run():
    page = (paths.ROOT / "docs" / "performance-results.md").read_text()
    measured = re.findall(r"`three-.*?\|.*?\|.*?\| <br>\**(\d\.\d\d)", page)
    quoted = re.findall(r"\| ([\d.]+)" + r" \| ([\d.]+)" * 3, (paths.ROOT / "README.md").read_text())
    assert [ratio for column in (0, 2) for row in quoted for ratio in row[column:column + 2]] == measured != []


def test_the_readme_quotes_the_published_latencies():
    readme, results, details = ((paths.ROOT / name).read_text() for name in (
        "README.md", "docs/performance-results.md", "docs/performance-details.md"))
    cells = re.search(r"their zone's node<br>`zones-durable`.*?\|.*?\|(.*?)\|(.*?)\|", results).groups()
    for request, cell in zip(("GET", "SET"), cells):
        assert "| {} | {} ms | {} ms |".format(request, *re.findall(r"([\d.]+) \(", cell)) in readme
    assert "writes resume in " + re.search(r"kill -9 of the leader \| \d+ \| (\d+ ms)", details)[1] in readme
