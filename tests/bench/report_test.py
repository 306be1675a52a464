"""Checks the data file, the page and the plots that the benchmarks make from known figures."""
import collections
import re
import shutil
from xml.etree import ElementTree

import cluster
import page
import pytest
import report
import run
import runtime_report
import shards
from page import RATIO, Row
from testing import paths
from workloads import BACKENDS, FIXED_POOLS, FULL_CACHE, PEERS, SECTIONS, SHOWN, SHOWN_SECONDS, WORKLOADS

HOT = "SET 1,000 hot keys of that 1 GB, pipeline 16"
PEAKS = {"peak_bytes": 1 << 20, "private_bytes": 1 << 20}


def turn(rate, max_ms):
    second = {"seconds": 1, "rate": rate, "p99_ms": 2, "p999_ms": 3, "max_ms": max_ms}
    stalled = {"seconds": 1, "rate": 0, "p99_ms": 0, "max_ms": 0}
    return second | {"series": [second, stalled, second]}


def run_of(rows, **changes):
    sides = [{"name": name, "version": "9.1.0", "origin": "from conda-forge"} for name in ("Kiwi", "Valkey")]
    return {"date": "2026-01-01", "build": "", "machine": "", "load": 0, "sides": sides, "absent": [], "scale": 1,
            "data_scale": 1, "kiwi_options": {}, "rows": rows, "disk_ms": {}, "stolen": {}, "failures": {},
            "sections": [PEERS]} | changes


def complete_run(section=PEERS):
    usual = turn(100, 5) | PEAKS | {
        "processor_us": 1, "get_mean_ms": 1, "get_p99_ms": 1, "other_mean_ms": 1, "other_p99_ms": 1, "hit_percent": 80,
        "elections": 0, "replaced_seconds": 8, "usual_bytes": 1 << 20, "user_us": 0.5}
    rows = {phase.title: dict.fromkeys(
        ["Kiwi", *(workload.variants if workload.alone else [workload.peer.title() or "Valkey"])], [usual])
        for workload, phase in report.titled_phases(section)}
    return run_of(rows, sections=[section])


@pytest.fixture
def docs(tmp_path):
    """A copy of the published page and its data file."""
    (tmp_path / page.DATA).parent.mkdir()
    for name in (page.PAGE, page.DATA):
        shutil.copy(page.DOCS / name, tmp_path / name)
    return tmp_path


def figures_of(folder):
    return {row[:3]: row for row in page.load(folder)["peers"]}


def generate(folder, rows, **changes):
    """Returns {(case, side, figure): (value, target, result)} as read back from the data file."""
    page.publish("peers", report.rows(run_of(rows, **changes)), folder)
    return {key: (row.value, row.target, row.result) for key, row in figures_of(folder).items()}


def sections(folder):
    return dict(re.findall(r"<!-- ([a-z -]+) begin -->(.*?)<!--", (folder / page.PAGE).read_text(), re.S))


def test_one_stall_misses_the_target(tmp_path):
    data = generate(tmp_path, {HOT: {"Kiwi": [turn(150, 5), turn(150, 900), turn(150, 5)],
                                     "Valkey": [turn(100, 50)] * 3}}, disk_ms={"fill-1gb": 270})
    assert data[HOT, "Kiwi", "longest wait, ms"] == ("900", "no worse than the peer", "missed")
    assert data[HOT, "Valkey", "longest wait, ms"][0] == "50"
    assert data[HOT, "", "longest wait of the disk, ms"][0] == "270"
    assert data[HOT, "Valkey", RATIO] == ("1.50", "at least 1.2", "met")


def test_tails_and_peaks_have_their_targets(tmp_path):
    usual = turn(100, 5) | {"peak_bytes": 1010 << 20, "private_bytes": 1000 << 20, "processor_us": 4.2}
    worse = usual | {"p999_ms": 4, "max_ms": 10, "peak_bytes": 1230 << 20, "private_bytes": 1200 << 20}
    tail, full = "SET 64 B at half load", "Cache: SET 1 KB into a full 1 GB, pipeline 16"
    data = generate(tmp_path, {tail: {"Kiwi": [worse], "Valkey": [usual]}, f"{tail}, syncs of 1 ms": {"Kiwi": [usual]},
                               full: {"Kiwi": [worse], "Valkey": [usual]}})
    assert [data[tail, "Kiwi", figure][2] for figure in ("p99, ms", "p99.9, ms")] == ["met", "missed"]
    assert data[full, "Kiwi", "p99, to the peer's"] == ("1.00", "at most 1.5", "met")
    assert data[full, "Kiwi", "longest wait, to the peer's"] == ("2.00", "at most 1.5", "missed")
    assert data[full, "Kiwi", "private memory, to the peer's"] == ("1.20", "at most 1.05", "missed")
    assert [data[full, "Kiwi", f"{kind} memory, MiB"][0] for kind in ("private", "resident")] == ["1200", "1230"]
    assert [data[full, side, "processor, µs"][0] for side in ("Kiwi", "Valkey")] == ["4.2", "4.2"]


def test_zones_show_reads_and_writes_apart(tmp_path):
    peer = turn(3000, 5) | {"get_mean_ms": 1, "get_p99_ms": 4, "other_mean_ms": 3, "other_p99_ms": 5}
    kiwi = peer | {"get_mean_ms": 0.1, "get_p99_ms": 1}
    data = generate(tmp_path, {page.OWN_ZONE: {"Kiwi": [kiwi], "Valkey": [peer]}})
    assert [data[page.OWN_ZONE, side, f"{command}'s {kind}, ms"][0] for command in ("GET", "SET")
            for side in ("Kiwi", "Valkey") for kind in ("mean", "p99")] == [
                "0.10", "1.00", "1.00", "4.00", "3.00", "5.00", "3.00", "5.00"]
    assert data[page.OWN_ZONE, "Kiwi", "GET's mean, to the peer's"] == ("0.10", "at most 0.2", "met")
    assert data[page.OWN_ZONE, "Kiwi", "GET's p99, to the peer's"] == ("0.25", "at most 0.2", "missed")


def test_small_documents_are_compared_with_strings(tmp_path):
    rates = {"SET JSON text": 100, "JSON.SET a document": 80, "GET JSON text": 200, "JSON.GET a document": 120}
    data = generate(tmp_path, {f"{title}, 100 B": {"Kiwi": [turn(rate, 5)]} for title, rate in rates.items()})
    assert data["JSON.SET a document, 100 B", "Kiwi", "rate, to that of strings"] == ("0.80", "at least 0.7", "met")
    assert data["JSON.GET a document, 100 B", "Kiwi", "rate, to that of strings"] == ("0.60", "at least 0.7", "missed")


def test_an_index_may_cost_other_writes_two_percent(tmp_path):
    outside = "Search: HSET outside an index, pipeline 16"
    data = generate(tmp_path, {
        "Search: HSET without any index, pipeline 16": {"Kiwi": [turn(100, 5) | PEAKS | {"processor_us": 2.0}]},
        outside: {"Kiwi": [turn(100, 5) | PEAKS | {"processor_us": 2.1}]}})
    assert data[outside, "Kiwi", "processor, to that without an index"] == ("1.050", "at most 1.02", "missed")


def test_ratios_in_the_hundreds_are_left_out(tmp_path):
    title = "JSON.SET a member, 500 KB"
    data = generate(tmp_path, {title: {"Kiwi": [turn(79_200, 5)], "Kvrocks": [turn(318, 5)]}})
    assert (title, "Kvrocks", RATIO) not in data
    assert [data[title, side, page.RATE][0] for side in ("Kiwi", "Kvrocks")] == ["79.2", "0.318"]


def test_titles_are_unique():
    titles = [phase.title for section in SECTIONS for _, phase in report.titled_phases(section)]
    assert len(set(titles)) == len(titles)


def test_a_partial_run_says_what_is_missing(docs):
    data = generate(docs, {}, scale=0.5, failures={"set-4kb": "the server replied -OOM"},
                    stolen={"get": 0.3, "tls": 0.01})
    assert collections.Counter(value for (*_, figure), (value, *_) in data.items() if figure == "state") == {
        "not run": len(report.titled_phases()) - 1, "failed": 1}
    text = " ".join(sections(docs)["peers"].split())
    assert "of the processor time** in `get` (30%). " in text
    assert "**`set-4kb` failed:** the server replied -OOM" in text
    assert "multiplied by 0.5" in text and "not run: `three-durable`, " in text
    assert "| p99 of those writes, ms | under 100 | not measured |" in sections(docs)["targets"]


def test_a_partial_run_leaves_the_published_page_alone(docs, monkeypatch):
    before = sections(docs), page.load(docs)
    monkeypatch.setattr(page, "DOCS", docs)
    monkeypatch.setattr(run, "BUILD", docs / "build")
    run.publish(docs, run_of({}))
    assert (sections(docs), page.load(docs)) == before
    assert list(page.load(docs / "build")) == ["peers"]


@pytest.mark.parametrize("section", [FULL_CACHE, BACKENDS, FIXED_POOLS])
def test_a_section_is_published_alone_but_only_whole(docs, monkeypatch, section):
    monkeypatch.setattr(page, "DOCS", docs)
    monkeypatch.setattr(run, "BUILD", docs / "build")
    before, whole = sections(docs), complete_run(section)
    run.publish(docs, whole | {"rows": dict(list(whole["rows"].items())[1:])})
    assert sections(docs) == before
    run.publish(docs, whole)
    assert {name for name, text in sections(docs).items() if text != before[name]} - {"losses"} == {section}
    assert page.MISSING not in sections(docs)[section]
    assert all(f"| {title} |" in sections(docs)[section] for title in whole["rows"])


def test_the_losses_include_the_full_cache_and_a_shortened_section_says_so(docs):
    results = complete_run(FULL_CACHE) | {"scale": 0.5}
    row = results["rows"]["Full cache, one node: 4 KB"]
    row["Kiwi"] = [row["Valkey"][0] | {"rate": 10}]
    run.publish(docs, results)
    assert "| Full cache, one node: 4 KB (Valkey) | 0.10 |" in sections(docs)["losses"]
    assert "multiplied by 0.5" in sections(docs)[FULL_CACHE]


def test_default_pools_must_keep_up_with_each_fixed_size(docs):
    results = complete_run(FIXED_POOLS)
    results["rows"]["Pools: GET"] = {"Kiwi": [turn(900, 5)], "smallest": [turn(600, 5)], "one a core": [turn(1000, 5)]}
    run.publish(docs, results)
    assert "| Pools: GET | 0.900 | 1.50 | **0.90** |" in sections(docs)[FIXED_POOLS]


def test_the_losses_lead_with_the_worst_and_the_page_shows_each_plot(docs):
    run.publish(docs, complete_run(FULL_CACHE))
    results = complete_run()
    for title, rate in (("SET 64 B", 50), ("SET 4 KB", 25)):
        results["rows"][title]["Kiwi"] = [turn(rate, 5)]
    run.publish(docs, results)
    assert re.findall(r"\| (.*) \| (\d.*) \|", sections(docs)["losses"]) == [
        ("SET 4 KB (Valkey)", "0.25"), ("SET 64 B (Valkey)", "0.50")]
    plots = list(docs.glob("performance/*.svg"))
    assert len(plots) == 5
    for plot in plots:
        assert f"](performance/{plot.name})" in (docs / page.PAGE).read_text()
        assert any("Kiwi" in each.text for each in ElementTree.parse(plot).iterfind("{*}text"))


def synthetic_rows(benchmark):
    """Returns the rows that a benchmark makes from invented results."""
    each = {"rate": 7000, "p50_ms": 1, "p99_ms": 2, "cpu_us": 3}
    mixed = dict.fromkeys([*runtime_report.KIND_NAMES, *runtime_report.WANTED_SHARES, "scans", "sets", "gets"], each)
    climb = {"load": mixed, "cpu": 1, "thread_seconds": {"storage": 9}, "resizes": [{}]}
    queues = ("PlainQueue", "ChannelOneLevel", "ChannelThreeLevels", "ChannelWeighted")
    loads = ("GET, pipeline 1", "GET, pipeline 16", "SET, pipeline 1", "SET, pipeline 16")
    return {
        "cluster": cluster.rate_rows(dict.fromkeys(cluster.SYSTEMS, dict.fromkeys(cluster.DEPTHS, [each] * 2))) +
        cluster.gap_rows({"kill": [0.5, 0.9], "transfer": [0.01, 0.02]}),
        "shards": shards.result_rows(1000, {"Kiwi": [(4, 0.01)], "Valkey": [(1, 0.5)]}, [1], [2], [2]),
        "priority": runtime_report.priority(mixed, {"with": [mixed], "without": [mixed]}),
        "weighted": runtime_report.weighted({"strict": [mixed], "weighted": [mixed]}),
        "channel": runtime_report.cost({load: dict.fromkeys(runtime_report.COST_SIDES, [each] * 2)
                                        for load in loads if load != "SET, pipeline 1"}) +
        runtime_report.channel_alone({f"BM_{name}/1": {"items_per_second": 1e7} for name in queues}),
        "metrics": runtime_report.metrics(dict.fromkeys(loads, [0.5])),
        "storage": runtime_report.storage({f"{name}/sync:{sync}": {"real_time": 4000} for sync in (0, 1)
                                           for name in ("DirectRocksDb", "ThroughTheBackend/rocksdb")}),
        "steps": runtime_report.steps({"elastic": [climb], "fixed": [climb | {"resizes": []}]}, 5),
        "reaction": runtime_report.reaction({"event loops": [60, 120], "workers": [70]}),
        "crowd": runtime_report.crowd(10_000, 20, 50, [each], {"network_moves": "9"}),
        "overload": runtime_report.overload([(kind, timeout, 600, 0.5) for kind in ("reads on workers", "writes")
                                             for timeout in (0.1, 0.3, 1)])}[benchmark]


@pytest.mark.parametrize("benchmark", ["cluster", "shards", *runtime_report.PARTS])
def test_a_benchmark_replaces_only_its_own_figures_and_keeps_their_layout(docs, benchmark):
    def layout(rows):
        return {(*row[:3], row.target) for row in rows if row.case}

    def prose():
        return re.sub(r"begin -->.*?<!--", "", (docs / page.PAGE).read_text(), flags=re.S)
    old_data, old_sections, old_prose = page.load(docs), sections(docs), prose()
    rows = [Row("", "", "version", "7.7.7"), *synthetic_rows(benchmark)]
    page.publish(benchmark, rows, docs)
    assert layout(rows) >= layout(old_data[benchmark])
    assert page.load(docs) == old_data | {benchmark: rows} and prose() == old_prose
    changed = {name for name, text in sections(docs).items() if text != old_sections[name]}
    assert changed - {"targets", "failover"} == {benchmark}
    assert "Kiwi 7.7.7" in sections(docs)[benchmark] and "7.7.7" in page.for_terminal(rows)
    assert (docs / page.PAGE).read_text().count(page.MISSING) <= (page.DOCS / page.PAGE).read_text().count(page.MISSING)


def test_a_complete_run_fills_its_tables_and_marks_a_missed_target(docs):
    results = complete_run()
    results["rows"]["GET 64 B over TLS"]["Kiwi"] = [turn(20_000, 5) | {"p99_ms": 12}]
    run.publish(docs, results)
    assert [name for name, text in sections(docs).items() if page.MISSING in text] == ["targets"]
    assert "| over 10 | 20.0 |\n| p99 of those reads, ms | under 10 | **12.0** |" in sections(docs)["targets"]
    assert sections(docs)["targets"].count(page.MISSING) <= sections(page.DOCS)["targets"].count(page.MISSING)


def test_the_published_page_matches_its_data_file():
    text = (page.DOCS / page.PAGE).read_text()
    assert page.renewed(text, page.load(page.DOCS)) == text


def test_a_published_run_keeps_the_rounds_of_the_overview_long():
    assert min(phase.seconds for workload in WORKLOADS if workload.name in SHOWN
               for phase in workload.scaled(0.01, 1, published=True).phases
               if phase.title and not phase.requests) == SHOWN_SECONDS


def test_the_readme_quotes_the_published_run():
    measured = re.findall(r"\| ([\d.]+)" + r" \| ([\d.]+)" * 3, sections(page.DOCS)["three nodes"])
    quoted = re.findall(r"\| ([\d.]+)" + r" \| ([\d.]+)" * 3, (paths.ROOT / "README.md").read_text())
    assert quoted == measured != []


def test_the_readme_quotes_the_published_latencies():
    readme, data = (paths.ROOT / "README.md").read_text(), page.Sections(page.load(page.DOCS))
    for request in ("GET", "SET"):
        means = (data.value("peers", page.OWN_ZONE, side, f"{request}'s mean, ms") for side in ("Kiwi", "Valkey"))
        assert "| {} | {} ms | {} ms |".format(request, *means) in readme
    assert f"writes resume in {data.value('cluster', page.KILL, 'Kiwi', 'median, ms')} ms" in readme
