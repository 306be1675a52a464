"""Runs Podman with crun in its own namespaces, so that its bridges, firewall rules, mounts and processes end with it.

It needs neither cgroups nor systemd.
"""
import contextlib
import itertools
import os
import resource
import subprocess
import threading

from testing.debian import child_of, run
from testing.wait import join_all, wait_until

SECONDS = 120
# Podman would raise these limits, which needs a capability that root may lack.
LIMITS = {"nofile": resource.getrlimit(resource.RLIMIT_NOFILE)[1], "nproc": 4096}


class Podman:
    """Keeps all images, containers and volumes in `folder`. A `with` block runs the engine."""

    def __init__(self, folder):
        self._folder, self._socket = folder, folder / "socket"
        (folder / "storage.conf").write_text(
            f'[storage]\ndriver = "overlay"\ngraphroot = "{folder}/storage"\nrunroot = "{folder}/run"\n'
            '[storage.options.overlay]\nskip_mount_home = "true"\n')
        (folder / "containers.conf").write_text(f"""
            [containers]
            cgroups = "disabled"
            default_ulimits = {[f"{name}={limit}:{limit}" for name, limit in LIMITS.items()]}
            # No server answers for the name of a container that is absent.
            dns_options = ["timeout:1", "attempts:1"]
            log_driver = "k8s-file"
            [network]
            network_backend = "netavark"
            network_config_dir = "{folder}/networks"
            [engine]
            runtime = "crun"
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            lock_type = "file"
            """)
        # buildah reads these variables as well. It runs outside of the namespaces, because a build needs the network.
        self.environment = os.environ | {
            "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"), "CONTAINERS_CONF": str(folder / "containers.conf"),
            "BUILDAH_ISOLATION": "chroot", "DOCKER_HOST": f"unix://{self._socket}"}

    def __enter__(self):
        # crun refuses a mixture of both versions of cgroups, even if it is to use none.
        script = f"""mount -t tmpfs run /run
            mount -t cgroup2 -o ro none /sys/fs/cgroup
            ip link set lo up
            podman system service --time=0 unix://{self._socket} & wait"""
        with open(self._folder / "engine.log", "wb") as log:
            self._process = subprocess.Popen(
                ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", script],
                env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until("Podman listens", lambda: self._socket.exists() or self._process.poll() is not None, SECONDS)
        assert self._process.poll() is None, (self._folder / "engine.log").read_text()
        self._inside = ["nsenter", "--target", child_of(self._process.pid), "--net", "--mount", "--pid"]
        return self

    def __exit__(self, *unused):
        self._process.kill()
        self._process.wait()

    def __call__(self, *words, check=True):
        output = self.beside("podman", "--log-level=fatal", *words, check=check)
        # Netavark does not know that level.
        return output.replace("warning: invalid logging spec 'fatal', ignoring it", "").strip()

    def beside(self, *command, check=True, variables=None):
        """Runs a program of the host where it reaches the engine and its published ports."""
        return run(*self._inside, *command, env=self.environment | (variables or {}), check=check, timeout=5 * SECONDS)

    def healthy(self, container):
        return self("healthcheck", "run", container, check=False) == ""

    @contextlib.contextmanager
    def health_checks(self, containers):
        """Repeats the health checks during a `with` block. Podman would use systemd's timers for that."""
        def repeat():
            for name in itertools.takewhile(lambda _: not stopping.wait(0.5), itertools.cycle(containers)):
                self.healthy(name)
        stopping, thread = threading.Event(), threading.Thread(target=repeat)
        thread.start()
        try:
            yield
        finally:
            stopping.set()
            join_all([thread])
