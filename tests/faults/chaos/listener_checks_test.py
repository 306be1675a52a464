"""Plants a fault for each rule of listener_checks.py in a small history, and shows what each check must accept."""
import collections
from types import SimpleNamespace

import listener_checks

SECOND = 1_000_000


def event(kind, start, end=None, key="k", outcome="answered", port=1, shard=0, **fields):
    """Times are in seconds. An event takes half a second unless it has an `end`."""
    return SimpleNamespace(kind=kind, key=key, outcome=outcome, port=port, shard=shard, start=start * SECOND,
                           end=(end or start + 0.5) * SECOND, **fields)


def outage(start, end, ports=(1,), faults=("kill",), frozen=False, empties=False):
    return event("outage", start, end, struck=start * SECOND, ports=ports, faults=faults, frozen=frozen,
                 empties=empties)


def judge(*events):
    history = collections.defaultdict(list)
    for each in events:
        history[each.kind].append(each)
    return listener_checks.report(history)


def push(start, element, **fields):
    return event("push", start, element=element, **fields)


def pop(start, *elements, count=1, holds=False, **fields):
    return event("pop", start, elements=list(elements), count=count, holds=holds, **fields)


def contents(*waiting, held=(), start=20):
    return event("contents", start, waiting=list(waiting), held=list(held))


def test_an_element_is_delivered_once_or_stored():
    pushes = [push(1, 1), push(2, 2), push(3, 3, outcome="unknown"), push(3, 4, outcome="refused")]
    assert not judge(*pushes, pop(4, 1), contents(2), contents(1, start=1.7))
    assert not judge(*pushes, pop(4, 1, holds=True), contents(2, 3, held=[1]))
    assert "lost" in judge(*pushes, pop(4, 1), contents())
    assert "lost" in judge(*pushes, pop(4, 1, holds=True), contents(2))
    assert "delivered twice" in judge(*pushes, pop(4, 1), pop(5, 1), contents(2))
    assert "still waiting" in judge(*pushes, pop(4, 1), contents(1, 2))
    assert "stored twice" in judge(*pushes, contents(1, 2, 2))
    assert "never pushed" in judge(*pushes, contents(1, 2, 4))
    assert "COUNT" in judge(*pushes, pop(4, 1, 2), contents())
    assert "not told" in judge(*pushes, pop(4, holds=True), contents(2, held=[1]))
    assert not judge(*pushes, pop(4, holds=True, outcome="unknown"), contents(2, held=[1]))
    assert not judge(*pushes, outage(5, 6, empties=True), contents())
    assert "lost" in judge(*pushes, contents(start=4), outage(5, 6, empties=True))


def test_an_unknown_pop_excuses_its_count_only_on_a_failed_node():
    lost = [push(1, 1), push(2, 2), contents()]
    assert not judge(*lost, pop(3, count=2, outcome="unknown"), outage(3, 4))
    assert not judge(*lost, pop(3, end=7, count=2, outcome="unknown"))  # It has waited for a leader in vain.
    assert "lost" in judge(*lost, pop(3, outcome="unknown"), outage(3, 4))
    assert "lost" in judge(*lost, pop(3, count=2, outcome="unknown"), outage(3, 4, ports=[2]))
    assert "lost" in judge(*lost, pop(3, count=2, outcome="unknown"), outage(5, 6))
    assert "lost" in judge(*lost, pop(3, count=2, outcome="unknown", holds=True), outage(3, 4))


def test_a_pause_excuses_only_a_pop_in_flight():
    paused = [outage(2, 9, frozen=True), contents()]
    assert not judge(*paused, push(1.9, 1), pop(1, end=9, outcome="unknown"))
    assert "lost" in judge(*paused, push(4, 1), pop(1, end=9, outcome="unknown"))
    assert "lost" in judge(*paused, push(1.9, 1), pop(3, end=9, outcome="unknown"))


def message(start, number, key="news", after=None, **fields):
    return event("message", start, key=key, number=number, after=after, **fields)


def subscription(*received, start=0, drained=0, key=("news", "events", "{a}"), whole=99, **fields):
    return event("subscription", start, 99, key=key, received=list(received), confirmed=(start + 0.1) * SECOND,
                 whole=whole, drained=drained * SECOND, **fields)


def test_a_subscriber_gets_a_gapless_run():
    sent = [message(1, 1), message(2, 2, "events"), message(3, 3, "{a}"), message(4, 4, outcome="refused")]
    assert not judge(*sent, subscription(1, 2, 3, drained=5), subscription(1), subscription(2, 3, start=2.2),
                     subscription(3, start=2.2), subscription(1, 3, key=["news", "{a}"]), subscription(1, 3, whole=1))
    assert "missed" in judge(*sent, subscription(1, 3))
    assert "missed" in judge(*sent, subscription(2, 3))
    assert "missed" in judge(*sent, subscription(1, 2, drained=5))
    assert "twice" in judge(*sent, subscription(1, 2, 2))
    assert "old" in judge(*sent, subscription(1, 2, 3, start=1.7))
    assert "never published" in judge(*sent, subscription(1, 2, 3, 4))
    assert "no single order" in judge(*sent, subscription(2, 1, 3))


def test_all_subscribers_see_one_order():
    sent = [message(1, 1), message(1, 2, "events", outcome="unknown"), message(1, 3), message(1, 4, after=3)]
    assert not judge(*sent, subscription(3, 2, 1, 4), subscription(3, 2), subscription(1, 4, start=1.2))
    assert "no single order" in judge(*sent, subscription(1, 2), subscription(2, 1))
    assert "no single order" in judge(*sent, subscription(4, 3))
    assert "missed" in judge(*sent, subscription(1, 2, 3), subscription(1, 3))


def test_only_shard_channels_are_promised_across_shards():
    assert not judge(message(1, 1, shard=1), message(2, 2), subscription(2), subscription(2, 1))
    assert "missed" in judge(message(1, 1, "{a}", shard=1), message(2, 2), subscription(2))


def cache(version, dropped=None, seconds=12):
    read = {"key": "k", "version": version, "start": SECOND, "end": 2 * SECOND, "dropped": dropped and dropped * SECOND}
    return event("cache", 1, reads=[read], syncs=[(i * SECOND, i * SECOND + 1) for i in range(2, seconds)])


def test_a_changed_key_is_invalidated():
    change = event("change", 3, version=2)
    assert not judge(change, cache(1, dropped=4), cache(1, seconds=6), cache(2))
    assert "did not invalidate" in judge(change, cache(1))
    assert "did not invalidate" in judge(change, cache(1, dropped=11))
    assert "did not invalidate" in judge(event("change", 1, version=2), cache(1))


def lock(start, until, **fields):
    return event("lock", start, until=until * SECOND, **fields)


def test_a_lock_has_one_holder():
    assert not judge(lock(1, 3), lock(2.9, 5), lock(2, 4, key="other"))
    assert not judge(lock(1, 2, end=4), lock(3, 5))  # The first reply came after the lock had expired.
    assert "two holders" in judge(lock(1, 3), lock(2, 4))
    assert "two holders" in judge(lock(1, 3), lock(2, 4), outage(1.6, 1.9))
    assert not judge(lock(1, 3), lock(2, 4), outage(1.6, 1.9, empties=True))


def transaction(start, *steps, **fields):
    """A step is (list, element, length) for an append, or (list, elements) for a read."""
    return event("transaction", start, steps=[step if len(step) == 3 else (step[0], None, step[1]) for step in steps],
                 **fields)


def test_transactions_are_strictly_serializable():
    both = transaction(1, ("x", 1, 1), ("y", 2, 1))
    assert not judge(both, transaction(1, ("x", []), ("y", [])), transaction(2, ("x", 3, 2), ("x", [1, 3]), ("y", [2])))
    late = transaction(1, ("x", 1, None), outcome="unknown")
    assert not judge(late, transaction(2, ("x", [])), transaction(3, ("x", [1])))
    assert not judge(both, outage(2, 3, empties=True), transaction(4, ("x", 3, 1), ("x", [3])))
    cycles = {
        "stale read": [both, transaction(2, ("x", []))],
        "read of the future": [both, transaction(0, ("x", [1]))],
        "fractured read": [both, transaction(1, ("x", [1]), ("y", []))],
        "write skew": [transaction(1, ("x", []), ("y", 1, 1)), transaction(1, ("y", []), ("x", 2, 1))],
        "write cycle": [transaction(1, ("x", 1, 1), ("y", 2, 2)), transaction(1, ("x", 3, 2), ("y", 4, 1)),
                        transaction(2, ("x", [1, 3]), ("y", [4, 2]))],
        "intermediate read": [transaction(1, ("x", 1, 1), ("x", 2, 2)), transaction(1, ("x", [1]))],
        "long fork": [transaction(1, ("x", 1, 1)), transaction(1, ("y", 2, 1)),
                      transaction(1, ("x", [1]), ("y", [])), transaction(1, ("x", []), ("y", [2]))],
    }
    assert [name for name, events in cycles.items() if "no serial order" not in judge(*events)] == []


def test_a_list_has_one_history():
    first, second = transaction(1, ("x", 1, 1)), transaction(1, ("x", 2, 2))
    assert "read as both" in judge(first, second, transaction(1, ("x", [1, 2])), transaction(1, ("x", [2])))
    assert "at its place" in judge(first, second, transaction(2, ("x", [2, 1])))
    assert "at its place" in judge(first, transaction(1, ("x", 2, 1)), transaction(1, ("x", [2])))
    assert "twice or never" in judge(first, transaction(2, ("x", [1, 1])))
    assert "twice or never" in judge(transaction(1, ("x", 1, None), outcome="refused"), transaction(2, ("x", [1])))
    assert "own appends" in judge(transaction(1, ("x", 1, 1), ("x", [])))
    assert "own appends" in judge(transaction(1, ("x", [1]), ("x", 1, 1)))
