"""Checks the comparison of two builds with known figures."""
import math

import against


def test_fifteen_rounds_take_the_fourth_value_from_each_end():
    assert against.median_interval(range(1, 16)) == (4, 12)


def test_too_few_rounds_give_no_verdict():
    assert against.median_interval([1, 1, 1]) == (-math.inf, math.inf)


def test_a_build_is_slower_only_if_nearly_all_rounds_say_so():
    old = [100.0] * 15
    assert against.judge("get", {"old": old, "new": [95.0] * 15})[1]
    assert not against.judge("get", {"old": old, "new": [95.0] * 11 + [99.0] * 4})[1]
