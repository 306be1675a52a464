#!/usr/bin/env python3
"""Judges the history of listener_workload.py. Each check is a pure function that yields the violations that it finds.

A history maps each kind of event to a list. An event has a `key`, the `port` and `shard` of its node, its `start` and
`end` in microseconds, and an `outcome`: answered, refused or unknown. A check describes the other fields of its events.
The kind "outage" holds the fields of nemesis.Outage, and `empties`, which is true if a cache may have lost its keys.
"""
import bisect
import collections
import graphlib
import itertools
import json
import math
import pathlib
import sys
from types import SimpleNamespace

OUTCOME_WAIT_US = 3_000_000  # A node without a leader gives a write up after twice raft.leader-wait-ms.
IN_FLIGHT_US = 1_000_000  # A pop that has left its node is in the leader's log within this time.
GRACE_SYNCS = 4  # An invalidation may follow the read that proves it due by this many reads, half a second apart.


def load(folder):
    """Returns the history in the files of a run."""
    run = json.loads((folder / "run.json").read_text())
    history = collections.defaultdict(list, outage=[SimpleNamespace(**outage) for outage in run["outages"]])
    for path in folder.glob("history.*"):
        for event in map(json.loads, path.read_text().splitlines()):
            history[event["kind"]].append(SimpleNamespace(**event, shard=run["shards"].get(str(event["port"]), 0)))
    return history


def answered(events):
    return [event for event in events if event.outcome == "answered"]


def by_key(events):
    groups = collections.defaultdict(list)
    for event in events:
        groups[event.key].append(event)
    return groups


def repeated(items):
    return [item for item, count in collections.Counter(items).items() if count > 1]


def overlapping(outages, start, end):
    return [outage for outage in outages if outage.start <= end and start <= outage.end]


def emptyings(history):
    return [outage for outage in history["outage"] if outage.empties]


def find_cycle(events, edges):
    """Returns events that must each precede the next in a cycle, or an empty list.

    `events` maps names to events, and an edge is a pair of names. An answered event also precedes all that start after
    its end. A chain of the ends expresses that with a linear number of edges.
    """
    graph = graphlib.TopologicalSorter()
    for before, after in edges:
        if before != after:
            graph.add(after, before)
    ends = sorted((event.end, name) for name, event in events.items() if event.outcome == "answered")
    for i, (_, name) in enumerate(ends):
        graph.add(("end", i), name, ("end", i - 1))
    for name, event in events.items():
        graph.add(name, ("end", bisect.bisect_left(ends, (event.start,)) - 1))
    try:
        graph.prepare()
    except graphlib.CycleError as error:
        return [events[name] for name in error.args[1][1:] if name in events]
    return []


def check_queues(history):
    """Each element is delivered exactly once, or is still stored.

    A "push" adds an `element`. A "pop" asks for up to `count` and gets `elements`; if it `holds` them, they stay in the
    destination of the move or in the pending list. "contents" are the elements that are `waiting` or `held`.
    """
    pushes, pops, contents = (by_key(history[kind]) for kind in ("push", "pop", "contents"))
    for key in sorted({*pushes, *pops, *contents}):
        possible = {push.element for push in pushes[key] if push.outcome != "refused"}
        taker = {element: pop for pop in pops[key] for element in pop.elements}
        unknown = [pop for pop in pops[key] if pop.outcome == "unknown"]
        if twice := repeated(element for pop in pops[key] for element in pop.elements):
            yield f"{key}: delivered twice: {twice}"
        if strange := set(taker).union(*(seen.waiting + seen.held for seen in contents[key])) - possible:
            yield f"{key}: never pushed: {strange}"
        if overfull := [pop for pop in pops[key] if len(pop.elements) > pop.count]:
            yield f"{key}: more elements than COUNT: {overfull}"
        lost = {}
        for seen in contents[key]:
            stored = seen.waiting + seen.held
            if twice := repeated(stored) + [it for it in seen.waiting if it in taker and taker[it].end < seen.start]:
                yield f"{key}: stored twice, or still waiting after the delivery: {twice}"
            orphans = [it for it in seen.held if it not in taker or not taker[it].holds]
            if len(orphans) > sum(pop.count for pop in unknown if pop.holds):
                yield f"{key}: held for a worker that was not told: {orphans}"
            gone = possible - set(stored) - {element for element, pop in taker.items() if not pop.holds}
            lost |= {push.element: push for push in answered(pushes[key]) if push.element in gone and
                     push.end < seen.start and not overlapping(emptyings(history), push.start, seen.end)}
        excuses = sorted(excused_until(pop, history["outage"]) for pop in unknown if not pop.holds
                         for _ in range(pop.count))
        for push in sorted(lost.values(), key=lambda push: push.start, reverse=True):
            if push.element not in taker and excuses and push.start < excuses[-1]:
                excuses.pop()
            else:
                yield f"{key}: lost {push}; the unknown pops are {unknown}"


def excused_until(pop, outages):
    """Returns the time before which an element must have been pushed for this unknown pop to excuse its loss."""
    own = [outage for outage in overlapping(outages, pop.start, pop.end) if pop.port in outage.ports]
    if not own:
        return math.inf if pop.end - pop.start >= OUTCOME_WAIT_US else 0
    return max(math.inf if not outage.frozen else outage.struck + IN_FLIGHT_US if pop.start < outage.struck else 0
               for outage in own)


def hears(subscription, message):
    """Returns true if the subscriber is promised the message. A shard channel, "{tag}", follows its slot."""
    return message.key in subscription.key and (message.shard == subscription.shard or message.key.startswith("{"))


def check_messages(history):
    """Each subscriber gets a gapless run of one order of all messages and keyspace events.

    A "message" has a `number`, its route as the key, and the number `after` which its connection sent it on that route.
    A "subscription" has a list of routes as its key. It was `confirmed` for all of them, and `received` numbers, the
    first `whole` of them before it began to unsubscribe. It must have all that were acknowledged before `drained`.
    """
    messages = {message.number: message for message in history["message"] if message.outcome != "refused"}
    acknowledged = sorted(answered(history["message"]), key=lambda message: message.start)
    starts = [message.start for message in acknowledged]
    edges = [(message.after, message.number) for message in acknowledged if message.after]
    runs = []
    for subscription in history["subscription"]:
        name = f"the subscriber of {subscription.key} on port {subscription.port} from {subscription.start}"
        if strange := [it for it in subscription.received if it not in messages or
                       messages[it].key not in subscription.key]:
            yield f"{name} got messages that were never published there: {strange[:9]}"
            continue
        got, whole = ([it for it in numbers if hears(subscription, messages[it])]
                      for numbers in (subscription.received, subscription.received[:subscription.whole]))
        if twice := repeated(got):
            yield f"{name} got messages twice: {twice[:9]}"
            continue
        if old := [it for it in answered(map(messages.get, got)) if it.end < subscription.start]:
            yield f"{name} got {len(old)} old messages, such as {old[0]}"
        edges += itertools.pairwise(got)
        # The routes begin one by one, so the run is complete only from a message that was sent after all had begun.
        run = list(itertools.dropwhile(lambda it: messages[it].start < subscription.confirmed, whole))
        horizon, has = max([subscription.drained, *(messages[it].start for it in run)]), set(got)
        due = acknowledged[bisect.bisect(starts, subscription.confirmed):bisect.bisect(starts, horizon)]
        if missed := [it for it in due if it.end < horizon and it.number not in has and hears(subscription, it)]:
            yield f"{name} missed {len(missed)} messages, such as {missed[0]}"
        elif run:
            runs.append((name, subscription, set(run), messages[run[0]].start))
    # Real time cannot place a concurrent or unacknowledged message in a run, but another subscriber can.
    for (name, subscription, has, first), (_, other, _, other_first) in itertools.permutations(runs, 2):
        if first < other.end and other_first < subscription.end:
            shared = [i for i, it in enumerate(other.received) if it in has and hears(other, messages[it])] or [0]
            between = map(messages.get, other.received[shared[0]:shared[-1]])
            missed = [it for it in between if it.number not in has and hears(other, it) and hears(subscription, it)]
            if missed:
                yield f"{name} missed {missed[0]}, which port {other.port} delivered"
    if cycle := find_cycle(messages, edges):
        yield f"no single order has these messages: {cycle[:9]}"


def check_caches(history):
    """A client whose connection stays open is invalidated for every cached key that changes.

    A "change" gives its key the next `version`. A "cache" has `reads`, each `dropped` at its invalidation, and `syncs`,
    the (start, end) of reads that show that its node was up to date.
    """
    changes = by_key(sorted(answered(history["change"]), key=lambda change: change.end))
    for cache in history["cache"]:
        for read in (SimpleNamespace(**read) for read in cache.reads):
            change = next((it for it in changes[read.key] if it.end > read.start and it.version > read.version), None)
            if not change or overlapping(emptyings(history), read.start, read.end):
                continue
            due = bisect.bisect(cache.syncs, max(change.end, read.end), key=lambda sync: sync[0]) + GRACE_SYNCS
            if due < len(cache.syncs) and (read.dropped or math.inf) > cache.syncs[due][1]:
                yield f"port {cache.port} did not invalidate {read} after {change}"


def check_locks(history):
    """No two clients hold a lock at once. A "lock" is safe `until` its release or its earliest permitted expiry."""
    # After all nodes were down, a wall clock measures the downtime.
    voiding = [outage for outage in history["outage"] if outage.empties or
               ("clock-skew" in outage.faults and {"kill", "restart"} & set(outage.faults))]
    for key, locks in by_key(history["lock"]).items():
        holders = []
        for lock in sorted(locks, key=lambda lock: lock.end):
            until = min([lock.until, *(outage.start for outage in overlapping(voiding, lock.start, lock.until))])
            holders = [(holder, safe) for holder, safe in holders if safe > lock.end]
            # A holder whose reply came late may have had its turn before the other one.
            if rivals := [holder for holder, _ in holders if holder.end < until]:
                yield f"{key} has two holders: {rivals[0]} and {lock}"
            holders.append((lock, until))


def check_transactions(history):
    """Transactions that append to lists are strictly serializable.

    A "transaction" has a group of lists as its key, and `steps` of (list, element, result). A step either appends the
    element and gets the new length, or has no element and gets the list. The longest read of a list shows the order of
    its appends. So each read and each append has a known predecessor and successor, and these must form no cycle.
    """
    transactions = {}
    for group in by_key(it for it in history["transaction"] if it.outcome != "refused").values():
        first = min(it.start for it in group)
        for it in group:
            if overlapping(emptyings(history), first, it.end):  # The lists may have begun again.
                it = SimpleNamespace(**vars(it) | {"outcome": "unknown"})
            transactions[len(transactions)] = it
    writer, appends, reads = {}, collections.defaultdict(list), collections.defaultdict(list)
    for name, it in transactions.items():
        own = collections.defaultdict(list)
        for number, element, result in it.steps:
            key = (it.key, number)
            if element:
                writer[key, element] = name
                own[key].append(element)
            if it.outcome != "answered":
                continue
            if element:
                appends[key].append((name, element, result))
                continue
            reads[key].append((name, result))
            later = {step[1] for step in it.steps}.intersection(result) - set(own[key])
            if later or result[len(result) - len(own[key]):] != own[key]:
                yield f"a transaction disagrees with its own appends: {it}"
    edges = []
    for key, seen in reads.items():
        order = max((result for _, result in seen), key=len)
        if wrong := repeated(order) + [element for element in order if (key, element) not in writer]:
            yield f"{key} has elements that were appended twice or never: {wrong}"
            continue
        writers, places = [writer[key, element] for element in order], {it: i + 1 for i, it in enumerate(order)}
        for name, element, length in appends[key]:
            if places.get(element, length) != length or (element not in places and length <= len(order)):
                yield f"{key} is {order}, which lacks an append at its place: {transactions[name]}"
        unseen = [name for name, element, _ in appends[key] if element not in places]
        edges += itertools.pairwise(writers)
        edges += itertools.product(writers[-1:], unseen)
        for name, result in seen:
            if result != order[:len(result)]:
                yield f"{key} was read as both {result} and {order}"
            edges += itertools.product(writers[:len(result)][-1:], [name])
            edges += itertools.product([name], writers[len(result):][:1] or unseen)
    if cycle := find_cycle(transactions, edges):
        yield f"no serial order has these transactions: {cycle[:9]}"


CHECKS = (check_queues, check_messages, check_caches, check_locks, check_transactions)


def report(history):
    """Returns the first violations of each check as text, which is empty if there are none."""
    found = {check.__name__: list(check(history)) for check in CHECKS}
    return "\n".join(f"{name}, {i} of {len(texts)}: {text[:1500]}"
                     for name, texts in found.items() for i, text in enumerate(texts[:5], 1))


if __name__ == "__main__":
    sys.exit(report(load(pathlib.Path(sys.argv[1]))) or 0)
