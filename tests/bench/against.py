"""`make bench ARGS="--against OLD_BINARY"`: compares two builds of Kiwi, to see whether a change made it slower.

Each round measures both builds, in alternating order. Only the ratio within a round counts, because the machine's speed
drifts between rounds. The interval lies between two of the sorted ratios, and contains the true median ratio with at
least 95 % confidence, whatever the distribution.
"""
import math
import statistics

ROUNDS = 15
SLOWER = 0.98  # The new build is slower if the whole interval lies below this ratio.


def median_interval(values, confidence=0.95):
    """Returns the k-th smallest and the k-th largest value, for the largest k that the confidence allows."""
    ordered, n = sorted(values), len(values)
    below, k = 0.0, 0
    while k < n // 2:
        below += math.comb(n, k) / 2 ** n
        if 2 * below > 1 - confidence:
            break
        k += 1
    if k == 0:
        return -math.inf, math.inf  # too few rounds to say anything
    return ordered[k - 1], ordered[n - k]


def judge(name, figures):
    """Returns a line to print, and whether the new build is significantly slower."""
    ratios = [new / old for old, new in zip(figures["old"], figures["new"])]
    low, high = median_interval(ratios)
    slower = high < SLOWER
    old, new = (statistics.median(figures[side]) for side in ("old", "new"))
    return (f"{name:24} old {old:12,.0f}/s  new {new:12,.0f}/s  new/old {statistics.median(ratios):.3f}"
            f"  (95 %: {low:.3f} to {high:.3f}){'  SLOWER' if slower else ''}"), slower
