"""Replaces the build of running nodes.

The newer build is kiwi-server-next, which is one feature level ahead and knows one more command, NEXTSET
(tests/integration/next_build.cc).
"""
from testing import paths
from testing.resp import info


def next_build():
    return paths.build_dir / "tests" / "integration" / "kiwi-server-next"


def feature_level(server):
    """Returns the level of the server's cluster."""
    with server.client() as client:
        return int(info(client, "raft")["raft_feature_level"])


def supported_level(server):
    """Returns the highest level that the server offers."""
    with server.client() as client:
        return int(info(client, "raft")["raft_feature_level_supported"])


def restart_with(server, binary):
    server.stop()
    server.binary = binary
    server.start()
