"""The demo's batch job, which redis-benchmark plays."""
import contextlib
import time
from collections.abc import Callable

from shell import Background, Failure, say, wait_until

# The arguments of redis-benchmark for each part of the job, by the command that the part sends.
PARTS = {"sort": "-c 100 sort sales limit 0 1",
         "hset": "-c 100 -P 100 -r 100000 hset row:__rand_int__ price 4"}
SALES = 50_000  # The length of the list that the job sorts.
RETRY_SECONDS = 2  # A breaker closes after a second without requests.


class Job(contextlib.ExitStack):
    """Floods `node` as the user "batch", until the end of a `with` block. Its output goes into `folder`."""

    def __init__(self, node, folder):
        super().__init__()
        self._node = node
        self._folder = folder
        self._parts = {}
        node.cli(f"rpush sales $(shuf -i 1-{SALES})")
        node.cli("acl setuser batch on '>secret' '~*' +@all")

    def start(self, name):
        """Starts one of PARTS, and waits until it makes progress."""
        self._launch(name)
        wait_until("the job makes progress", lambda: self.progress()[name])

    def run_until(self, what: str, condition: Callable[[], bool]) -> None:
        """Like wait_until, but keeps the job running meanwhile."""
        wait_until(what, lambda: self.progress() and condition())

    def run_for(self, seconds: float) -> None:
        """Like time.sleep, but keeps the job running meanwhile."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self._retry_refused_parts()
            time.sleep(0.05)

    def progress(self):
        """Returns how many commands of each started part the node has run. Raises Failure if a part has failed."""
        self._retry_refused_parts()
        stats = self._node.client.info("commandstats")
        return {name: stats.get(f"cmdstat_{name}", {}).get("calls", 0) for name in self._parts}

    def _launch(self, name: str) -> None:
        command = f"redis-benchmark -p {self._node.port} --user batch -a secret -q -n 1000000000 {PARTS[name]}"
        self._parts[name] = self.enter_context(Background(command, self._folder / f"{name}.log"))

    def _retry_refused_parts(self) -> None:
        """On a slow machine, the flood opens a circuit breaker, and redis-benchmark exits at the first error."""
        for name, part in self._parts.items():
            try:
                part.check_running()
            except Failure as failure:
                if "TRYAGAIN" not in str(failure):
                    raise
                say("A circuit breaker has refused the job, whose requests waited too long. It tries again in "
                    f"{RETRY_SECONDS} s, and the application has less competition meanwhile.")
                time.sleep(RETRY_SECONDS)
                self._launch(name)
