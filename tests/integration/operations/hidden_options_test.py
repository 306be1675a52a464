"""Options that exist only for tests work under their exact names, but are never listed or suggested."""
import subprocess

from testing import paths
from testing.resp import ok
from testing.server import ConfiguredServer, refused_start

HIDDEN = "raft.checksum-interval-ms"


def test_config_get_shows_a_hidden_option_only_by_its_exact_name(node):
    assert node.command("CONFIG", "GET", HIDDEN)[::2] == [HIDDEN.encode()]
    assert node.command("CONFIG", "GET", "raft.checksum-interval-*") == []
    listed = node.command("CONFIG", "GET", "*")[::2]
    assert b"raft.fsync" in listed and HIDDEN.encode() not in listed and b"key-load-delay" not in listed


def test_rewrite_preserves_hidden_options():
    node = ConfiguredServer("[raft]\nstorage-retry-ms = 123\n").start()
    ok(node.command("CONFIG", "SET", HIDDEN, 456))
    ok(node.command("CONFIG", "REWRITE"))
    node.stop()
    assert "rest-ms" not in node.file.read_text(), "a hidden option that nobody has set stays out of the file"
    assert node.start().command("CONFIG", "GET", HIDDEN, "raft.storage-retry-ms")[1::2] == [b"456", b"123"]


def test_hidden_options_are_neither_printed_nor_suggested():
    printed = subprocess.check_output([paths.kiwi_server(), "--print-config"], text=True)
    assert "fsync = always" in printed and "checksum-interval-ms" not in printed
    for mistyped in ("--raft.checksum-intervl-ms", "--raft.checksum-period-ms"):
        refusal = refused_start(mistyped, 1)
        assert "unknown option" in refusal and HIDDEN not in refusal
