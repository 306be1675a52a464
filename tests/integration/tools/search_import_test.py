"""kiwi-ctl import recreates the search indexes of its source."""
import string
import struct

import pytest

from testing import paths
from testing.ctl import RunningImport, ctl, succeeded
from testing.migration import managed_url
from testing.resp import as_dict, info, ok
from testing.server import Reference
from testing.suites import slow_except
from testing.wait import wait_until

HASHES = ("hashes PREFIX 2 a: b: LANGUAGE german SCORE 0.5 STOPWORDS 1 der SCHEMA t AS tag TAG SEPARATOR ; "
          "CASESENSITIVE INDEXEMPTY x TEXT WEIGHT 2 NOSTEM SORTABLE UNF g GEO INDEXMISSING n NUMERIC SORTABLE NOINDEX")
DOCUMENTS = ("documents ON JSON SCHEMA $.t AS t TAG $.v AS v VECTOR HNSW 14 TYPE FLOAT32 DIM 2 DISTANCE_METRIC IP "
             "M 8 EF_CONSTRUCTION 50 EF_RUNTIME 20 EPSILON 0.5")


def create(server, definition):
    ok(server.command("FT.CREATE", *definition.split()))


def definitions(server):
    infos = {name: as_dict(server.command("FT.INFO", name)) for name in server.command("FT._LIST")}
    return {name: [fields.get(part) for part in ("index_definition", "attributes", "stopwords_list")]
            for name, fields in infos.items()}


@pytest.mark.parametrize("sharded", slow_except(False, [False, True]), ids=["one node", "shards"])
def test_a_cutover_leaves_the_indexes_of_the_source(start_node, start_shards, tmp_path, sharded):
    source = start_node()
    target = start_shards(2).leader(1) if sharded else start_node()
    for definition in (HASHES, "dropped SCHEMA n NUMERIC", "documents SCHEMA n NUMERIC"):
        create(source, definition)
    create(target, "hashes SCHEMA replaced TAG")
    for n in range(10):
        source.command("HSET", f"a:{n}", "t", "x;y")
    with RunningImport(tmp_path, target, "--cutover", "--follow", "--no-watch",
                       f"redis://127.0.0.1:{source.port}") as running:
        running.await_line("starts the cutover")
        assert definitions(target) == definitions(source)
        for name in ("dropped", "documents"):
            ok(source.command("FT.DROPINDEX", name))
        create(source, DOCUMENTS)
        running.start_cutover()
        assert running.wait() == 0, running.said()
    assert definitions(target) == definitions(source)
    assert "ef_runtime" in as_dict(target.command("FT.INFO", "documents"))["attributes"][1]
    assert target.command("FT.SEARCH", "hashes", "@tag:{y}", "LIMIT", 0, 0) == [10]


def test_indexes_that_cannot_be_read_stop_the_import(node, start_node):
    source = start_node()
    create(source, HASHES)
    source.command("SET", "k", 1)
    url = managed_url([source], "ft.info")
    done = ctl("import", url, node=node)
    assert done.returncode == 1 and "not imported: the index hashes: NOPERM" in done.stderr, done
    assert node.command("DBSIZE") == 0
    done = ctl("import", "--keep-going", url, node=node)
    assert done.returncode == 1 and done.stderr.count("not imported: ") == 1 and node.command("DBSIZE") == 1, done


def test_the_plan_counts_the_memory_of_indexes(start_node):
    source = start_node()
    create(source, "vectors SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1024 DISTANCE_METRIC L2")
    with source.client() as client:
        client.pipeline([("HSET", n, "v", bytes(4096)) for n in range(1000)])
        wait_until("the index is built", lambda: info(client, "search")["search_documents"] == "1000")
        keys = int(info(client, "memory")["used_memory_dataset"])
    done = ctl("import", "--dry-run", f"redis://127.0.0.1:{source.port}", node=start_node({"maxmemory": keys * 3 // 2}))
    assert done.returncode == 1 and "maxmemory" in done.stderr, done


def test_the_rdb_data_of_search_modules_is_skipped(node, tmp_path):
    def module_data(name):
        letters = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"
        module_id = sum(letters.index(letter) << (58 - 6 * i) for i, letter in enumerate(name))
        return b"\xf7\x81" + struct.pack(">Q", module_id) + b"\2\1\2\1\0"

    path = tmp_path / "dump.rdb"
    modules = b"".join(map(module_data, ("ft_index0", "scdtype00", "Vk-Search")))
    path.write_bytes(b"REDIS0011" + modules + b"\xfe\0\0\1k\1v\xff" + bytes(8))
    done = ctl("import", path, node=node)
    assert done.returncode == 0 and "search indexes are not read from RDB data" in done.stderr, done
    assert node.command("KEYS", "*") == [b"k"]


@pytest.mark.suite("applications")
def test_the_indexes_of_kvrocks_are_imported(node):
    source = Reference(binary=paths.peer("kvrocks"))
    source.start(command=[source.binary, "--port", str(source.port), "--bind", "127.0.0.1", "--dir", source.folder])
    create(source, "documents ON JSON PREFIX 1 k SCHEMA t TAG SEPARATOR | CASESENSITIVE n NUMERIC")
    create(source, "vectors SCHEMA v VECTOR HNSW 6 TYPE FLOAT64 DIM 3 DISTANCE_METRIC L2")
    ok(source.command("JSON.SET", "k", "$", '{"t":"a|B","n":2}'))
    url = f"redis://127.0.0.1:{source.port}"
    succeeded(ctl("import", url, node=node))
    assert "FLOAT64" in str(node.command("FT.INFO", "vectors"))
    assert node.command("FT.SEARCH", "documents", "@t:{B} @n:[2 2]", "NOCONTENT") == [1, b"k"]
    assert node.command("FT.SEARCH", "documents", "@t:{b}") == [0]
