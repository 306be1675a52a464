"""Follows the first step of docs/guides/add-a-storage-backend.md in a copy of the tree, without compiling it."""
import re
import shutil
import subprocess

from check_layers import ROOT

GUIDE = ROOT / "docs" / "guides" / "add-a-storage-backend.md"


def test_the_cmake_lines_of_the_guide_link_a_server_with_the_new_library(tmp_path):
    tree, prefix, build = tmp_path / "tree", tmp_path / "prefix", tmp_path / "build"
    shutil.copytree(ROOT / "examples", tree / "examples")
    # The build keeps the source of Lua in .cache, unless the system has a suitable library.
    for name in (".cache", "CMakeLists.txt", "conf", "deps", "src", "tests", "utils"):
        (tree / name).symlink_to(ROOT / name)
    header, library = prefix / "include" / "mine.h", prefix / "lib" / "libmine.so"
    for file in (header, library):
        file.parent.mkdir(parents=True)
        file.touch()

    text = GUIDE.read_text()
    subprocess.run(re.search(r"^cp .*", text, re.M)[0].split(), cwd=tree, check=True)
    (tree / "examples/storage_mine/CMakeLists.txt").write_text(re.search(r"```cmake\n(.*?)```", text, re.S)[1])
    subprocess.run(["cmake", "-G", "Ninja", "-S", tree, "-B", build, f"-DCMAKE_PREFIX_PATH={prefix}"], check=True)

    commands = subprocess.check_output(["ninja", "-C", build, "-t", "commands", "kiwi-server-mine"], text=True)
    assert str(header.parent) in commands
    assert "-lmine" in commands or str(library) in commands
