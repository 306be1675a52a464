"""Assigns each test to `make test-all` or to a suite of `make verify`, and sizes it for the depth of the run."""
import zlib

import pytest

REGULAR = "regular"  # The name by which --suite selects the tests of `make test-all`.
# The suites of tests/suites.toml that have Python tests of their own.
NAMES = [REGULAR, "durability", "consensus", "compatibility", "stress", "slow", "applications", "packaging", "helm",
         "endurance"]
ROTATION_DAYS = 10
depth = "default"  # pytest replaces it with --depth.


def by_depth(default, full):
    return full if depth == "full" else default


def smoke(*values, **options):
    """Returns parameters with which a test also runs in `make test`."""
    return pytest.param(*values, marks=pytest.mark.smoke, **options)


def slow(*values, **options):
    """Returns parameters with which a test runs in the suite `slow`."""
    return pytest.param(*values, marks=pytest.mark.slow, **options)


def slow_except(quick, values):
    """Returns `values` as parameters, of which only `quick` runs in `make test-all`."""
    assert quick in values
    return [value if value == quick else slow(value) for value in values]


def suite_of(item):
    if marker := item.get_closest_marker("suite"):
        return checked(marker.args[0])
    return "slow" if item.get_closest_marker("slow") else REGULAR


def checked(name):
    if name not in NAMES:
        raise pytest.UsageError(f"there is no suite '{name}'; the suites are: {', '.join(NAMES)}")
    return name


def is_selected(item, names):
    full_only = any(marker.kwargs.get("full") for marker in item.iter_markers("suite"))
    return suite_of(item) in names and (depth == "full" or not full_only)


def is_due(item, date):
    """Returns true on one day in ROTATION_DAYS. The day depends only on the test's name."""
    return (zlib.crc32(item.nodeid.encode()) + date.toordinal()) % ROTATION_DAYS == 0
