"""Replaces the build of running nodes.

The newer build is kiwi-server-next, which is one feature level ahead and knows one more command, NEXTSET
(tests/integration/next_build.cc).
"""
from testing import paths


def next_build():
    return paths.build_dir / "tests" / "integration" / "kiwi-server-next"


def restart_with(server, binary):
    server.stop()
    server.binary = binary
    server.start()
