"""Tests the verdict on the output of the Tcl suite."""
import pytest

from tcl_verdict import SUITES, Expectation, count_passes, draft_entry, judge, load_expectations
from testing import paths

pytestmark = pytest.mark.filterwarnings("ignore:retrying tests")

OK = "[ok]: {} (3 ms)\n"
ERR = "[err]: {} in tests/unit/x.tcl\nExpected '1' to be equal to '2'\n"
SKIP = "[skip]: {}\n"


def output(**results):
    """Returns the output of a complete run. The arguments map test names to OK, ERR or SKIP."""
    lines = [result.format(name) for name, result in results.items()]
    summary = [f"*** {line}" for line in lines if line.startswith("[err]")]
    return "".join([*lines, "[1/1 done]: unit/x (0 seconds)\n\n                   The End\n\n", *summary])


def verdict(expected, *outputs):
    """Returns the problems, and checks that the unit ran exactly once for each output."""
    remaining = list(outputs)
    problems = judge(lambda: remaining.pop(0), expected)
    assert not remaining
    return problems


def test_expected_results_pass():
    assert verdict(Expectation(3, fails={"b"}, skipped={"c"}), output(a=OK, b=ERR, c=SKIP)) == []


def test_names_count_instead_of_totals():
    assert verdict(Expectation(2, fails={"b"}), output(a=ERR, b=OK)) == ["unexpected failure: a", "unexpected pass: b"]


def test_a_draft_entry_loads_and_lets_its_test_fail_by_chance(tmp_path):
    run, file = output(a=OK, b=ERR, c=ERR), tmp_path / "expectations.toml"
    draft = draft_entry("unit/x", "balanced", run, Expectation(3, fails={"c"})).replace('""', '"Known."')
    file.write_text('[units."8.1"]\n"unit/x" = { tests = 3 }\n' + draft)
    assert load_expectations("8.1", "balanced", file) == {"unit/x": Expectation(3, fails={"b"}, timing={"b"})}
    assert load_expectations("8.1", "follower", file) == {"unit/x": Expectation(3)}


def test_unlisted_skip_fails():
    assert verdict(Expectation(1), output(a=SKIP)) == ["unexpected skip: a"]


def test_pass_does_not_hide_failure_of_the_same_name():
    assert verdict(Expectation(2), output(a=ERR + OK.format("a"))) == ["unexpected failure: a"]


def test_error_outside_a_test_fails():
    assert verdict(Expectation(1), output(a="[err]: connection refused\n")) == [
        "unexpected failure: connection refused"]


@pytest.mark.parametrize("kind", ["fails", "skipped", "timing"])
def test_listed_test_must_exist(kind):
    assert verdict(Expectation(1, **{kind: {"b"}}), output(a=OK)) == ["listed, but not in the unit: b"]


def test_unreached_test_is_not_reported():
    assert verdict(Expectation(2, skipped={"a"}, unreached={"b"}), output(a=SKIP)) == []
    assert verdict(Expectation(2, fails={"b"}, unreached={"b"}), output(a=OK)) == []


def test_dropped_tests_fail():
    assert verdict(Expectation(3), output(a=OK, b=OK)) == ["the unit reported 2 tests instead of 3"]


@pytest.mark.parametrize("ending", ["", "[exception]: I/O error\n", "[TIMEOUT]: clients state\n\n      The End\n"])
def test_early_end_fails(ending):
    assert verdict(Expectation(1), OK.format("a") + ending) == ["the unit ended early, after 1 of 1 tests"]


def test_timing_test_is_retried_with_a_warning():
    with pytest.warns(UserWarning, match="unexpected failure: a"):
        assert verdict(Expectation(1, timing={"a"}), output(a=ERR), output(a=OK)) == []


def test_timing_test_gets_three_attempts():
    assert verdict(Expectation(1, timing={"a"}), *3 * [output(a=ERR)]) == ["unexpected failure: a"]


@pytest.mark.parametrize("result", [OK, ERR], ids=["ok", "err"])
def test_listed_failure_that_depends_on_timing_may_give_either_result(result):
    assert verdict(Expectation(1, fails={"a"}, timing={"a"}), output(a=result)) == []


def test_other_failure_prevents_a_retry():
    assert "unexpected failure: b" in verdict(Expectation(2, timing={"a"}), output(a=ERR, b=ERR))


def test_other_failure_during_a_retry_counts():
    assert verdict(Expectation(2, timing={"a"}), output(a=ERR, b=OK), output(a=OK, b=ERR)) == ["unexpected failure: b"]


def test_only_passes_are_counted():
    assert count_passes(output(a=OK, b=SKIP, c=ERR)) == 1


def load_entry(folder, mode, entry, suite="8.1", variants=()):
    path = folder / "expectations.toml"
    path.write_text(f"units.'8.1'.x.tests = 1\nunits.'9.1'.x.tests = 1\nfails = [{{ tests = ['a'], {entry} }}]")
    return load_expectations(suite, mode, path, variants)["x"]


def test_entry_applies_only_in_its_modes(tmp_path):
    entry = "unit = 'x', reason = 'r', modes = ['follower']"
    assert load_entry(tmp_path, "follower", entry).fails == {"a"}
    assert load_entry(tmp_path, "standalone", entry).fails == set()


def test_entry_applies_only_to_its_suite(tmp_path):
    entry = "unit = 'x', reason = 'r', suite = '9.1'"
    assert load_entry(tmp_path, "standalone", entry, "9.1").fails == {"a"}
    assert load_entry(tmp_path, "standalone", entry, "8.1").fails == set()


def test_entry_applies_only_to_its_variant(tmp_path):
    entry = "unit = 'x', reason = 'r', variant = 'cold'"
    assert load_entry(tmp_path, "standalone", entry, variants=["cold"]).fails == {"a"}
    assert load_entry(tmp_path, "standalone", entry, variants=["sanitized"]).fails == set()


@pytest.mark.parametrize("entry", ["unit = 'x'", "unit = 'y', reason = 'r'", "unit = 'x', reason = 'r', modes = ['m']",
                                   "unit = 'x', reason = 'r', suite = '7.0'",
                                   "unit = 'x', reason = 'r', variant = 'v'"])
def test_malformed_entry_is_refused(tmp_path, entry):
    with pytest.raises(ValueError, match="an unknown name, or no reason"):
        load_entry(tmp_path, "standalone", entry)


def totals(suite, mode, own_servers=True):
    """Returns the number of tests, and the number of those that must pass."""
    units = [unit for unit in load_expectations(suite, mode).values() if own_servers or not unit.own_servers]
    total = sum(unit.tests for unit in units)
    # unit/scripting runs its tests of timeouts four times under the same names.
    return total, total - sum(4 if name.startswith("Timedout ") else 1
                              for unit in units for name in unit.fails | unit.skipped | unit.unreached)


def test_document_states_the_expected_totals():
    document = (paths.ROOT / "docs" / "compatibility.md").read_text()
    for suite in SUITES:
        assert "| Valkey {} | {} | {} |".format(suite, *totals(suite, "standalone")) in document
    assert "| {} | {} | {} |".format(*totals("9.1", "standalone"), totals("9.1", "follower")[1]) in document
    assert "| {} | {} | {} | {} |".format(*totals("8.1", "standalone", own_servers=False), totals("8.1", "follower")[1],
                                          totals("8.1", "balanced")[1]) in document
    assert "passes {1} of the {0} tests".format(*totals("9.1", "standalone")) in (paths.ROOT / "README.md").read_text()
