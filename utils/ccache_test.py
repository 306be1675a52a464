"""deps/ccache.sh never returns an outdated precompiled header."""
import os
import subprocess

import pytest

from check_layers import ROOT


@pytest.mark.needs("ccache")
def test_a_changed_comment_renews_a_precompiled_header(tmp_path):
    def run(*command):
        sloppiness = "pch_defines,time_macros,include_file_mtime,include_file_ctime"  # The files are brand new.
        environment = os.environ | {"CCACHE_DIR": str(tmp_path / "cache"), "CCACHE_SLOPPINESS": sloppiness}
        subprocess.run(command, cwd=tmp_path, env=environment, check=True)

    for name in ("pch.hxx", "user.cc"):
        (tmp_path / name).write_text('#include "a.h"\n')
    (tmp_path / "pch.cxx").touch()
    for comment in ("old", "changed"):
        (tmp_path / "a.h").write_text(f"// {comment}\n#pragma once\nstruct A {{}};\n")
        run(ROOT / "deps/ccache.sh", *"g++ -x c++-header -include pch.hxx -MD -o pch.hxx.gch -c pch.cxx".split())
        run(*"g++ -include pch.hxx -c user.cc".split())
