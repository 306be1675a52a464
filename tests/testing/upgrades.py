"""Replaces the build of running nodes.

The newer build is kiwi-server-next, which is one feature level ahead (tests/integration/next_build.cc). Its command
NEXTSET needs that level, and APPENDLEVEL appends the level at which it is applied to a string.
"""
from testing import paths
from testing.resp import info
from testing.wait import wait_until

HOLD = "raft.feature-level-max"
BASE_LEVEL = 3  # The level of version 0.12.
RELEASED_LEVEL = 4  # The level of version 0.13, which is the last release.
LEVEL = 5  # The level of kiwi-server.
VERSIONS = ("0.9", "0.10", "0.11", "0.12", "0.13")  # All releases.
BUILDS = paths.ROOT / ".cache" / "releases"  # deps/releases.sh builds them.
CHECKOUT = BUILDS / VERSIONS[-1]


def released(version):
    return BUILDS / version / "build" / "src" / "kiwi-server"


RELEASED = released(VERSIONS[-1])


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


def unpin(server):
    """Restarts a server with the newer build, and lets it offer that build's level."""
    server.args.pop(HOLD, None)
    restart_with(server, next_build())


def finalize_upgrade(server):
    """Unpins the last server of a cluster, and waits for the higher level."""
    unpin(server)
    wait_until("the level rises", lambda: feature_level(server) == LEVEL + 1)
