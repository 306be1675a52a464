"""Arguments above 2 MB pass through the log in pieces. limits/large_value_test.py tests the largest size."""
import random

from testing.cluster import wait_equal
from testing.resp import error_of, ok

VALUE = random.Random(1).randbytes((5 << 20) + 1)


def upload(node):
    before = node.status()["last_index"]
    assert node.command("MSET", "before", "a", "large", VALUE, "after", "b") == "OK"
    assert node.status()["last_index"] > before + 2, "the value was not split into several log entries"


def has_upload(node):
    return node.command("MGET", "before", "large", "after") == [b"a", VALUE, b"b"]


def test_an_upload_survives_a_kill(node):
    upload(node)
    assert has_upload(node)
    node.kill()
    node.start()
    assert has_upload(node)


def test_an_upload_through_a_follower_reaches_all_nodes(cluster):
    upload(cluster.followers()[0])
    for node in cluster.servers:
        assert has_upload(node)
    wait_equal(cluster.servers)


def test_a_full_cluster_admits_an_upload_like_any_write(cluster):
    element = b"e" * (3 << 20)
    for node in (cluster.leader(), cluster.followers()[0]):
        ok(node.command("CONFIG", "SET", "maxmemory", 0))
        ok(node.command("RPUSH", "jobs", element, element))
        ok(node.command("CONFIG", "SET", "maxmemory", "2mb"))
        assert error_of(node.command("RPUSH", "jobs", element)).startswith("OOM")
        assert node.command("LREM", "jobs", 1, element) == 1


def test_slowlog_and_monitor_show_an_upload_like_any_write(node, client):
    ok(client.command("CONFIG", "SET", "slowlog-log-slower-than", 0))
    ok(client.command("SET", "key", VALUE))
    assert client.command("SLOWLOG", "GET", 1)[0][3][2] == VALUE[:128] + b"... (%d more bytes)" % (len(VALUE) - 128)
    with node.client() as monitor:
        ok(monitor.command("MONITOR"))
        ok(client.command("SET", "key", "v" * len(VALUE)))
        assert monitor.read().count("v") == len(VALUE)
