"""Three nodes with load, watched by a Prometheus of their own. All listen on loopback only."""
import json
import pathlib
import shutil
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

from testing import paths
from testing.ports import free_port
from testing.shards import Shards
from testing.wait import join_all, wait_until

RULES = paths.ROOT / "docs" / "alerts" / "kiwi.yml"


class Prometheus:
    """Scrapes the nodes of `cluster` as the job `kiwi` and evaluates docs/alerts/kiwi.yml.

    The shards of a sharded cluster are the jobs `kiwi-1`, `kiwi-2` and so on.
    """

    def __init__(self, cluster, interval="1s"):
        jobs = {"kiwi": cluster}
        if isinstance(cluster, Shards):
            jobs = {f"kiwi-{number}": shard for number, shard in enumerate(cluster.clusters, 1)}
        groups = [{"targets": [f"127.0.0.1:{node.metrics_port}" for node in group.servers], "labels": {"job": job}}
                  for job, group in jobs.items()]
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="kiwi-prometheus-"))
        self.port = free_port()
        config = {
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "kiwi", "static_configs": groups}],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(config))  # JSON is YAML
        self.log = self.folder / "log"
        self.process = None

    def __enter__(self):
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                ["prometheus", f"--config.file={self.folder}/prometheus.yml",
                 f"--storage.tsdb.path={self.folder}/data", f"--web.listen-address=127.0.0.1:{self.port}"],
                stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        wait_until("Prometheus is ready", self._ready, 60, 0.1)
        return self

    def _ready(self):
        if self.process.poll() is not None:
            raise RuntimeError(f"prometheus ended: {self.log.read_text()[-2000:]}")
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/-/ready", timeout=5) as answer:
                return answer.status == 200
        except OSError:
            return False

    def __exit__(self, *unused):
        self.process.terminate()
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(30)
        shutil.rmtree(self.folder, ignore_errors=True)

    def get(self, path, **parameters):
        """Returns the data of a response of the HTTP API, or raises with its error text."""
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=30) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            raise ValueError(f"{parameters}: {error.read().decode()}") from None

    def query(self, expression):
        """Returns [(labels, value)]."""
        return [(s["metric"], float(s["value"][1])) for s in self.get("query", query=expression)["result"]]

    def alerts(self, state="firing"):
        """Returns the names of the alerts in this state. An empty `state` selects all pending and firing ones.

        An alert that has a label for its condition goes by the condition's name.
        """
        return {a["labels"].get("name", a["labels"]["alertname"])
                for a in self.get("alerts")["alerts"] if state in ("", a["state"])}


class Load:
    """Reads, writes and a few errors through every node, a few hundred commands a second in all."""

    def __init__(self, cluster, pause=0.02):
        self.cluster, self.pause = cluster, pause
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._run, args=(server,), daemon=True) for server in cluster.servers]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *unused):
        self.stopping.set()
        join_all(self.threads)

    def _run(self, server):
        while not self.stopping.is_set():
            try:
                with server.client(timeout=30) as client:
                    self._talk(client, server.port)
            except OSError:  # the node is down
                time.sleep(0.2)

    def _talk(self, client, name):
        turn = 0
        while not self.stopping.is_set():
            turn += 1
            key = f"{name}:{turn % 1000}"
            client.pipeline([("SET", key, "x" * 100), ("GET", key), ("INCR", f"{name}:count")])
            client.command("HSET", f"{name}:hash", turn % 100, turn)
            if turn % 20 == 0:
                client.command("HGET", key, "field")  # WRONGTYPE
            time.sleep(self.pause)
