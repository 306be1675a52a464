"""Stands in for a container engine: bubblewrap gives a process its files, and `ip netns` its own address."""
import contextlib
import os
import signal
import subprocess

from testing.debian import child_of, run

SECONDS = 120


class Network:
    """A bridge that connects named hosts, and nothing else. `hosts_file` holds their addresses."""

    def __init__(self, names, hosts_file):
        self.addresses = {name: f"192.0.2.{number}" for number, name in enumerate(names, 1)}
        self.hosts_file = hosts_file
        hosts_file.write_text("127.0.0.1 localhost\n" + "".join(f"{self.addresses[name]} {name}\n" for name in names))
        with contextlib.ExitStack() as self._cleanup:
            for name in ("bridge", *names):
                run("ip", "netns", "add", self._namespace(name))
                self._cleanup.callback(run, "ip", "netns", "delete", self._namespace(name))
            self._ip("bridge", "link add name br0 up type bridge")
            for name, address in self.addresses.items():
                self._ip(name, f"link add eth0 type veth peer {name} netns {self._namespace('bridge')}",
                         f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up")
                self._ip("bridge", f"link set {name} master br0 up")
            self._cleanup = self._cleanup.pop_all()

    def close(self):
        self._cleanup.close()

    def on(self, name):
        """Returns the words that run a command on a host."""
        return ["nsenter", f"--net=/run/netns/{self._namespace(name)}"]

    @staticmethod
    def _namespace(name):
        return f"kiwi-{os.getpid()}-{name}"

    def _ip(self, name, *commands):
        for command in commands:
            run("ip", "-n", self._namespace(name), *command.split())


class Container:
    """Runs commands as process 1 in the read-only files of an image, as its user and without capabilities.

    `image` has `root` and Docker's `config`. `mounts` maps paths in the container to those of the host.
    """

    def __init__(self, image, network, name, environment, mounts):
        self.process = None
        self._log = network.hosts_file.with_name(f"{name}.log")
        self._environment = dict(entry.split("=", 1) for entry in image.config["Env"]) | environment
        self._health_check = image.config["Healthcheck"]["Test"][1]
        user, group = image.config["User"].split(":")
        binds = {"/": image.root, "/etc/hosts": network.hosts_file} | mounts
        for target in mounts:  # bubblewrap would create these folders for root alone.
            (image.root / target.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
        self._prefix = [*network.on(name), "bwrap", "--unshare-pid", "--as-pid-1",
                        *(word for target, source in binds.items() for word in ("--bind", source, target)),
                        "--proc", "/proc", "--dev", "/dev", "--remount-ro", "/", "--chdir", image.config["WorkingDir"],
                        "setpriv", "--reuid", user, "--regid", group, "--clear-groups", "--bounding-set=-all"]

    def start(self, command):
        with open(self._log, "ab") as log:
            self.process = subprocess.Popen([*self._prefix, *command], env=self._environment,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def run(self, *command):
        return run(*self._prefix, *command, env=self._environment, check=False)

    def healthy(self):
        assert self.process.poll() is None, self._log.read_text()
        return self.run("sh", "-c", f"{self._health_check} >/dev/null && echo healthy") == "healthy"

    def stop(self, by=signal.SIGTERM):
        """Sends a signal to process 1, if that still runs, and returns its exit code."""
        if self.process.poll() is None and (first := child_of(self.process.pid)):
            os.kill(first, by)
        return self.process.wait(SECONDS)
