"""The options and the summary of Valkey's Tcl suites."""
from tcl_verdict import MODES, REFERENCE_SUITE, SUITES


def pytest_addoption(parser):
    add = parser.getgroup("kiwi").addoption
    add("--tcl-suite", choices=SUITES, default=REFERENCE_SUITE, help="the version of Valkey whose Tcl suite runs")
    add("--tcl-unit", action="append", default=[], help="run only this unit, such as unit/type/string (repeatable)")
    add("--tcl-mode", choices=MODES, help="the server that the Tcl suite talks to")
    add("--tcl-option", action="append", default=[], help="an option of that server, as NAME=VALUE (repeatable)")


def pytest_terminal_summary(terminalreporter, config):
    """Prints the passes beside those of Valkey itself, if the options name a mode."""
    reports = terminalreporter.getreports("passed") + terminalreporter.getreports("failed")
    scores = sorted(score for report in reports for name, score in report.user_properties if name == "tcl_score")
    if not config.option.tcl_mode or not scores:
        return
    if drafts := [draft for report in reports for name, draft in report.user_properties if name == "tcl_draft"]:
        terminalreporter.section("unexpected failures: fix them, or add them to expectations.toml with a reason")
        terminalreporter.line("\n".join(filter(None, drafts)))
    _, passes, possible = zip(*scores)
    terminalreporter.section(f"Valkey {config.option.tcl_suite}'s suite, mode {config.option.tcl_mode}")
    for unit, passed, of in [*scores, ("total", sum(passes), sum(possible))]:
        terminalreporter.line(f"{unit:32}{passed:5} of the {of:4} that Valkey passes{passed / max(of, 1):8.1%}")
