"""Usage: jobs.py celery|rq work|produce

Runs a worker or a producer of Celery or RQ. programs.py describes the environment and the files."""
import itertools
import os
import select
import ssl
import sys

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

ADDRESSES = [("127.0.0.1", int(port)) for port in os.environ["PORTS"].split(",")]
SENTINEL = os.environ["MODE"] == "sentinel"
LOGIN = "{APP_USER}:{APP_PASSWORD}@".format_map(os.environ) if "APP_USER" in os.environ else ""
TLS = {"ssl_ca_certs": os.environ["TLS_CA"], "ssl_certfile": os.environ["TLS_CERT"],
       "ssl_keyfile": os.environ["TLS_KEY"], "ssl_cert_reqs": ssl.CERT_REQUIRED} if "TLS_CA" in os.environ else {}
SCHEME = "sentinel" if SENTINEL else "rediss" if TLS else "redis"
URLS = [f"{SCHEME}://{LOGIN}{host}:{port}" for host, port in ADDRESSES]
QUEUED_MAX = int(os.environ.get("QUEUED_MAX", 10))
PAUSE_SECONDS = 0.05
# The settings with which docs/guides/clients.md lets a worker survive a broken connection.
ADVISED = "ADVISED" in os.environ
RETRY = {"retry": Retry(ConstantBackoff(1), 60), "retry_on_error": [OSError]} if ADVISED else {}


def note(name, line):
    with open(name, "a") as file:
        file.write(f"{line}\n")


def run_job(number):
    note("done", number)


def connect(**options):
    return Sentinel(ADDRESSES).master_for("mymaster") if SENTINEL else redis.Redis.from_url(URLS[0], **TLS, **options)


class CeleryQueue:
    KEY = "celery"

    def __init__(self):
        from celery import Celery
        self.app = Celery(broker=";".join(URLS), broker_use_ssl=TLS)
        if SENTINEL:
            self.app.conf.broker_transport_options = {"master_name": "mymaster"}
        self.enqueue = self.app.task(name="run_job")(run_job).delay

    def work(self):
        self.app.worker_main(["worker", "--concurrency=1", *["--without-mingle"] * ADVISED])


class RqQueue:
    KEY = "rq:queue:default"

    def __init__(self):
        import rq
        self.queue = rq.Queue(connection=connect(**RETRY))

    def enqueue(self, number):
        self.queue.enqueue("jobs.run_job", number)

    def work(self):
        import rq
        rq.Worker([self.queue], connection=self.queue.connection).work(logging_level="WARNING")


def produce(queue):
    """Offers each number once, until the standard input ends."""
    connection = connect()
    for number in itertools.count():
        if select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
            return
        try:
            if connection.llen(queue.KEY) < QUEUED_MAX:
                queue.enqueue(number)
                note("accepted", number)
        except Exception as error:  # The test judges every error.
            note("errors", repr(error))


if __name__ == "__main__":
    library = {"celery": CeleryQueue, "rq": RqQueue}[sys.argv[1]]()
    library.work() if sys.argv[2] == "work" else produce(library)
