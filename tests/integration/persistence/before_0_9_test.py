"""Development builds from before 0.9 had other formats. Their directories are refused, and an import moves their data.

before_0_9/<commit>.tar.xz is a directory that the build of that commit has written.
"""
import pathlib
import tarfile

import pytest

import golden_data
from testing.ctl import ctl, refusal, succeeded
from testing.resp import ok, pairs
from testing.server import Server
from testing.upgrades import released

COMMITS = ("a61c0374", "702d0d5e", "bb6e3900")
ADVICE = "import redis://OLD:PORT"
READS = {"string": ("GET",), "hash": ("HGETALL",), "list": ("LRANGE", 0, -1), "set": ("SORT", "ALPHA"),
         "zset": ("ZRANGE", 0, -1, "WITHSCORES"), "stream": ("XRANGE", "-", "+")}


def files_in(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def read_all(node):
    found = {}
    with node.client() as client:
        for db in (0, 3):
            ok(client.command("SELECT", db))
            for key in ok(client.command("KEYS", "*")):
                name, *words = READS[kind := client.command("TYPE", key)]
                value = ok(client.command(name, key, *words))
                found[db, key] = pairs(value) if kind == "hash" else value, ok(client.command("PEXPIRETIME", key))
    return found


@pytest.mark.parametrize("commit", COMMITS)
def test_the_directory_is_refused_untouched(commit, tmp_path):
    folder = tmp_path / "data"
    with tarfile.open(pathlib.Path(__file__).with_name("before_0_9") / f"{commit}.tar.xz") as archive:
        archive.extractall(folder)
    before = files_in(folder)
    for args in ({}, {"storage.backend": "rocksdb"}):
        assert ADVICE in Server(args, folder=folder).refused_start()
    for words in (("check", folder), ("salvage", folder, tmp_path / "salvaged")):
        assert ADVICE in refusal(ctl(*words)), words
    assert files_in(folder) == before


@pytest.mark.suite("durability", full=True)
@pytest.mark.heavy
@pytest.mark.parametrize("commit", COMMITS)
def test_an_import_moves_the_data(commit, start_node, node):
    old = start_node(binary=released(commit))
    with old.client() as client:
        for command in (*golden_data.before_checkpoint(), *golden_data.after_checkpoint()):
            client.command(*command)  # The build refuses what it lacks.
    old.kill()
    old.binary, build = node.binary, old.binary
    assert ADVICE in old.refused_start()
    old.binary = build
    expected = read_all(old.start())
    assert len(expected) > 500
    succeeded(ctl("import", f"redis://127.0.0.1:{old.port}", node=node))
    assert read_all(node) == expected
