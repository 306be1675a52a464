"""Lints the workflows, and runs the scripts that publish a tag. Nothing leaves this machine."""
import json
import os
import re
import shutil

import pytest

from testing import paths
from testing.debian import run

pytestmark = pytest.mark.suite("packaging")
VERSION = re.search(r"^version: (.*)", (paths.ROOT / "utils/deploy/helm/kiwi/Chart.yaml").read_text(), re.M)[1]
TAG = f"v{VERSION}"
ARCHITECTURES = ["amd64", "arm64"]
PATH = os.pathsep.join([*(str(paths.ROOT / ".cache" / tool / "bin") for tool in ("actionlint", "kubernetes")),
                        os.environ["PATH"]])
ENVIRONMENT = os.environ | {"PATH": PATH, "GITHUB_REPOSITORY": "Some-Owner/Store", "GITHUB_ACTOR": "someone",
                            "GH_TOKEN": "hush"}


def test_the_workflows_and_their_scripts_pass_the_linters():
    run("actionlint", *paths.ROOT.glob(".github/workflows/*.yml"), cwd=paths.ROOT, env=ENVIRONMENT)
    run("shellcheck", "--severity=warning", *paths.ROOT.glob("utils/deploy/*.sh"), env=ENVIRONMENT)


@pytest.fixture
def tree(tmp_path):
    """A tree at the time of a tag, with stand-ins for the results of the build jobs in its folder `parts`."""
    shutil.copytree(paths.ROOT / "utils/deploy", tmp_path / "utils/deploy")
    (tmp_path / "CHANGELOG.md").write_text(f"## {VERSION}\n\nSee [the guide](docs/a.md#b).\n\n## 0.1.0\n\nOld news.\n")
    parts = tmp_path / "parts"
    parts.mkdir()
    buildah = ["buildah", "--root", tmp_path / "storage", "--runroot", tmp_path / "run", "--storage-driver", "vfs"]
    for architecture in ARCHITECTURES:
        (parts / f"kiwi_{VERSION}-1.deb12_{architecture}.deb").write_text(architecture)
        run(*buildah, "from", "--name", architecture, "scratch")
        run(*buildah, "config", "--arch", architecture, architecture)
        run(*buildah, "commit", "--format", "docker", architecture,
            f"docker-archive:{parts}/kiwi-image_{VERSION}_{architecture}.tar:kiwi:{VERSION}")
    return tmp_path


def assemble(tree, tag=TAG, check=True):
    return run("utils/deploy/assemble.sh", tag, "parts", "release", cwd=tree, env=ENVIRONMENT, check=check)


def test_a_release_has_both_architectures_and_the_name_of_its_repository(tree):
    assemble(tree)
    assets, image = tree / "release/assets", tree / "release/image"
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=assets).count(": OK") == len(os.listdir(assets)) - 1 == 5

    top, = json.loads((image / "index.json").read_text())["manifests"]
    index = json.loads((image / "blobs" / top["digest"].replace(":", "/")).read_text())
    assert [manifest["platform"]["architecture"] for manifest in index["manifests"]] == ARCHITECTURES

    manifests = run("helm", "template", assets / f"kiwi-{VERSION}.tgz", env=ENVIRONMENT)
    assert set(re.findall(r'image: "(.*)"', manifests)) == {f"ghcr.io/some-owner/store:{VERSION}"}

    notes = (tree / "release/notes.md").read_text()
    assert f"(https://github.com/Some-Owner/Store/blob/{TAG}/docs/a.md#b)" in notes and "Old news" not in notes


def test_an_incomplete_release_is_refused(tree):
    assert "no heading" in assemble(tree, "v9.9.9", check=False)
    next(tree.glob("parts/*arm64.deb")).unlink()
    assert "no match" in assemble(tree, check=False)
    assert not (tree / "release").exists()


def test_the_release_is_created_after_the_image_and_the_chart_are_pushed(tree):
    assemble(tree)
    (tree / "bin").mkdir()
    for name in ("skopeo", "helm", "gh"):
        (tree / "bin" / name).write_text(f'#!/bin/sh\necho {name} "$@"\n')
        (tree / "bin" / name).chmod(0o755)
    calls = run("utils/deploy/publish.sh", TAG, "release", cwd=tree, env=ENVIRONMENT | {"PATH": f"{tree}/bin:{PATH}"})
    *_, image, chart, release = calls.splitlines()
    assert image.endswith(f" docker://ghcr.io/some-owner/store:{VERSION}")
    assert chart.endswith(" oci://ghcr.io/some-owner/store/charts")
    assert release.startswith(f"gh release create {TAG} ") and release.count(" assets/") == 6
    assert "hush" not in calls
