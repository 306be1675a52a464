"""kiwi-ctl import moves JSON documents: from the files of Redis, and from running servers."""
import json
import struct

import pytest

from persistence.random_state import sealed
from testing import paths
from testing.ctl import RunningImport, ctl, succeeded
from testing.migration import as_importer, managed_url
from testing.resp import encode, error_of, ok
from testing.server import Reference
from testing.suites import slow_except

# CBOR and its text. The second line has examples from RFC 8949, and the later ones have typed arrays.
DOCUMENTS = {
    "a2 6162 82f5f6 6161 62c3a9": '{"b":[true,null],"a":"é"}',
    "86 1bffffffffffffffff 3903e7 f9c400 f90001 fa47c35000 fb3ff199999999999a":
        "[18446744073709551615,-1000,-4.0,5.960464477539063e-8,100000.0,1.1]",
    "83 d840 42ff01 d848 42ff01 d84d 44feff0201": "[[255,1],[-1,1],[-2,258]]",
    "82 d847 48ffffffffffffffff d84f 48ffffffffffffffff": "[[18446744073709551615],[-1]]",
    "84 d854 42003e d855 440000c03f d856 489a9999999999b93f da00010000 42c0bf": "[[1.5],[1.5],[0.1],[-1.5]]",
}
# These have a name twice, a name that is a number, infinity, a cut string, and too many levels.
REFUSED = ["a2 6161 01 6161 02", "a1 01 02", "f97c00", "6561", "81" * 100_000 + "00"]


def module_data(cbor, version=4):
    """Returns the RDB encoding of a document, without its type."""
    data = bytes.fromhex(cbor)
    return bytes.fromhex("8145e25238df912c") + struct.pack(">BBBI", version, 5, 0x80, len(data)) + data + b"\0"


def rdb_file(values):
    entries = b"".join(b"\7\2k%d%s" % (i, value) for i, value in enumerate(values))
    return b"REDIS0012\xfe\0" + entries + b"\xff" + bytes(8)


def test_the_documents_of_redis_8_8_are_converted(node, tmp_path):
    values = list(map(module_data, DOCUMENTS))
    payload = sealed(b"\7" + values[0] + b"\x0c\0")
    assert "Bad data format" in error_of(node.command("RESTORE", "k", 0, payload))
    path = tmp_path / "appendonly.aof"
    path.write_bytes(rdb_file(values) + encode("RESTORE", "restored", 0, payload) +
                     encode("JSON.ARRAPPEND", "restored", "$.b", 1))
    succeeded(ctl("import", path, node=node))
    assert [node.command("JSON.GET", f"k{i}").decode() for i in range(len(values))] == list(DOCUMENTS.values())
    assert node.command("JSON.GET", "restored", "b") == b"[true,null,1]"


def test_documents_that_kiwi_cannot_read_are_listed(node, tmp_path):
    path = tmp_path / "dump.rdb"
    path.write_bytes(rdb_file([module_data("01"), module_data("01", version=5), *map(module_data, REFUSED)]))
    done = ctl("import", "--keep-going", path, node=node)
    assert done.returncode == 1 and done.stderr.count("not imported: ") == 1 + len(REFUSED), done
    assert "a JSON document in encoding 5" in done.stderr
    assert node.command("KEYS", "*") == [b"k0"]


@pytest.mark.parametrize("psync", slow_except(True, [True, False]), ids=["psync", "scan without DUMP"])
def test_an_import_follows_documents(node, start_node, tmp_path, psync):
    source = start_node()
    url = f"redis://127.0.0.1:{source.port}" if psync else managed_url([source], "dump")
    ok(source.command("JSON.SET", "k", "$", '{"z":[1,2.5],"a":{"y":null,"b":"é"}}'))
    with RunningImport(tmp_path, node, "--follow", url) as running:
        running.await_line("stop the writers")
        ok(source.command("JSON.ARRAPPEND", "k", "$.z", 3))
        ok(source.command("JSON.SET", "later", "$", "true"))
        assert running.finish() == 0 and "2 keys compared, 0 differences" in running.said(), running.said()
    assert node.command("JSON.GET", "k") == source.command("JSON.GET", "k")


def test_the_comparison_ignores_only_the_order_of_members(node, start_node, tmp_path):
    source = start_node()
    ok(source.command("JSON.MSET", "same", "$", '{"a":1,"b":[{"c":2,"d":3}]}', "other", "$", "[1,2]"))
    with RunningImport(tmp_path, node, "--follow", f"redis://127.0.0.1:{source.port}") as running:
        running.await_line("stop the writers")
        ok(as_importer(node).command("JSON.MSET", "same", "$", '{"b":[{"d":3,"c":2}],"a":1}', "other", "$", "[2,1]"))
        for key in ("same", "other"):
            assert source.command("EXPIRE", key, 10_000) == 1  # Only changed keys are compared again.
        assert running.finish() == 1 and "the key other" in running.said() and "the key same" not in running.said()


def test_a_large_document_is_imported_whole(node, start_node):
    source = start_node()
    ok(source.command("JSON.SET", "k", "$", json.dumps(["x" * (1 << 20)] * 3)))
    plan = succeeded(ctl("import", "--dry-run", f"redis://127.0.0.1:{source.port}", node=node))
    assert "types that Kiwi lacks: none" in plan and "modules that Kiwi lacks: none" in plan
    succeeded(ctl("import", f"redis://127.0.0.1:{source.port}", node=node))
    assert node.command("DEBUG", "DIGEST-VALUE", "k") == source.command("DEBUG", "DIGEST-VALUE", "k")


@pytest.mark.suite("applications")
def test_the_documents_of_kvrocks_are_imported(node):
    source = Reference(binary=paths.peer("kvrocks"))
    source.start(command=[source.binary, "--port", str(source.port), "--bind", "127.0.0.1", "--dir", source.folder])
    ok(source.command("JSON.SET", "k", "$", '{"z":[1,2.5],"a":{"y":null,"b":"é"}}'))
    succeeded(ctl("import", f"redis://127.0.0.1:{source.port}", node=node))
    assert node.command("JSON.GET", "k") == source.command("JSON.GET", "k")
