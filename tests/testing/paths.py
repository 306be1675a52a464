"""Locations of the repository and of the programs that tests run."""
import functools
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
REFERENCE = ROOT / ".cache" / "valkey"  # The source tree of the reference server.
build_dir = ROOT / "build"  # pytest replaces it with --build-dir.


def kiwi_server():
    return build_dir / "src" / "kiwi-server"


def kiwi_ctl():
    return build_dir / "src" / "kiwi-ctl"


@functools.cache
def is_sanitized():
    """Returns true if the server is built with AddressSanitizer or ThreadSanitizer.

    `make check` collects the tests before there is a server.
    """
    return kiwi_server().exists() and bool(re.search(rb"__[at]san_init", kiwi_server().read_bytes()))


def peer(name):
    """Returns the path of current "redis", "valkey", "kvrocks" or "seaweedfs", or of a version such as "redis-7.0"."""
    program = {"kvrocks": "kvrocks", "seaweedfs": "weed"}.get(name, f"{name.partition('-')[0]}-server")
    path = ROOT / ".cache" / "peers" / name / "bin" / program
    if not path.exists():
        raise FileNotFoundError(f"{path} is missing; deps/peers.sh installs it")
    return path


def reference(program):
    """Returns the path of a program of the pinned Valkey, such as valkey-cli or its other name, redis-cli."""
    path = REFERENCE / "src" / program
    if not path.exists():
        raise FileNotFoundError(f"{path} is missing; deps/reference.sh builds it")
    return path
