"""Arguments above 2 MB pass through the log in pieces. limits/large_value_test.py tests the largest size."""
import random

from testing.cluster import wait_equal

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
