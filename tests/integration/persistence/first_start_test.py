"""A first start is cheap."""
import pathlib
import re

from testing.wait import wait_until


def test_a_fresh_server_writes_little(node):
    wait_until("the log has its spare file", lambda: len(list(node.folder.glob("log/*.segment"))) >= 2)
    written = re.search(r"wchar: (\d+)", pathlib.Path(f"/proc/{node.process.pid}/io").read_text())
    assert int(written[1]) < 1 << 20
