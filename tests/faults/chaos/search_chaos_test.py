"""Transactions move tokens between documents while a nemesis injects faults. A query must find each token exactly once.

Each move raises the token's serial number. A query must not find a lower number than was acknowledged, or than another
query had found, before it began. The holder of a token has a share of 1, so the SUM of the shares never changes.
"""
import collections
import contextlib
import json
import random
import threading
import time

import pytest

from runs import chosen_faults, start_under_nemesis
from testing.resp import RespError, ok, pairs
from testing.suites import by_depth, slow, smoke
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.probed

TOKENS = {"hashes": range(0, 4), "documents": range(4, 8)}
CREATE = ("FT.CREATE hashes ON HASH PREFIX 1 doc: SCHEMA holds TAG serial NUMERIC share NUMERIC",
          "FT.CREATE documents ON JSON PREFIX 1 doc: SCHEMA $.holds AS holds TAG $.serial AS serial NUMERIC")
DOCUMENTS = 5  # A token moves around among this many.
READERS = 4
TIMEOUT_SECONDS = 2
PAUSE_SECONDS = 0.02  # The mean pause between the requests of a client.
# A query may be refused, but no error may deny that its index exists.
REFUSALS = ("LOADING", "TRYAGAIN", "CLUSTERDOWN", "Timeout limit was reached")


class WrongAnswer(AssertionError):
    """A query has missed a token, found it twice, or found it where it no longer was."""


def holder(token, serial):
    return f"doc:{{{token}}}:{serial % DOCUMENTS}"


def put(token, serial, holds):
    fields = {"holds": holds, "serial": serial, "share": int(holds != "nothing")}
    if token in TOKENS["hashes"]:
        return "HSET", holder(token, serial), *(word for field in fields.items() for word in field)
    return "JSON.SET", holder(token, serial), "$", json.dumps(fields)


class SearchRun:
    def __init__(self, seed, shards, nodes, **faults):
        self.seed = seed
        self.nodes, self.nemesis, self.mover = start_under_nemesis(seed, shards, nodes, **faults)
        self.stop = self.mover.stop if self.mover else threading.Event()
        self.lock = threading.Lock()
        self.known = {token: 0 for tokens in TOKENS.values() for token in tokens}  # The highest serial numbers seen.
        self.wrong, self.counts = [], collections.Counter()
        send = self.nodes.command if shards > 1 else self.nodes.wait_serving().command
        for command in CREATE:
            ok(send(*command.split()))
        for token in self.known:
            ok(send(*put(token, 0, f"t{token}")))

    def note(self, what, token=None, serial=0):
        with self.lock:
            self.counts[what] += 1
            if token is not None:
                self.known[token] = max(self.known[token], serial)

    def repeat(self, name, step):
        """Calls step(client, chance) until the run ends. It may return an error, which ends its connection."""
        chance, moved = random.Random(f"{self.seed}-{name}"), ""
        while not self.stop.wait(PAUSE_SECONDS):
            try:
                servers = self.nodes.servers
                server = next((s for s in servers if moved.endswith(f":{s.port}")), chance.choice(servers))
                moved = ""
                with server.client(TIMEOUT_SECONDS) as client:
                    for _ in range(chance.randint(5, 100)):
                        if self.stop.wait(chance.expovariate(1 / PAUSE_SECONDS)):
                            break
                        if error := step(client, chance):
                            self.note(error.split()[0])
                            moved = error if error.startswith("MOVED") else ""
                            break
            except (OSError, RuntimeError):  # A node is down, or a fault changes the members meanwhile.
                self.note("no answer")

    def move(self, token, client, chance):
        """WATCH keeps a transaction whose outcome was unknown from taking effect after the next one."""
        counter = f"{{{token}}}:serial"
        replies = client.pipeline([("WATCH", counter), ("GET", counter), ("MULTI",)])
        if error := next((reply for reply in replies if isinstance(reply, RespError)), None):
            return error
        serial = int(replies[1] or 0)
        leave = chance.choice((put(token, serial, "nothing"), ("DEL", holder(token, serial))))
        both = chance.sample([leave, put(token, serial + 1, f"t{token}")], 2)
        replies = client.pipeline([*both, ("SET", counter, serial + 1), ("EXEC",)])
        if isinstance(replies[-1], list):
            self.note("moves", token, serial + 1)
        return next((reply for reply in replies if isinstance(reply, RespError)), None)

    def query(self, client, chance):
        index = chance.choice(list(TOKENS))
        tokens = chance.choice((TOKENS[index], [chance.choice(TOKENS[index])]))
        least = dict(self.known)
        # The shares of the hashes come from their index, and those of JSON from the documents.
        load = ("LOAD", 3, "$.share", "AS", "share") if index == "documents" else ()
        sums = chance.random() < 0.3
        reply = client.command(*(
            ("FT.AGGREGATE", index, "*", *load, "GROUPBY", 0, "REDUCE", "SUM", 1, "@share", "AS", "sum") if sums else
            ("FT.SEARCH", index, "@holds:{%s}" % "|".join(f"t{token}" for token in tokens), "RETURN", 2, "holds",
             "serial")))
        if isinstance(reply, RespError):
            if not reply.startswith(REFUSALS):
                self.wrong.append(reply)
            return reply
        if sums:
            if reply != [1, [b"sum", b"%d" % len(TOKENS[index])]]:
                self.wrong.append(f"the sum of {index} is {reply}")
            return None
        found = sorted((fields.get(b"holds", b"").decode(), key.decode(), int(fields.get(b"serial", -1)))
                       for key, fields in zip(reply[1::2], map(pairs, reply[2::2])))
        if reply[0] == len(found) == len(tokens) and all(
                (holds, key) == (f"t{token}", holder(token, serial)) and serial >= least[token]
                for token, (holds, key, serial) in zip(tokens, found)):
            for token, (_, _, serial) in zip(tokens, found):
                self.note("tokens found", token, serial)
        else:
            self.wrong.append(f"port {client.sock.getpeername()[1]} answers {reply} for {list(tokens)} after {least}")
        return None

    def check(self, disturb):
        """Runs the clients during disturb(), and then asks every node once more."""
        steps = [lambda *both, token=token: self.move(token, *both) for token in self.known] + [self.query] * READERS
        threads = [threading.Thread(target=self.repeat, args=each) for each in enumerate(steps)]
        threads += [self.mover] if self.mover else []
        for thread in threads:
            thread.start()
        try:
            disturb()
        finally:
            self.stop.set()
            join_all(threads)
        chance = random.Random(self.seed)

        def answers(server):
            with contextlib.suppress(ConnectionError), server.client() as client:  # A node that lags closes it.
                return not self.query(client, chance)
        for server in self.nodes.servers:
            wait_until(f"{server} answers", lambda: self.wrong or answers(server))
        print(f"clients: {dict(self.counts)}; faults: {dict(self.nemesis.count)}")
        if self.wrong:
            raise WrongAnswer("\n".join(self.wrong[:10]))
        assert min(self.known.values()) > DOCUMENTS and self.counts["tokens found"] > 0

    def check_under_faults(self, seconds):
        def disturb():
            begin = time.monotonic()
            while time.monotonic() < begin + seconds and not self.wrong:
                self.nemesis.round(lambda text: print(f"{time.monotonic() - begin:7.1f} s  {text}", flush=True))
            wanted = {token: serial + DOCUMENTS for token, serial in self.known.items()}
            wait_until("all tokens move again", lambda: all(self.known[token] > wanted[token] for token in wanted))
        self.check(disturb)
        assert not self.mover or "success" in self.mover.states.values()


@pytest.mark.parametrize("shards, nodes, seconds", [smoke(1, 3, 1), slow(1, 1, 15), slow(1, 3, 15), slow(2, 3, 15)])
def test_every_query_finds_each_token_once(seed, shards, nodes, seconds):
    SearchRun(seed, shards, nodes).check_under_faults(seconds)


@pytest.mark.slow
def test_a_stale_index_on_one_follower_is_noticed(seed):
    run = SearchRun(seed, shards=1, nodes=3)

    def plant():
        wait_until("queries find tokens", lambda: run.counts["tokens found"] > 20)
        ok(run.nodes.followers()[0].command("FAULT.INJECT", "stale-index"))
        wait_until("a query is wrong", lambda: run.wrong)
    with pytest.raises(WrongAnswer):
        run.check(plant)


@pytest.mark.suite("consensus")
@pytest.mark.parametrize("sharded", [False, True], ids=["cluster", "shards"])
def test_every_query_of_a_long_run_finds_each_token_once(seed, pytestconfig, sharded):
    option = pytestconfig.option
    run = SearchRun(seed, option.shards if sharded else 1, option.nodes, **chosen_faults(option))
    run.check_under_faults(option.seconds or by_depth(30, 60))
