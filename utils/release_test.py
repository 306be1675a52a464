"""The release build optimises every source, and the parts of a release agree on its version."""
import json
import re
import subprocess

import pytest

from check_layers import ROOT


def test_every_source_is_compiled_at_o2_with_link_time_optimisation(tmp_path):
    subprocess.run(["cmake", "--preset", "release", "-B", tmp_path], cwd=ROOT, check=True, capture_output=True)
    units = json.loads((tmp_path / "compile_commands.json").read_text())
    assert any("kiwi_ctl" in unit["file"] for unit in units)
    for unit in units:
        flags = unit["command"].split()
        assert [flag for flag in flags if flag.startswith("-O")] == ["-O2"], unit["file"]
        assert any(flag.startswith("-flto") for flag in flags), unit["file"]


@pytest.mark.static
def test_the_chart_and_the_changelog_have_the_version_of_the_programs():
    version = re.search(r"project\(kiwi VERSION (\S+)", (ROOT / "CMakeLists.txt").read_text())[1]
    assert f'version: {version}\nappVersion: "{version}"' in (ROOT / "utils/deploy/helm/kiwi/Chart.yaml").read_text()
    assert re.search(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.M)[1] == version


@pytest.mark.static
def test_each_release_has_golden_files():
    released = re.findall(r"^## (\S+)$", (ROOT / "CHANGELOG.md").read_text(), re.M)
    assert {folder.name for folder in (ROOT / "tests/golden").iterdir()} == set(released)
