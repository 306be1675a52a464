"""Assigns each test to `make test` or to a suite of `make verify`, and sizes it for the depth of the run."""
import pytest

QUICK = "test"  # The name by which --suite selects the tests of `make test`.
# The suites of tests/suites.toml that have Python tests of their own.
NAMES = [QUICK, "durability", "consensus", "commands", "limits", "slow", "clients", "deploy", "kubernetes", "endurance"]
depth = "default"  # pytest replaces it with --depth.


def by_depth(default, full):
    return full if depth == "full" else default


def slow_except(quick, values):
    """Returns `values` as parameters, of which only `quick` runs in `make test`."""
    assert quick in values
    return [value if value == quick else pytest.param(value, marks=pytest.mark.slow) for value in values]


def suite_of(item):
    if marker := item.get_closest_marker("suite"):
        return checked(marker.args[0])
    return "slow" if item.get_closest_marker("slow") else QUICK


def checked(name):
    if name not in NAMES:
        raise pytest.UsageError(f"there is no suite '{name}'; the suites are: {', '.join(NAMES)}")
    return name


def is_selected(item, names):
    full_only = any(marker.kwargs.get("full") for marker in item.iter_markers("suite"))
    return suite_of(item) in names and (depth == "full" or not full_only)
