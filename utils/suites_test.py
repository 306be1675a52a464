"""The runner of the long suites, with small tables, and the consistency of the real table, Makefile and documents."""
import os
import re
import shutil
import signal
import subprocess
import sys

import pytest

import suites
from suites import RECORD, ROOT, TABLE
from testing.wait import wait_until

# Neither the parameters of the make that runs these tests nor the user's settings of git may reach them.
ENVIRONMENT = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}


class Checkout:
    """A repository with the Makefile, the runner and a table, in which each suite covers the file of its name."""

    def __init__(self, root):
        self.root = root
        for name in ("Makefile", "utils/suites.py", RECORD):
            (root / name).parent.mkdir(exist_ok=True)
            shutil.copy(ROOT / name, root / name)
        (root / RECORD).write_text("")
        (root / TABLE).write_text('parameters = { ARGS = "" }\nprelude = ""\n')
        self.git("init")

    def git(self, *words):
        return subprocess.check_output(["git", "-c", "user.name=a", "-c", "user.email=a@kiwi.invalid", *words],
                                       cwd=self.root, env=ENVIRONMENT, text=True).strip()

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--message=change")
        return self.git("rev-parse", "--short=12", "HEAD")

    def add(self, name, commands="true", minutes=1, more=""):
        with open(self.root / TABLE, "a") as table:
            table.write(f"[suite.{name}]\npurpose = 'a test'\ncovers = ['{name}']\nminutes = {minutes}\n"
                        f"commands = '''{commands}'''\n{more}\n")
        return self.commit()

    def make(self, *words):
        return subprocess.run(["make", f"PYTHON={sys.executable}", *words], cwd=self.root, env=ENVIRONMENT, text=True,
                              capture_output=True)

    def passes(self):
        return dict(re.findall(r"^(\w+) \S+ (\w+)$", (self.root / RECORD).read_text(), re.M))

    def orphan_is_alive(self):
        return os.path.exists(f"/proc/{int((self.root / '.git/orphan').read_text())}")


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def started(done):
    return re.findall(r"^=== (\w+): a test", done.stdout, re.M)


def test_suites_are_listed_and_a_wrong_name_is_refused(checkout):
    checkout.add("one", minutes=7)
    assert re.search(r"^one +7 +a test", checkout.make("suite").stdout, re.M)
    done = checkout.make("suite", "NAME=two")
    assert done.returncode != 0 and "There is no suite 'two'. The suites are: one." in done.stderr


def test_parameters_have_defaults_and_seconds_is_no_clock(checkout):
    checkout.add("one", 'sleep $ARGS 0; echo "[$SECONDS $NODES]"', more="parameters = { SECONDS = 60, NODES = 3 }")
    with open(checkout.root / TABLE, "a") as table:
        table.write("[suite.two]\nlike = 'one'\nparameters = { NODES = 5 }\n")
    assert "[60 5]" in checkout.make("suite", "NAME=two").stdout
    assert "[7 a 'b']" in checkout.make("suite", "NAME=one", "SECONDS=7", "NODES=a 'b'", "ARGS=1.1").stdout


def test_only_a_whole_pass_on_a_clean_tree_is_recorded(checkout):
    checkout.add("fails", "false\ntrue")
    checkout.add("needy", more="needs = ['no-such-program']")
    checkout.add("edits", "touch stray")
    checkout.add("two")
    commit = checkout.add("one", 'echo "[$PYTEST_ADDOPTS]"')
    assert checkout.make("suite", "NAME=fails").returncode != 0
    for words in (["NAME=one", "ARGS=-x"], ["NAME=one", "PYTEST_ADDOPTS=-x"], ["NAME=needy"], ["NAME=edits"],
                  ["NAME=one"]):
        assert checkout.make("suite", *words).returncode == 0
        assert checkout.passes() == {}, words

    (checkout.root / "stray").unlink()
    assert "[--fail-on-skip]" in checkout.make("suite", "NAME=one").stdout
    checkout.make("suite", "NAME=two")
    assert checkout.passes() == {"one": commit, "two": commit}


def test_nightly_begins_with_changed_folders_and_old_passes(checkout):
    for name in ("recent", "old", "touched", "unknown", "expired", "never"):
        commit = checkout.add(name)
    (checkout.root / "touched").touch()
    (checkout.root / RECORD).write_text(f"recent 3002 {commit}\nrecent 3000 {commit}\nold 3001 {commit}\n"
                                        f"touched 3004 {commit}\nunknown 3003 {'0' * 12}\nexpired 2000 {commit}\n")
    checkout.commit()
    done = checkout.make("nightly")
    assert (started(done), done.returncode) == (["never", "expired", "unknown", "touched", "old", "recent"], 0)


def test_nightly_reports_every_suite_and_goes_on_after_a_failure(checkout):
    checkout.add("fails", "false")
    checkout.add("long", minutes=31)
    checkout.add("needy", more="needs = ['no-such-program', '$DATA']")
    commit = checkout.add("fine", minutes=2)
    done = checkout.make("nightly", "MINUTES=30")
    assert (started(done), done.returncode != 0) == (["fails", "fine"], True)
    for row in (r"fails +FAILED.* never", r"long +skipped: takes 31 min +never", rf"fine +passed.*T\d\d:\d\d +{commit}",
                r"needy +skipped: needs no-such-program and \$DATA +never"):
        assert re.search(f"^{row}$", done.stdout, re.M), done.stdout


def test_nightly_spends_its_budget(monkeypatch):
    clock, ran = [0], []

    def run(suite, always_limited):
        clock[0] += 60 * suite.minutes
        ran.append(suite.name)
        return "passed"
    monkeypatch.setattr(suites, "run", run)
    monkeypatch.setattr(suites, "most_overdue_first", list)
    monkeypatch.setattr(suites, "minutes_since", lambda start: clock[0] // 60)
    assert suites.nightly([suites.Suite(str(minutes), "", [], minutes, [], {}, "") for minutes in (40, 30, 20, 1)], 60)
    assert ran == ["40", "20"]


def test_nightly_works_outside_a_repository(checkout):
    checkout.add("one")
    (checkout.root / RECORD).write_text("one 2001 abc\n")
    shutil.rmtree(checkout.root / ".git")
    done = checkout.make("nightly")
    assert (started(done), done.returncode, checkout.passes()) == (["one"], 0, {"one": "abc"})


def test_a_hanging_suite_is_stopped_with_its_orphans(checkout):
    # The orphan has its own session and ignores SIGINT. The script itself sends the alarm, once the orphan exists.
    script = "(setsid sleep 600 >/dev/null & echo $! >.git/orphan); kill -ALRM $PPID; sleep 600"
    program = f"import os, suites; print(suites.execute({script!r}, os.environ, 600, grace_seconds=0))"
    output = subprocess.check_output([sys.executable, "-c", program], cwd=checkout.root, text=True,
                                     env=ENVIRONMENT | {"PYTHONPATH": "utils"})
    assert output == "TIMED OUT\n" and not checkout.orphan_is_alive()


def test_ctrl_c_ends_the_nightly_run_with_its_table(checkout):
    checkout.add("hangs", "echo $$ >.git/new; mv .git/new .git/orphan; exec sleep 600")
    checkout.add("later", minutes=2)
    with subprocess.Popen([sys.executable, "utils/suites.py", "--minutes=60"], cwd=checkout.root, env=ENVIRONMENT,
                          stdout=subprocess.PIPE, text=True, start_new_session=True) as runner:
        wait_until("the suite has started", (checkout.root / ".git/orphan").exists)
        os.killpg(runner.pid, signal.SIGINT)
        output = runner.communicate()[0]
    assert runner.returncode == 1 and not checkout.orphan_is_alive()
    assert re.search(r"^hangs +INTERRUPTED.*\nlater +skipped: interrupted", output, re.M), output


def make(*words):
    return subprocess.run(["make", *words], cwd=ROOT, env=ENVIRONMENT, text=True, capture_output=True)


def test_make_lists_at_most_20_targets():
    assert 0 < len(re.findall(r"^  \w", make().stdout, re.M)) <= 20


def test_the_table_is_valid():
    table = suites.read_suites()
    assert set(suites.read_record()) <= set(table)
    for suite in table.values():
        assert suite.covers and [path for path in suite.covers if not (ROOT / path).exists()] == [], suite.name
        subprocess.run(["bash", "-nc", suite.commands], check=True)


def test_every_mentioned_target_and_suite_exists():
    # A mention is quoted, or is a command on a line of its own.
    mention = re.compile(r"(?:`|^ *(?:RUN |stage .* )?(?=make [\w-]+(?: +[A-Z#].*)?$))"
                         r"make\s+([a-z][\w-]*)(?:\s+NAME=([\w-]+))?", re.M)
    files = [path for path in ROOT.glob("*") if path.is_file()]
    for folder in (".ci", ".github", "conf", "deps", "docs", "examples", "src", "tcl-compat", "tests", "utils"):
        files += [path for path in (ROOT / folder).rglob("*") if path.is_file() and path.suffix != ".pyc"]
    # The changelog describes earlier releases as well.
    found = {words: path for path in files if path.name != "CHANGELOG.md"
             for words in mention.findall(path.read_text(errors="replace"))}
    assert ("suite", "tsan") in found
    table = suites.read_suites()

    def exists(target, name):
        return name in table if target == "suite" and name else make("-n", target, f"NAME={name}").returncode == 0
    assert [f"{path}: {' '.join(words)}" for words, path in found.items() if not exists(*words)] == []
