"""The option and the summary of the power cuts."""
import collections

PROPERTY = "power"  # A test records its labels, its cuts by model, and its processor seconds.


def pytest_addoption(parser):
    parser.getgroup("kiwi").addoption("--cuts", type=int, help="the number of power cuts in each scenario")


def pytest_terminal_summary(terminalreporter):
    runs = [(report.passed, run) for outcome in ("passed", "failed")
            for report in terminalreporter.getreports(outcome) if report.when == "call"
            for name, run in report.user_properties if name == PROPERTY]
    if not runs:
        return
    rows = collections.defaultdict(collections.Counter)
    for passed, run in runs:
        for row in [*enumerate(run["labels"]), (len(run["labels"]), "total")]:
            rows[row].update(runs=1, failed=int(not passed), cuts=sum(run["cuts"].values()), seconds=run["seconds"])
    terminalreporter.section("power cuts")
    terminalreporter.line(f"{'':12}{'recordings':>11}{'failed':>8}{'cuts':>8}{'processor seconds':>19}")
    for (_, label), row in sorted(rows.items()):
        terminalreporter.line(f"{label:12}{row['runs']:11}{row['failed']:8}{row['cuts']:8}{row['seconds']:19.1f}")
    models = sum((collections.Counter(run["cuts"]) for _, run in runs), collections.Counter())
    terminalreporter.line("cuts by model: " + ", ".join(f"{model} {cuts}" for model, cuts in sorted(models.items())))
