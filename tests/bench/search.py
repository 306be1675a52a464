"""The turns of the search workloads of `make bench`: their data, their queries, and the checks of the answers.

Requests are written to files once, from a fixed seed, so every server gets the same ones. Each function returns the
figures of its workload's phases in their order. A figure's "note" has what the columns of the table cannot hold.
"""
import concurrent.futures
import functools
import itertools
import random
import time
from dataclasses import replace

from testing.resp import as_dict, encode, ok
from testing.wait import wait_until
from workloads import DIMENSIONS, MATCHES, PAGE, RECALL

QUERIES = 200
LIMIT_SECONDS = 1800
EFFORTS = (10, 12, 14, 16, 20, 24, 28, 32, 40, 48, 64, 80, 96, 128, 192, 256, 384, 512)  # The values of EF to try.


class Turn:
    """One server, which holds one index named "index" over the keys that begin with "doc:"."""

    def __init__(self, bench, workload, side, stack):
        self.bench, self.workload, self.side, self.stack = bench, workload, side, stack
        self.server, = bench.start_servers(workload, side, stack)
        self.size = workload.phases[0].keys

    def call(self, *command):
        return ok(self.server.command(*command, timeout=LIMIT_SECONDS))

    def create(self, schema):
        self.call("FT.CREATE", "index", "ON", "HASH", "PREFIX", 1, "doc:", "SCHEMA", *schema.split())

    def with_file(self, phase, requests, variant=""):
        """Returns a phase that sends `requests`. They are consumed only once for each phase and variant."""
        path = self.bench.folder / f"{self.workload.name}-{self.workload.phases.index(phase)}{variant}.requests"
        if not path.exists():
            with open(path, "wb") as file:
                for request in itertools.starmap(encode, requests):
                    file.write(b"%d\n%s" % (len(request), request))
        return replace(phase, file=path)

    def run(self, phase):
        return self.bench.run_phase(self.workload, phase, self.side, [self.server], self.stack)

    def load(self, requests, variant=""):
        """Runs the first phase. Kiwi's time lasts until it has finished all background work on the index."""
        phase = self.with_file(self.workload.phases[0], requests, variant)
        before = self.server.processor_seconds()
        figures = self.run(phase)
        if not self.side.is_kiwi:
            return figures
        begin = time.monotonic()
        wait_until("the index is complete", self.is_complete, LIMIT_SECONDS, 0.2)
        seconds = figures["seconds"] + time.monotonic() - begin
        index_bytes = float(as_dict(self.call("FT.INFO", "index"))["total_index_memory_sz_mb"]) * 2**20
        return figures | {
            "rate": self.size / seconds, "seconds": seconds,
            "processor_us": (self.server.processor_seconds() - before) * 1e6 / self.size,
            "note": f"written in {figures['seconds']:.1f} s, index {index_bytes / self.size:,.0f} B a document"}

    def is_complete(self):
        info = as_dict(self.call("FT.INFO", "index"))
        return info["num_docs"] == self.size and info["pending_graphs"] == 0

    def search(self, phase, queries):
        """Runs the queries, after checking that they fill their pages."""
        requests = [("FT.SEARCH", "index", *query, "LIMIT", 0, PAGE, "DIALECT", 2) for query in queries]
        for request in requests[:10]:
            assert len(reply := self.call(*request)) == 1 + 2 * PAGE, f"{request} gives {reply}"
        return self.run(self.with_file(phase, requests))

    def restart(self, loaded, *query):
        """Adds the time from a start after SIGTERM to the first answer to the note of the figures `loaded`."""
        self.server.stop()
        begin = time.monotonic()
        self.server.start(wait=False)
        wait_until("a query is answered", lambda: self.server.check_alive() and isinstance(
            self.server.ask("FT.SEARCH", "index", *query, "LIMIT", 0, 1, "DIALECT", 2), list), LIMIT_SECONDS)
        note = f"first answer {time.monotonic() - begin:.1f} s after a start"
        loaded["note"] = ", ".join(filter(None, [loaded.get("note"), note]))


def filters(turn):
    _, tags, ranges, both, alone, beside = turn.workload.phases
    categories, chance = max(1, turn.size // MATCHES), random.Random(1)
    turn.create("category TAG brand TAG price NUMERIC")
    loaded = turn.load(("HSET", f"doc:{n}", "category", f"c{chance.randrange(categories)}", "brand", f"b{n % 20}",
                        "price", chance.randrange(turn.size), "name", chance.randbytes(20).hex())
                       for n in range(turn.size))
    chance = random.Random(2)
    starts = [chance.randrange(max(1, turn.size - MATCHES)) for _ in range(QUERIES)]
    by_tag = [(f"@category:{{c{start % categories}}}",) for start in starts]
    by_range = [(f"@price:[{start} {start + MATCHES}]",) for start in starts]
    by_both = [(f"{tag} @price:[0 {turn.size // 20}]", "SORTBY", "price") for tag, in by_tag]
    figures = [loaded, *map(turn.search, (tags, ranges, both), (by_tag, by_range, by_both)), turn.run(alone)]
    background = replace(turn.with_file(tags, ()), seconds=beside.seconds)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        queries = pool.submit(turn.bench.drive, turn.workload, background, [turn.server])
        figures.append(turn.run(beside) | {"note": f"beside {queries.result()['rate']:,.0f} queries a second"})
    turn.restart(loaded, *by_tag[0])
    return figures


def groups(turn):
    chance, phase = random.Random(1), turn.workload.phases[1]
    turn.create("category TAG price NUMERIC")
    loaded = turn.load(("HSET", f"doc:{n}", "category", f"c{chance.randrange(1000)}", "price", chance.randrange(10_000))
                       for n in range(turn.size))
    request = "FT.AGGREGATE index * GROUPBY 1 @category REDUCE COUNT 0 REDUCE SUM 1 @price".split()
    assert sum(int(row[3]) for row in turn.call(*request)[1:]) == turn.size
    return [loaded, turn.run(turn.with_file(phase, [request]))]


def texts(turn):
    chance = random.Random(1)
    words = ["".join(chance.choices("abcdefghijklmnopqrstuvwxyz", k=chance.randint(4, 10))) for _ in range(50_000)]
    zipf = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))
    turn.create("body TEXT")
    loaded = turn.load(("HSET", f"doc:{n}", "body", " ".join(chance.choices(words, cum_weights=zipf, k=128)))
                       for n in range(turn.size))
    queries = [(f"{words[10 + n % 10]} {words[20 + n % 47]}",) for n in range(QUERIES)]
    figures = [loaded, turn.search(turn.workload.phases[1], queries)]
    turn.restart(loaded, *queries[0])
    return figures


@functools.cache
def embeddings(count):
    """Returns (vectors, queries, the set of the nearest vectors for each query).

    Like real embeddings, the vectors form overlapping clusters, and vary in far fewer directions than they have.
    """
    import numpy  # Only this workload needs it.
    generator = numpy.random.default_rng(1)
    centres = generator.standard_normal((100, 48), "float32")
    latent = centres[generator.integers(len(centres), size=count + QUERIES)]
    latent += generator.standard_normal(latent.shape, "float32")
    points = latent @ generator.standard_normal((latent.shape[1], DIMENSIONS), "float32")
    points += generator.standard_normal(points.shape, "float32")
    points /= numpy.linalg.norm(points, axis=1, keepdims=True)
    stored, queries = points[:count], points[count:]
    return stored, queries, [set(numpy.argpartition(-(stored @ query), PAGE)[:PAGE].tolist()) for query in queries]


def vectors(turn):
    stored, queries, nearest = embeddings(turn.size)
    kiwi = turn.side.is_kiwi
    if kiwi:
        turn.create(f"v VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE")
    loaded = turn.load((("HSET", f"doc:{n}", "v", v.tobytes()) if kiwi else
                        ("VADD", "index", "FP32", v.tobytes(), f"doc:{n}", "CAS") for n, v in enumerate(stored)),
                       variant=turn.side.name)

    def request(query, effort):
        if kiwi:
            return ("FT.SEARCH", "index", f"*=>[KNN {PAGE} @v $v EF_RUNTIME {effort}]", "NOCONTENT",
                    "PARAMS", 2, "v", query.tobytes(), "DIALECT", 2)
        return "VSIM", "index", "FP32", query.tobytes(), "COUNT", PAGE, "EF", effort

    for effort in EFFORTS:
        found = ({int(key[4:]) for key in turn.call(*request(query, effort))[-PAGE:]} for query in queries)
        recall = sum(len(keys & wanted) for keys, wanted in zip(found, nearest)) / (PAGE * QUERIES)
        if recall >= RECALL:
            break
    assert recall >= RECALL, f"{turn.side.name} reaches a recall of only {recall:.3f}"
    phase = turn.with_file(turn.workload.phases[1], (request(query, effort) for query in queries),
                           f"{turn.side.name}-{effort}")
    figures = [loaded, turn.run(phase) | {"note": f"recall {recall:.3f} with EF {effort}"}]
    if kiwi:  # Redis would replay its AOF, which takes as long as the load.
        turn.restart(loaded, *request(queries[0], effort)[2:-2])
    return figures


def turn(bench, workload, side, stack):
    """Returns {title of a phase: its figures}."""
    play = {f"search-{each.__name__}": each for each in (filters, groups, texts, vectors)}[workload.name]
    return dict(zip((phase.title for phase in workload.phases), play(Turn(bench, workload, side, stack))))
