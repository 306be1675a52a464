"""Makes the Debian package, and minimal Debian systems to install it in. These functions need root."""
import functools
import os
import pathlib
import platform
import shutil
import subprocess

from testing import paths


def run(*command, check=True, **options):
    """Returns what the command prints, without white space at the ends. With `check`, it must exit with 0."""
    done = subprocess.run(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, check=False, **options)
    assert not check or done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout[-6000:]}"
    return done.stdout.strip()


def child_of(pid):
    """Returns the id of the first child of a process, or None if it has none."""
    found = run("pgrep", "--oldest", "--parent", pid, check=False)
    return int(found) if found else None


@functools.cache
def package():
    """Returns the path of a package of the build under test."""
    return pathlib.Path(run(paths.ROOT / "utils/deploy/package.sh", paths.build_dir).splitlines()[-1])


def minimal_root():
    """Returns a minimal system of the host's release. It is kept in .cache, so callers change only copies."""
    assert os.geteuid() == 0, "this test needs root"
    root = paths.ROOT / ".cache" / "roots" / platform.freedesktop_os_release()["VERSION_CODENAME"]
    if not root.exists():
        unfinished = root.with_suffix(".new")
        shutil.rmtree(unfinished, ignore_errors=True)
        unfinished.mkdir(parents=True)
        run(paths.ROOT / "utils/minimal_root.sh", root.name, unfinished)
        unfinished.rename(root)
    return root
