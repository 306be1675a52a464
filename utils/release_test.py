"""The release build optimises every source."""
import json
import subprocess

from check_layers import ROOT


def test_every_source_is_compiled_at_o2_with_link_time_optimisation(tmp_path):
    subprocess.run(["cmake", "--preset", "release", "-B", tmp_path], cwd=ROOT, check=True, capture_output=True)
    units = json.loads((tmp_path / "compile_commands.json").read_text())
    assert any("kiwi_ctl" in unit["file"] for unit in units)
    for unit in units:
        flags = unit["command"].split()
        assert [flag for flag in flags if flag.startswith("-O")] == ["-O2"], unit["file"]
        assert any(flag.startswith("-flto") for flag in flags), unit["file"]
