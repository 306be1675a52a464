"""Probes for the privileges and tools that a test names in the marker `needs`, and that not every machine has."""
import functools
import os
import shutil
import subprocess

declared = None  # The needs of the running test, or None outside pytest.


def _succeeds(*command):
    return bool(shutil.which(command[0])) and subprocess.run(command, capture_output=True, check=False).returncode == 0


def _is_real_root():
    """The root of a default container can neither mount nor create a network."""
    return os.geteuid() == 0 and _succeeds("unshare", "--mount", "--net", "true")


PROBES = {
    "namespaces": lambda: _succeeds("unshare", "-rm", "mount", "-t", "tmpfs", "none", "/sys/fs/cgroup"),
    "root": _is_real_root,
    "fuse": lambda: _succeeds("sh", "-c", "test -c /dev/fuse && : <>/dev/fuse"),
    "ptrace": lambda: _succeeds("strace", "true"),
    "ccache": lambda: _succeeds("ccache", "--version"),
    "linters": lambda: _succeeds("clang-tidy-22", "--version") and _succeeds("mypy", "--version"),
}


@functools.cache
def is_met(need):
    return PROBES[need]()


def assert_declared(need):
    """Lets a machine that meets the need notice a forgotten marker."""
    assert declared is None or need in declared, f'this test lacks the marker needs("{need}")'
