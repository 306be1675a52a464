"""The runner of the long suites, with small tables, and the consistency of the real table, Makefile and documents."""
import os
import re
import shutil
import signal
import subprocess
import sys

import pytest

import verify
from testing.wait import wait_until
from verify import ROOT

# The parameters of the make that runs these tests must not reach them.
ENVIRONMENT = {"PATH": os.environ["PATH"]}
TABLE = """prelude = ""
optional."one/broken" = ["DATA", "public data"]
suite.one = { broken = "test -e mended; true", sound = "echo $SUITE $DEPTH $SEED >seen", full.long = "true" }
suite.two = { hangs = "echo $$ >new; mv new orphan; exec sleep 600", later = "true" }
"""


@pytest.fixture
def checkout(tmp_path):
    """A folder with the Makefile, the runner and TABLE."""
    for name in ("Makefile", "utils/verify.py", "utils/processors.sh", "tests/suites.toml"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "tests/suites.toml").write_text(TABLE)
    return tmp_path


def make(*words, folder=ROOT):
    return subprocess.run(["make", *words], cwd=folder, env=ENVIRONMENT, text=True, capture_output=True)


def results(output):
    return dict(re.findall(r"^(\w+/\w+)  +(\w+)", output, re.M))


def orphan_is_alive(checkout):
    return os.path.exists(f"/proc/{int((checkout / 'orphan').read_text())}")


def test_a_run_continues_after_a_failure_and_a_rerun_repeats_only_that(checkout):
    done = make("verify", "SUITE=one", "SEED=7", folder=checkout)
    assert done.returncode != 0 and results(done.stdout) == {"one/broken": "FAILED", "one/sound": "passed"}
    assert (checkout / "seen").read_text() == "one default 7\n" and "left out public data" in done.stdout
    (checkout / "mended").touch()
    done = make("verify", "SUITE=failed", "DATA=.", folder=checkout)
    assert done.returncode == 0 and results(done.stdout) == {"one/broken": "passed"}
    assert "SEED=7" in done.stdout and "left out" not in done.stdout
    assert "No step has failed" in make("verify", "SUITE=failed", folder=checkout).stderr


def test_a_step_of_the_full_depth_is_refused_at_the_default_one(checkout):
    assert "DEPTH=full adds: one/long" in make("verify", "SUITE=one/long", folder=checkout).stderr
    assert results(make("verify", "SUITE=one/long", "DEPTH=full", folder=checkout).stdout) == {"one/long": "passed"}


def test_a_hanging_step_is_stopped_with_its_orphans(checkout):
    # The orphan has its own session and ignores SIGINT. The script itself sends the alarm, once the orphan exists.
    script = "(setsid sleep 600 >/dev/null & echo $! >orphan); kill -ALRM $PPID; sleep 600"
    program = f"import os, verify; print(verify.execute({script!r}, os.environ, 600, grace_seconds=0))"
    output = subprocess.check_output([sys.executable, "-c", program], cwd=checkout, text=True,
                                     env=ENVIRONMENT | {"PYTHONPATH": "utils"})
    assert output == "TIMED OUT\n" and not orphan_is_alive(checkout)


def test_ctrl_c_ends_the_run_with_its_table(checkout):
    with subprocess.Popen([sys.executable, "utils/verify.py", "two"], cwd=checkout, env=ENVIRONMENT,
                          stdout=subprocess.PIPE, text=True, start_new_session=True) as runner:
        wait_until("the step has started", (checkout / "orphan").exists)
        os.killpg(runner.pid, signal.SIGINT)
        output = runner.communicate()[0]
    assert runner.returncode == 1 and not orphan_is_alive(checkout)
    assert results(output) == {"two/hangs": "INTERRUPTED", "two/later": "not"}


@pytest.mark.parametrize("files, limited", [
    ({}, False), ({"cpu.max": "max 100000"}, False), ({"cpu.max": "50000 100000"}, True),
    ({"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 1000}, False),
    ({"cpu/cpu.cfs_quota_us": 1000, "cpu/cpu.cfs_period_us": 1000}, True)])
def test_the_number_of_jobs_respects_a_processor_quota(tmp_path, files, limited):
    (tmp_path / "cpu").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(f"{text}\n")
    count = subprocess.check_output([ROOT / "utils/processors.sh", tmp_path], env=ENVIRONMENT)
    assert int(count) == (1 if limited else int(subprocess.check_output("nproc", env=ENVIRONMENT)))


@pytest.mark.static
def test_no_suite_is_named_like_a_folder_of_tests():
    """The folder `fuzz` is the exception, because it has no other members than the suite."""
    folders = {path.name for path in (ROOT / "tests").glob("**/") if "unit" not in path.relative_to(ROOT).parts}
    assert folders & set(verify.TABLE["suite"]) == {"fuzz"}


@pytest.mark.static
def test_each_step_is_valid_and_each_suite_has_a_nightly_job():
    for script in verify.steps_at("full").values():
        subprocess.run(["bash", "-nc", verify.TABLE["prelude"] + script], check=True)
    assert f"suite: [{', '.join(verify.TABLE['suite'])}]" in (ROOT / ".github/workflows/nightly.yml").read_text()


@pytest.mark.static
def test_every_mentioned_target_and_suite_exists():
    # A mention is quoted, or is a command on a line of its own.
    mention = re.compile(r"(?:`|^ *(?:RUN |stage .* )?(?=make [\w-]+(?: +[A-Z#].*)?$))"
                         r"make\s+([a-z][\w-]*)(?:\s+SUITE=([\w/-]+))?", re.M)
    files = [path for path in ROOT.glob("*") if path.is_file()]
    for folder in (".ci", ".github", "conf", "deps", "docs", "examples", "src", "tcl-compat", "tests", "utils"):
        files += [path for path in (ROOT / folder).rglob("*") if path.is_file() and path.suffix != ".pyc"]
    # The changelog describes earlier releases as well.
    found = {words: path for path in files if path.name != "CHANGELOG.md"
             for words in mention.findall(path.read_text(errors="replace"))}
    assert ("verify", "durability") in found
    names = {"", "failed", *verify.TABLE["suite"], *verify.steps_at("full")}

    def exists(target, name):
        return name in names if target == "verify" else not name and make("-n", target).returncode == 0
    assert [f"{path}: {' '.join(words)}" for words, path in found.items() if not exists(*words)] == []
