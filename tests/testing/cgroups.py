"""Real memory cgroups (v1 or v2) below that of the test, in which the kernel kills a server that takes too much."""
import contextlib
import os
import pathlib

from testing import needs


class MemoryCgroup:
    def __init__(self, folder):
        self.folder = folder
        self.is_v2 = (folder / "cgroup.controllers").exists()

    def set_limit(self, limit_bytes):
        """Limits the memory, and forbids swapping."""
        limit, swap = ("max", "swap.max") if self.is_v2 else ("limit_in_bytes", "swappiness")
        (self.folder / f"memory.{limit}").write_text(str(limit_bytes))
        if (self.folder / f"memory.{swap}").exists():
            (self.folder / f"memory.{swap}").write_text("0")

    def launcher(self):
        """Returns a value for Server.launcher that starts the server in this cgroup."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.folder / "cgroup.procs")]

    def unreclaimable_bytes(self):
        """Returns the usage without the page cache. Only v2 charges socket buffers."""
        stat = self._counters("memory.stat")
        if self.is_v2:
            return sum(stat.get(name, 0) for name in
                       ("anon", "shmem", "sock", "slab_unreclaimable", "kernel_stack", "pagetables"))
        return stat["rss"] + stat["shmem"] + int((self.folder / "memory.kmem.usage_in_bytes").read_text())

    def kills(self):
        return self._counters("memory.events" if self.is_v2 else "memory.oom_control")["oom_kill"]

    def _counters(self, file):
        return {name: int(value) for name, value in map(str.split, (self.folder / file).read_text().splitlines())}


@contextlib.contextmanager
def memory_cgroups(count, limit_bytes):
    """Yields new cgroups. Their processes must have ended when the block does."""
    needs.assert_declared("root")
    with contextlib.ExitStack() as stack:
        def create(name):
            folder = own / f"kiwi-{os.getpid()}-{name}"
            folder.mkdir()
            stack.callback(folder.rmdir)
            return folder

        own = _own_cgroup()
        control = own / "cgroup.subtree_control"
        if control.exists() and "memory" not in control.read_text().split():
            # In v2, only a cgroup without processes can pass a controller on to its children.
            leaf = create("tests")
            stack.callback(_move_processes, leaf, own)
            _move_processes(own, leaf)
            control.write_text("+memory")
            stack.callback(control.write_text, "-memory")
        groups = [MemoryCgroup(create(number)) for number in range(count)]
        for group in groups:
            group.set_limit(limit_bytes)
        yield groups


def _own_cgroup():
    paths = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in paths:
        return pathlib.Path(f"/sys/fs/cgroup/memory{paths['memory']}")
    own = pathlib.Path(f"/sys/fs/cgroup{paths.get('', '')}")
    if "memory" not in (own / "cgroup.controllers").read_text().split():
        raise OSError(f"{own} has no memory controller")
    return own


def _move_processes(source, target):
    for pid in (source / "cgroup.procs").read_text().split():
        with contextlib.suppress(ProcessLookupError):
            (target / "cgroup.procs").write_text(pid)
