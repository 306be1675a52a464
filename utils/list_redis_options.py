#!/usr/bin/env python3
"""Lists the options of the Redis and the Valkey in .cache/peers, for tests/unit/config/redis_options_test.cc.

Run deps/peers.sh first. Each line has a name, its default and some other values that the server accepts, separated by
tabs: all choices of an option, or the ends of its range.
"""
import pathlib
import re
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests"))
from testing import paths  # noqa: E402
from testing.ports import free_port  # noqa: E402
from testing.resp import Client  # noqa: E402

PEERS = paths.ROOT / ".cache" / "peers"
FOLDER = paths.ROOT / "tests" / "unit" / "config" / "redis_options"
# These values belong to the run of this script, or to the machine of the package.
LOCAL = {"port": "6379", "dir": "./", "bind": "* -::*", "pidfile": ""}


def connect(port):
    for _ in range(100):
        try:
            return Client(port)
        except OSError:
            time.sleep(0.1)
    sys.exit("the server does not start")


def defaults(binary):
    """No pattern matches a hidden option, so this also asks for every word in the program."""
    texts = re.findall(rb"[a-z][a-z0-9_-]{1,60}(?=\0)", binary.read_bytes())
    words = ["*", *sorted({text[start:] for text in texts for start in range(len(text))})]
    port, found = free_port(), {}
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(
            [binary, "--bind", "127.0.0.1", "--port", str(port), "--dir", folder], stdout=subprocess.DEVNULL) as server:
        try:
            with connect(port) as client:
                for start in range(0, len(words), 1000):
                    reply = [word.decode() for word in client.command("CONFIG", "GET", *words[start:start + 1000])]
                    found.update(zip(reply[::2], reply[1::2]))
        finally:
            server.terminate()
    return found | LOCAL


def other_values(binary, name):
    """Reads them from the errors about wrong values. The last flag stops a server that accepts one."""
    for wrong in "-999999999999", "0", "999999999999999":
        error = subprocess.run([binary, f"--{name}", wrong, "--no-such-option"], capture_output=True, text=True,
                               check=False).stderr
        if "'yes' or 'no'" in error:
            return ["yes", "no"]
        if choices := re.search(r"one of the following: (.*)", error):
            return choices[1].split(", ")
        if ends := re.search(r"between (-?\d+) and (-?\d+) inclusive", error):
            return list(ends.groups())
    return []


def main():
    FOLDER.mkdir(exist_ok=True)
    for peer in "redis", "valkey":
        binary = PEERS / peer / "bin" / f"{peer}-server"
        version = re.search(r"v=(\S+)", subprocess.check_output([binary, "--version"], text=True))[1]
        notice = f"# From {peer} {version}, by utils/list_redis_options.py. Do not edit."
        options = defaults(binary)
        lines = ["\t".join([name, options[name] or '""', *other_values(binary, name)]) for name in sorted(options)]
        (FOLDER / f"{peer}.tsv").write_text("\n".join([notice, *lines]) + "\n")
        # The package of Valkey has no sample file.
        if (sample := PEERS / peer / "etc" / f"{peer}.conf").exists():
            lines = [line for line in sample.read_text().splitlines() if line[:1].isalpha() and ".cache" not in line]
            (FOLDER / sample.name).write_text("\n".join([notice, *lines]) + "\n")


if __name__ == "__main__":
    main()
