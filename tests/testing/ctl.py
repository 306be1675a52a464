"""Runs kiwi-ctl."""
import os
import re
import signal
import subprocess

from testing import certificates, needs, paths
from testing.keys import KEY_FILE
from testing.ports import free_ctl_ports
from testing.resp import Client, as_dict
from testing.server import PROCESS_SECONDS
from testing.wait import wait_until


def ctl_command(*words, node=None):
    """Returns the command line of kiwi-ctl, addressed to the server `node` if one is given."""
    address = ["--node", f"127.0.0.1:{node.port}"] if node else []
    flags = certificates.client().cli_args() if node and node.tls else []
    return [paths.kiwi_ctl(), *address, *flags, *map(str, words)]


def ctl(*words, node=None, timeout=60, env=None):
    """Runs kiwi-ctl and returns the CompletedProcess. `env` adds to the environment."""
    return subprocess.run(ctl_command(*words, node=node), capture_output=True, text=True, timeout=timeout,
                          check=False, stdin=subprocess.DEVNULL, env=os.environ | (env or {}))


def traced(trace, command, *options):
    """Runs a command under strace. LeakSanitizer cannot work there."""
    needs.assert_declared("ptrace")
    return subprocess.run(["strace", "-f", "-y", "-o", trace, *options, *map(str, command)], check=False, timeout=60,
                          capture_output=True, env=os.environ | {"ASAN_OPTIONS": "detect_leaks=0"})


def on_raft_ports(servers, *words):
    """Returns a command line of kiwi-ctl for the servers' raft ports, and an environment with their secret and keys.

    A single server without that port is reached on its client port.
    """
    first = servers[0]
    addresses = [f"127.0.0.1:{server.raft_port}" for server in servers if "raft.port" in server.args]
    flags = certificates.node().cli_args() if first.tls else []
    names = {"KIWI_RAFT_SECRET": "raft.secret", "KIWI_KEY_FILE": KEY_FILE, "REDISCLI_AUTH": "requirepass"}
    env = {name: str(first.args[option]) for name, option in names.items() if option in first.args}
    return ["--node", f"127.0.0.1:{first.port}", *flags, *words, *addresses], env


def try_recover(servers, *args):
    """Runs `kiwi-ctl recover` on the servers, and returns the CompletedProcess."""
    words, env = on_raft_ports(servers, "recover", *args)
    return ctl(*words, env=env, timeout=120)


def recover(servers, *args):
    """Runs `kiwi-ctl recover --yes` on the servers, asserts that it succeeds, and returns its output."""
    return succeeded(try_recover(servers, "--yes", *args))


def refusal(result):
    """Asserts that a CompletedProcess has exit code 1, and returns its message."""
    assert result.returncode == 1, result
    return result.stderr


def succeeded(result):
    """Asserts that a CompletedProcess has exit code 0, and returns its output."""
    assert result.returncode == 0, f"{result.args}: exit code {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout


class Background:
    """A running subcommand of kiwi-ctl, with its output in `folder`. The end of a `with` block kills it."""

    def __init__(self, folder, node, subcommand, *words):
        self.log = folder / f"{subcommand}.log"
        with open(self.log, "wb") as out:
            self.process = subprocess.Popen(ctl_command(subcommand, *words, node=node), stdin=subprocess.DEVNULL,
                                            stdout=out, stderr=out)

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.kill()
        self.process.wait()
        print(self.said())

    def said(self):
        return self.log.read_text()

    def await_line(self, text):
        wait_until(f"kiwi-ctl says {text}", lambda: text in self.said() or self.process.poll() is not None)
        assert text in self.said()

    def wait(self):
        """Returns the exit code."""
        return self.process.wait(60)

    def finish(self):
        """Presses Ctrl-C, and returns the exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.wait()


class RunningImport(Background):
    def __init__(self, folder, node, *words):
        super().__init__(folder, node, "import", *words)

    def start_cutover(self):
        """Ends the following of --follow --cutover."""
        self.process.send_signal(signal.SIGUSR1)


class LocalCluster:
    """`kiwi-ctl cluster create` on free ports, with the logs in `folder`. Nodes are numbered from 0.

    `flags` go to kiwi-ctl, and `size` is the number of all nodes. `ports` starts an earlier cluster again.
    """

    def __init__(self, folder, *server_args, tls=False, flags=(), size=3, ports=None):
        self.killed = set()
        self.ports = ports or free_ctl_ports(size)
        self.folder = folder / f"extra{self.ports[0]}" if "--extra" in flags else folder
        self.folder.mkdir(exist_ok=True)
        self.out = self.folder / "kiwi-ctl.log"
        with open(self.out, "wb") as out:
            self.process = subprocess.Popen(
                [paths.kiwi_ctl(), "cluster", "create", "--dir", folder, *["--tls"] * tls, *map(str, flags),
                 "--ports", ",".join(map(str, self.ports)), "--", *server_args], stdout=out, stderr=out)

    def __enter__(self):
        def serving():
            assert self.process.poll() is None, self.said()
            return f"{len(self.ports)} nodes are running" in self.said()
        try:
            wait_until(f"{self.out} says that the nodes serve", serving)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *unused):
        """Stops the nodes one by one, because only then does kiwi-ctl report their exit codes."""
        try:
            for node in set(range(len(self.ports))) - self.killed:
                self._end(node, signal.SIGTERM, "exit code 0")
        finally:
            self.close()

    def close(self):
        self.process.terminate()
        self.process.wait(PROCESS_SECONDS)

    def kill(self, node):
        self.killed.add(node)
        self._end(node, signal.SIGKILL, "killed by signal 9")

    def _end(self, node, signal_number, outcome):
        exited = f"node {node + 1} has exited"
        assert exited not in self.said()
        os.kill(int(re.findall(r" pid=(\d+)", self.log(node))[-1]), signal_number)
        wait_until(exited, lambda: exited in self.said())
        assert f"{exited} ({outcome})" in self.said()

    def said(self):
        return self.out.read_text()

    def say(self, node, *command):
        with Client(self.ports[node], timeout=30) as client:
            return client.command(*command)

    def log(self, node):
        return (self.folder / f"node{node + 1}.log").read_text()

    def leader(self):
        return [as_dict(self.say(i, "RAFT.STATUS"))["role"] for i in range(3)].index("leader")
