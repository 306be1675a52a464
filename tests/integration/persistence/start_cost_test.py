"""A start checks the whole log and replays it. It does not read all of it a third time to find the newest users."""
import pathlib
import re

from testing.cluster import STEADY
from testing.resp import error_of, ok
from testing.wait import wait_until

VALUE = bytes(64 << 10)


def write_megabytes(client, count):
    for _ in range(count):
        assert client.pipeline([("SET", "key", VALUE)] * 16) == ["OK"] * 16


def test_a_start_reads_the_log_twice(start_node):
    megabytes = 96
    node = start_node({"raft.fsync": "no", "raft.log-cache-bytes": "64kb", "raft.checkpoint-bytes": "256mb"})
    write_megabytes(node.client(), megabytes)
    node.kill()
    node.start()
    read = int(re.search(r"rchar: (\d+)", pathlib.Path(f"/proc/{node.process.pid}/io").read_text())[1])
    assert read >> 20 < 3 * megabytes  # The newest segment is read more often.


def test_a_member_without_a_majority_finds_the_newest_users_in_its_log(start_cluster):
    cluster = start_cluster(STEADY)
    member = cluster.wait_serving()
    admin = member.client()
    for password in ("old", "new"):
        write_megabytes(admin, 2)
        ok(admin.command("ACL", "SETUSER", "reader", "reset", "on", f">{password}", "+@all"))
    for server in cluster.servers:
        server.kill()
    member.start(wait=False)
    wait_until("the member answers", lambda: member.ask("RAFT.STATUS"))
    with member.client() as client:
        error_of(client.command("AUTH", "reader", "old"))
        ok(client.command("AUTH", "reader", "new"))
