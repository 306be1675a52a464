"""File systems on which a failed rename deletes its target, as Linux's SMB client does if the target is open."""
import subprocess

import pytest

from testing.server import Server

RENAME = r"""
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// Deletes an existing target whose name contains $KIWI_LOST_TARGET, and fails.
int rename(const char* from, const char* to) {
  if (strstr(strrchr(to, '/') ?: to, getenv("KIWI_LOST_TARGET")) == NULL || unlink(to) != 0)
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
  errno = EACCES;
  return -1;
}
"""


def command_with_bad_rename(server, tmp_path, target):
    library = tmp_path / "rename.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=RENAME, text=True, check=True)
    return ["env", f"LD_PRELOAD={library}", f"KIWI_LOST_TARGET={target}", "ASAN_OPTIONS=verify_asan_link_order=0",
            *server.command_line()]


def test_a_node_refuses_a_folder_that_cannot_replace_open_files(tmp_path):
    server = Server({})
    server.folder.mkdir(exist_ok=True)
    for flags in ([], ["--check-config"]):
        said = server.refused_start(command_with_bad_rename(server, tmp_path, "") + flags)
        assert "cannot replace an open file" in said and "SMB" in said, said


@pytest.mark.parametrize("target", ["checkpoint", "dump.rdb"])
def test_a_rename_that_deletes_its_target_loses_no_file(tmp_path, target):
    server = Server({})
    server.start(command=command_with_bad_rename(server, tmp_path, target))
    for count in range(1, 4):
        assert server.command("INCR", "count") == count
        assert server.command("SAVE") == "OK"
        assert list(server.folder.rglob(target))
    server.kill()
    assert server.start().command("GET", "count") == b"3"
