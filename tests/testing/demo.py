"""Runs examples/demo, the program of `make demo`."""
import os
import signal
import subprocess
import sys

from testing import paths
from testing.ports import free_ctl_ports
from testing.wait import wait_until

SECONDS = 300


class Demo:
    """The demo on free ports, for the duration of a `with` block. Its working directory is `folder`/cwd."""

    def __init__(self, folder, *arguments, ports=None):
        self.ports = ports or free_ctl_ports(3)
        self.cwd = folder / "cwd"
        self.cwd.mkdir()
        self._log = folder / "demo.log"
        command = [sys.executable, paths.ROOT / "examples" / "demo" / "demo.py", "--kiwi-ctl", paths.kiwi_ctl(),
                   "--ports", ",".join(map(str, self.ports)), *arguments]
        environment = os.environ | {"PATH": f"{paths.reference('redis-cli').parent}:{os.environ['PATH']}"}
        with open(self._log, "wb") as log:
            self.process = subprocess.Popen(command, cwd=self.cwd, env=environment, stdout=log, stderr=log,
                                            start_new_session=True)

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.terminate()
        self.wait()
        print(self.said())

    def said(self):
        return self._log.read_text()

    def await_text(self, text):
        wait_until(f"the demo prints {text!r}", lambda: self.process.poll() is not None or text in self.said(), SECONDS)
        assert text in self.said()

    def press_ctrl_c(self):
        """Signals the whole process group, as a terminal does."""
        os.killpg(self.process.pid, signal.SIGINT)

    def wait(self):
        """Returns the exit code."""
        return self.process.wait(SECONDS)
