"""Starts the programs of this folder, and collects their verdicts."""
import collections
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import threading
from dataclasses import dataclass

from testing import certificates, paths
from testing.wait import wait_until

HERE = pathlib.Path(__file__).resolve().parent
ANSWER_SECONDS = 90
# `make verify SUITE=applications` installs these two.
REDISVL_PYTHON = paths.ROOT / ".cache" / "redisvl" / "bin" / "python"
PYTHON = ["/usr/bin/python3", "-B", HERE / "jobs.py"]
# Each entry has the command of the producer and that of the worker.
LIBRARIES = {"sidekiq": (["ruby", HERE / "jobs.rb"], ["sidekiq", "-c", "2", "-r", HERE / "jobs.rb"]),
             "celery": ([*PYTHON, "celery", "produce"], [*PYTHON, "celery", "work"]),
             "rq": ([*PYTHON, "rq", "produce"], [*PYTHON, "rq", "work"])}
STALL_SECONDS = 60  # A worker that runs no new job for this long is stuck.
LATE_SECONDS = 10  # A job counts as lost if it has not run this long after the last one.


@dataclass
class Program:
    script: str
    library: str
    mode: str  # see connections.js
    quick: bool = False  # Also runs outside `make verify SUITE=applications`.
    waits_for_node: bool = False  # Stays with a killed master until it returns.
    tls: bool = False


def tls_variables():
    own = certificates.client()
    return {"TLS_CA": own.ca, "TLS_CERT": own.cert, "TLS_KEY": own.key}


def command_of(script):
    """Returns the words that run a program. One in Go is compiled first."""
    if script.name == "redis_vl.py":
        return [REDISVL_PYTHON, script]
    if script.suffix != ".go":
        return ["node" if script.suffix == ".js" else "/usr/bin/python3", script]
    gopath = paths.ROOT / ".cache" / "go"  # deps/go_redis.sh fills it.
    binary = gopath / f"{script.stem}-{os.environ.get('PYTEST_XDIST_WORKER', 'main')}"
    subprocess.run([gopath / "tools" / "bin" / "go", "build", "-o", binary, script], check=True,
                   env={**os.environ, "GO111MODULE": "off", "CGO_ENABLED": "0", "GOPATH": str(gopath)})
    return [binary]


class Script:
    """A running program, see program.js. Each question must be answered in time."""

    def __init__(self, program, modules, ports, **variables):
        environment = {**os.environ, "NODE_PATH": str(modules), **variables}
        if program.tls:
            environment |= tls_variables()
        self.process = subprocess.Popen(
            [*command_of(HERE / program.script), program.library, program.mode, ",".join(map(str, ports))],
            env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, question):
        """Returns the answer, which has "failed" if the program has given up."""
        limit = threading.Timer(ANSWER_SECONDS, self.process.kill)
        limit.start()
        try:
            self.process.stdin.write(question + "\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            pass  # it has answered already
        line = self.process.stdout.readline()
        limit.cancel()
        return json.loads(line or json.dumps({"failed": f"no answer to '{question}'"}))

    def work(self):
        """Waits until the program has done its work again."""
        answer = self.ask("work")
        if "failed" in answer:
            raise RuntimeError(answer["failed"])

    def finish(self):
        """Ends the program, checks its verdict, and returns the errors that it has survived."""
        verdict = self.ask("end")
        print(json.dumps(verdict)[:1500])
        assert not (verdict.get("failed") or verdict["faults"] or verdict["unexpected"])
        return verdict["errors"]

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.kill()
        self.process.wait()


class JobQueue:
    """The producer and the worker of one library. A worker that exits is counted and started again.

    Both find their servers in the environment variables MODE (plain or sentinel) and PORTS, an ACL user, if any, in
    APP_USER and APP_PASSWORD, and their certificate in those of tls_variables(). They append lines to files in their
    working directory: the numbers of jobs to `accepted` and `done`, and the producer's exceptions to `errors`. So the
    verdict does not depend on the server under test.
    """

    libraries = LIBRARIES

    def __init__(self, name, folder, mode, ports, variables):
        self.name, self.folder = name, folder
        self.environment = os.environ | variables | {"MODE": mode, "PORTS": ",".join(map(str, ports))}
        self.exits = 0
        self.producer, self.worker = map(self.spawn, self.libraries[name])

    def spawn(self, command):
        (self.folder / self.name).mkdir(exist_ok=True)
        with open(self.folder / f"{self.name}.log", "ab") as log:
            return subprocess.Popen(command, cwd=self.folder / self.name, env=self.environment, stdin=subprocess.PIPE,
                                    stdout=log, stderr=log, start_new_session=True)

    def close(self):
        for process in (self.producer, self.worker):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate()

    def lines(self, name):
        path = self.folder / self.name / name
        return path.read_text().splitlines() if path.exists() else []

    def await_done(self, condition):
        def check():
            assert self.producer.poll() in (None, 0), f"the producer of {self.name} failed"
            if self.worker.poll() is not None:
                self.exits += 1
                self.worker = self.spawn(self.libraries[self.name][1])
            return condition(set(self.lines("done")))
        wait_until(f"{self.name} runs new jobs", check, STALL_SECONDS, pause=0.1)

    def await_progress(self):
        """Waits until a job has run that was offered after this call began."""
        offered = len(self.lines("accepted")) + 1
        self.await_done(lambda done: done.intersection(self.lines("accepted")[offered:]))

    def finish(self):
        """Stops the producer, lets the worker empty the queue, and returns the counts."""
        self.producer.communicate(timeout=STALL_SECONDS)
        accepted = self.lines("accepted")
        self.await_done(lambda done: accepted[-1] in done)
        with contextlib.suppress(TimeoutError):
            wait_until("all jobs have run", lambda: set(accepted) <= set(self.lines("done")), LATE_SECONDS, pause=0.1)
        runs = collections.Counter(self.lines("done"))
        return {"accepted": len(accepted), "lost": len(set(accepted) - set(runs)), "repeated": runs.total() - len(runs),
                "exits": self.exits, "errors": len(self.lines("errors"))}
