#!/usr/bin/python3
"""A shop with expiring sessions, a cache and a queue, which survives a failover (docs/guides/start.md)."""
import argparse
import collections
import concurrent.futures
import itertools
import json
import os
import secrets
import signal
import threading
import time

import redis

SESSION_SECONDS = 30
CACHE_SECONDS = 60
RETRY_SECONDS = 60
RECEIPT_SECONDS = 600  # A receipt must outlive all retries of its write.
DATABASE = {"tea": 4, "cake": 6, "jam": 3}


class Kiwi:
    """A connection to any node that works. Each thread needs its own."""

    def __init__(self, addresses):
        self._nodes = collections.deque(
            (address, redis.from_url(f"redis://{address}", password=os.environ.get("CLIENT_PASSWORD"),
                                     socket_connect_timeout=1, socket_timeout=5, decode_responses=True))
            for address in addresses)

    def call(self, *command):
        """Sends a command that is safe to repeat, and retries it on the next node after a failure."""
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            address, node = self._nodes[0]
            try:
                return node.execute_command(*command)
            # ConnectionError includes -LOADING, the reply of a node that has no quorum.
            except (redis.ConnectionError, redis.TimeoutError) as error:
                if isinstance(error, redis.AuthenticationError) or time.monotonic() > deadline:
                    raise
                say(f"{address} is unavailable, trying the next node")
                self._nodes.rotate(-1)
                time.sleep(0.2)

    def once(self, name, *command):
        """Sends a write that must not be repeated. A retry with the same name gets the first reply."""
        return self.call("ONCE", f"receipt:{name}", RECEIPT_SECONDS, *command)


def say(line):
    print(f"{line}\n", end="", flush=True)  # A single write keeps the lines of two threads apart.


def log_in(kiwi, user):
    """Returns the token of a new session, which Kiwi deletes when it expires."""
    token = secrets.token_hex(16)
    kiwi.call("SET", f"session:{token}", user, "EX", SESSION_SECONDS)
    say(f"{user} logs in")
    return token


def price_of(kiwi, item):
    """Returns the price from the cache, or else from the database."""
    price = kiwi.call("GET", f"price:{item}")
    if price is None:
        say(f"cache miss for {item}")
        price = DATABASE[item]
        kiwi.call("SET", f"price:{item}", price, "EX", CACHE_SECONDS)
    return int(price)


def place_orders(kiwi, stopping):
    """Plays a customer until `stopping` is set. Returns the number of orders that Kiwi has acknowledged."""
    token = log_in(kiwi, "ada")
    for number, item in enumerate(itertools.cycle(DATABASE), 1):
        while (user := kiwi.call("GET", f"session:{token}")) is None:
            say("the session has expired")
            token = log_in(kiwi, "ada")
        order = {"id": secrets.token_hex(16), "number": number, "user": user, "item": item,
                 "price": price_of(kiwi, item)}
        kiwi.once(f"place:{order['id']}", "LPUSH", "orders", json.dumps(order))
        if stopping.wait(0.25):
            return number


def ship_orders(kiwi, customer):
    """Works off the queue until it is empty and the future `customer` is done."""
    while True:
        closing = customer.done()
        # An order stays in "packing" until it is shipped, so neither a lost reply nor a crash loses it.
        kiwi.call("BLMOVE", "orders", "packing", "RIGHT", "LEFT", 0.5)
        jobs = kiwi.call("LRANGE", "packing", 0, -1)
        if closing and not jobs:
            return
        for job in reversed(jobs):
            order = json.loads(job)
            kiwi.once(f"ship:{order['id']}", "INCR", "shipped")
            kiwi.call("LREM", "packing", 1, job)
            say("shipped order {number}: {item} for {user}, ${price}".format_map(order))


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog="The password is read from CLIENT_PASSWORD.")
    parser.add_argument("nodes", nargs="+", metavar="HOST:PORT")
    nodes = parser.parse_args().nodes
    kiwi = Kiwi(nodes)
    shipped_before = int(kiwi.call("GET", "shipped") or 0)

    stopping = threading.Event()
    signal.signal(signal.SIGINT, lambda *_: stopping.set())
    with concurrent.futures.ThreadPoolExecutor() as threads:
        customer = threads.submit(place_orders, Kiwi(nodes), stopping)
        try:
            ship_orders(kiwi, customer)
        finally:
            stopping.set()
    say(f"orders placed: {customer.result()}, shipped: {int(kiwi.call('GET', 'shipped')) - shipped_before}")


if __name__ == "__main__":
    main()
