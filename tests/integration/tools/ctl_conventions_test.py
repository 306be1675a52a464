"""The conventions that all subcommands of kiwi-ctl share: help, flags, JSON, consent, repetition and health."""
import contextlib
import functools
import itertools
import json
import os
import pty
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from testing import paths
from testing.cluster import STEADY
from testing.ctl import ctl, ctl_command, refusal, succeeded
from testing.keys import KEY_FILE
from testing.ports import free_port
from testing.resp import Client, ok
from testing.server import FAULTS
from testing.shards import raft_address, start_uninitialized
from testing.suites import slow_except
from testing.wait import wait_until

# Arguments for each subcommand that needs some. A new subcommand fails the walk until it is listed here.
ARGUMENTS = {
    "add": "9 127.0.0.1:1", "join": "127.0.0.1:1", "address": "9 127.0.0.1:1", "promote": "9", "remove": "9",
    "replace": "9", "unban": "1:0", "trace": "t1", "shard add": "127.0.0.1:1", "shard drain": "9", "shard remove": "9",
    "shard spare add": "127.0.0.1:1", "shard spare remove": "127.0.0.1:1", "backup": "{dir}/backup",
    "archive": "{dir}/archive --once", "restore": "{dir}/absent {dir}/restored --version", "key create": "{dir}/keys",
    "key add": "{dir}/keys", "key retire": "{dir}/keys", "key list": "{dir}/keys", "check": "{dir}/backup",
    "log": "{dir}/archive", "salvage": "{dir}/backup {dir}/salvaged", "import": "{dir}/absent", "completion": "bash",
    "fault inject": "slow-disk 1", "cluster create": "--dir {dir}/local --ports 1,2 --nodes 3",
    "config get": "maxmemory", "config set": "timeout 0",
}
# Words that follow "kiwi-ctl" in a message without being meant as a subcommand.
PROSE = {"acts", "cannot", "finds", "help", "needs"}


@functools.cache
def server_options():
    return set(re.findall(r"^\| `([\w.-]+)`", (paths.ROOT / "docs/reference/options.md").read_text(), re.M))


def help_groups(*parent):
    """Returns {heading: [name]} for the subcommands that the help lists."""
    groups = re.findall(r"\n\n(?!Options|Positionals)([A-Z][a-z ]*):((?:\n  .*)+)", succeeded(ctl(*parent, "--help")))
    return {heading: re.findall(r"^  ([\w-]+)", listed, re.M) for heading, listed in groups}


@functools.cache
def subcommands(*parent):
    """Returns the names of all subcommands without subcommands of their own, as tuples of words."""
    names = itertools.chain(*help_groups(*parent).values())
    return [leaf for name in names for leaf in subcommands(*parent, name)] or [parent]


def result_of(done):
    """Asserts that the output has only JSON objects, and returns the last."""
    return [json.loads(line) for line in done.stdout.splitlines()][-1]


def test_help_lists_every_subcommand_under_one_task():
    declared = re.search(r"'kiwi-ctl'\) names='(.*?)'", succeeded(ctl("completion", "bash")))[1].split()
    groups = help_groups()
    assert sorted(itertools.chain(*groups.values())) == sorted(declared)
    assert "backup" in groups["Back up and restore"]


def test_the_manual_page_describes_every_subcommand(tmp_path):
    subprocess.run([paths.ROOT / "utils/deploy/man_pages.py", paths.kiwi_ctl().parent, tmp_path], check=True)
    titles = re.findall(r"^\.SS (.*)", (tmp_path / "kiwi-ctl.1").read_text().replace("\\-", "-"), re.M)
    assert {" ".join(words) for words in subcommands()} <= set(titles)


@pytest.mark.slow
def test_help_shows_one_subcommand_alone():
    assert ("shard", "spare", "add") in subcommands()
    assert succeeded(ctl("help")) == succeeded(ctl("--help"))
    for words in subcommands():
        text = succeeded(ctl(*words, "--help"))
        assert re.findall(r"Usage: kiwi-ctl( [a-z -]*[a-z]) \[", text) == [" " + " ".join(words)], text
        assert text == succeeded(ctl("help", *words))


@pytest.mark.parametrize("places", slow_except(1, [1, 3]))
def test_every_subcommand_prints_json_and_takes_flags_in_any_place(start_node, tmp_path, chance, places):
    node = start_node(FAULTS)
    ok(node.command("SET", "key", "value"))
    flags = ["--json", "--node", f"127.0.0.1:{node.port}", "--timeout", "5"]
    results = {}
    for words in subcommands():
        name = " ".join(words)
        arguments = ARGUMENTS.get(name, "").format(dir=tmp_path).split()
        if name == "restore":  # The server gets the last words, and replaces kiwi-ctl.
            assert result_of(ctl(*words, *flags, *arguments))["event"] == "starting"
            continue
        lines = [[*flags, *words, *arguments], [words[0], *flags, *words[1:], *arguments], [*words, *arguments, *flags]]
        for line in chance.sample(lines, places):
            done = ctl(*line)
            result = result_of(done)
            assert (result["ok"], result["exit_code"]) == (done.returncode == 0, done.returncode), done
            assert result["ok"] or "--help" not in result["error"], done
            results.setdefault(name, result)
    assert results["status"]["health"] == "healthy" and results["checkpoint"]["reply"] == "OK"
    assert results["backup"]["bytes"] == (tmp_path / "backup").stat().st_size
    assert results["check"]["checkpoints"][0]["keys"] == results["salvage"]["keys"] == 1
    assert results["key create"]["keys"][0]["role"] == "encrypts"
    assert results["fault list"]["reply"][0]["kind"] == "slow-disk"
    assert results["recover"]["recovered"] == [] and results["create"]["created"] is False


@pytest.mark.parametrize("tls", slow_except(True, [True, False]))
def test_every_subcommand_recognises_a_wrong_choice_of_tls(start_node, tmp_path, tls):
    """A subcommand that retried instead would outlast the limit of ctl()."""
    at = f"127.0.0.1:{start_node(tls=tls).port}"
    flags, error = ([], "expects TLS; pass --tls") if tls else (["--tls"], "does not use TLS; leave out --tls")
    succeeded(ctl("key", "create", tmp_path / "keys"))
    succeeded(ctl("key", "add", tmp_path / "keys"))
    target = start_node()
    arguments = ARGUMENTS | {"import": f"redis://127.0.0.1:{target.port}"}
    offline = {"restore", "check", "log", "salvage", "completion", "cluster create", "key create", "key add",
               "key list"}

    def run(name):
        words = f"{name} {arguments.get(name, '')}".format(dir=tmp_path).split()
        return ctl("--node", at, "--timeout", 600, *flags, *words)
    with ThreadPoolExecutor(8) as pool:
        for done in pool.map(run, {" ".join(words) for words in subcommands()} - offline):
            assert error in refusal(done), done
    scheme, needed = ("redis", "rediss") if tls else ("rediss", "redis")
    assert f"use {needed}:// for the source" in refusal(ctl("import", f"{scheme}://{at}", node=target))


def test_log_and_import_report_json(start_node, tmp_path):
    source, target = start_node(), start_node()
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=source))
    ok(source.command("SET", "key", "value"))
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=source))
    lines = succeeded(ctl("log", tmp_path / "archive", "--command", "set", "--json")).splitlines()
    assert json.loads(lines[0])["args"][1:] == ["key", "value"]
    assert result_of(ctl("import", "--json", f"redis://127.0.0.1:{source.port}", node=target))["keys"] == 1


def test_mistakes_and_the_version_are_json_too():
    assert "unknown flag --frob" in result_of(ctl("status", "--frob", "--json"))["error"]
    version = subprocess.check_output([paths.kiwi_server(), "--version"], text=True).split()[1]
    assert succeeded(ctl("--version")).split()[:2] == ["kiwi-ctl", version]
    assert result_of(ctl("--version", "--json"))["version"] == version


@pytest.mark.parametrize("line, meant", [
    ("stauts --local", "kiwi-ctl status"), ("--timeout=1 bakup file", "kiwi-ctl backup"),
    ("help stauts", "kiwi-ctl status"), ("shard ad 127.0.0.1:1", "kiwi-ctl shard add"),
    ("shard spare lst", "kiwi-ctl shard spare list"), ("drain 2", "kiwi-ctl shard drain"),
    ("shard rebalance", "kiwi-ctl rebalance"), ("--pasword secret status", "--password"),
    ("rebalance --dryrun", "--dry-run"), ("status --dryrun", None), ("xyzzy-secret", None),
])
def test_a_mistyped_name_gets_a_suggestion(line, meant):
    message = refusal(ctl(*line.split()))
    assert "unknown" in message and "secret" not in message
    assert re.findall(r'did you mean "(.*)"', message) == ([meant] if meant else [])


def cpp_texts(source):
    """Returns the string literals of C++ source. Adjacent literals are joined."""
    literal = r'"(?:[^"\\\n]|\\.)*"'
    runs = re.findall(rf"//.*|'(?:[^'\\]|\\.)'|((?:{literal}\s*)+)", source)
    return ["".join(piece[1:-1] for piece in re.findall(literal, run)) for run in runs if run]


def advised_commands():
    """Yields (file, words) for each mention of kiwi-ctl in a message, or in the code of a document."""
    for path in (paths.ROOT / "src").rglob("*"):
        if path.suffix in (".cc", ".h"):
            for text in cpp_texts(path.read_text()):
                for line in re.findall(r"kiwi-ctl (?=(.*?)(?:[;,.:)`']\s|[;`']|\\n|kiwi-ctl|$))", text):
                    yield path, line.split()
    for path in [*paths.ROOT.glob("*.md"), *(paths.ROOT / "docs").rglob("*.md"), *(paths.ROOT / "src").rglob("*.md")]:
        if path.name != "CHANGELOG.md" and "decisions" not in path.parts:  # These also tell of former flags.
            for line in re.findall(r"(?:`|\$ )kiwi-ctl ([^`|;&#\n]*)", path.read_text()):
                yield path, line.split()


def test_every_advised_subcommand_and_flag_exists():
    @functools.cache
    def flags(*command):
        return set(re.findall(r"(?:^  |,)(--[\w-]+)", succeeded(ctl(*command, "--help")), re.M))
    commands = {leaf[:size] for leaf in subcommands() for size in range(1, len(leaf) + 1)}
    checked, wrong = set(), []
    for path, words in advised_commands():
        command = ()
        for word in itertools.takewhile(lambda word: word != "--", words):
            command += (word,) * ((*command, word) in commands)
        if not command and words and re.fullmatch(r"[a-z][a-z-]*", words[0]) and words[0] not in PROSE:
            wrong.append((path.name, words))
        for flag in re.findall(r"(?<!\S)--[a-z][\w.-]*\w", " ".join(words).partition(" -- ")[0]):
            checked.add((*command, flag))
            for_server = command == ("restore",) and flag[2:] in server_options()
            if flag not in flags() | flags(*command) and not for_server:
                wrong.append((path.name, words))
    assert not wrong
    assert {("backup", "--stale"), ("key", "add", "--decrypt-only"), ("import", "--unpause")} <= checked


@pytest.mark.parametrize("line", [
    "--key-file {keys} restore {backup} {dir}", "restore {backup} {dir} --key-file={keys}",
    "restore {backup} {dir} --key-command 'cat {keys}'",
])
def test_restore_takes_the_key_flags(start_node, tmp_path, line):
    keys, backup, port = tmp_path / "keys", tmp_path / "backup", free_port()
    succeeded(ctl("key", "create", keys))
    node = start_node({KEY_FILE: keys})
    ok(node.command("SET", "key", "value"))
    succeeded(ctl("backup", backup, node=node))
    assert "pass --key-file" in refusal(ctl("restore", backup, tmp_path / "refused", "--port", port))
    words = shlex.split(line.format(keys=keys, backup=backup, dir=tmp_path / "clone"))
    with subprocess.Popen(ctl_command(*words, "--port", port)) as clone:
        def restored():
            assert clone.poll() is None
            with contextlib.suppress(OSError), Client(port) as client:
                return client.command("GET", "key") == b"value"
            return False
        try:
            wait_until("the clone serves the key", restored)
        finally:
            clone.terminate()


def test_a_flag_may_precede_its_subcommand(node, tmp_path):
    succeeded(ctl("--local", "status", node=node))
    succeeded(ctl("--poll-ms", 5, "--once", "archive", tmp_path / "status", node=node))


def test_flags_come_from_the_environment_unless_given(node):
    env = {"KIWI_CTL_NODE": f"127.0.0.1:{free_port()},127.0.0.1:{node.port}", "KIWI_CTL_JSON": "true"}
    assert result_of(ctl("status", env=env))["health"] == "healthy"
    env = {"KIWI_CTL_NODE": f"127.0.0.1:{free_port()}", "KIWI_CTL_TIMEOUT": "1", "KIWI_CTL_JSON": "1"}
    assert result_of(ctl("status", env=env))["health"] == "down"
    assert result_of(ctl("status", env=env, node=node))["health"] == "healthy"


@pytest.mark.parametrize("given, address", [
    ("127.0.0.9", "127.0.0.9:6379"), ("valkey://127.0.0.9/0", "127.0.0.9:6379"), ("::ffff:127.0.0.9", "127.0.0.9:6379"),
    ("[::ffff:127.0.0.9]", "127.0.0.9:6379"), ("[::1]:1", "::1:1"), ("::1:1", "::1:1"),
])
def test_the_port_of_a_node_is_optional(given, address):
    assert f"{address}: " in refusal(ctl("--node", given, "create"))  # `create` reports a failed connection at once.


def test_the_client_port_of_a_new_member_is_optional(start_node):
    node = start_node({"raft.port": free_port(), "raft.bootstrap": "yes"})
    succeeded(ctl("add", 2, "127.0.0.1:1", "127.0.0.9", node=node))
    assert "127.0.0.9:6379" in str(node.command("RAFT.STATUS"))


def test_a_node_may_be_a_url(start_node):
    node = start_node()
    ok(node.command("ACL", "SETUSER", "o:p", "on", ">p@s/s,%", "~*", "+@all"))
    at = f"127.0.0.1:{node.port}"
    url, wrong = f"redis://o%3Ap:p%40s%2Fs%2C%25@{at}", f"valkey://o%3Ap:secret@{at}/0"
    succeeded(ctl("--node", url, "checkpoint", env={"REDISCLI_AUTH": "other"}))
    succeeded(ctl("checkpoint", env={"KIWI_CTL_NODE": f"{url},{at}"}))
    succeeded(ctl("--node", wrong, "--password", "p@s/s,%", "checkpoint"))
    for given, error in ((wrong, "WRONGPASS"), (f"{url},{wrong}", "must agree"), (f"u:secret@{at}", "--node takes"),
                         (f"http://u:secret@{at}", "--node takes"), (f"redis://:secret@{at}/2", "all databases")):
        message = refusal(ctl("--node", given, "checkpoint"))
        assert error in message and "secret" not in message


@pytest.mark.parametrize("line, expected", [
    ("sta", ["status"]), ("--node x shard spare ''", ["add", "remove", "list"]), ("shard remove --d", ["--dry-run"]),
    ("backup --j", ["--json"]), ("backup ''", []),
])
def test_bash_completes_subcommands_and_flags(line, expected):
    script = (f'{succeeded(ctl("completion", "bash"))}\nCOMP_WORDS=(kiwi-ctl {line})\n'
              'COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _kiwi_ctl; echo "${COMPREPLY[@]}"')
    assert subprocess.check_output(["bash", "-c", script], text=True).split() == expected


def answer(text, *words, node):
    """Runs kiwi-ctl at a terminal, where the operator types `text`."""
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, text + b"\n")
        return subprocess.run(ctl_command(*words, node=node), stdin=terminal, capture_output=True, text=True,
                              timeout=60, check=False)
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["remove", "replace", "load-users"])
def test_a_plan_for_one_cluster_never_runs_on_another(start_cluster, tmp_path, step):
    (tmp_path / "users").write_text("")
    first, second = (start_cluster(STEADY | {"aclfile": tmp_path / "users"}) for _ in range(2))
    named, other = first.wait_serving(), second.wait_serving()
    ok(other.command("ACL", "SETUSER", "kept"))
    victim = next(server.id for server in first.servers if server.id not in (named.id, other.id))
    words = [step] if step == "load-users" else [step, victim]
    command = ctl_command("--node", f"127.0.0.1:{other.port}", "--timeout", 5, *words, node=named)
    keyboard, terminal = pty.openpty()
    with (open(terminal, "rb") as stdin,
          subprocess.Popen(command, stdin=stdin, stderr=subprocess.PIPE, text=True) as running,
          open(keyboard, "wb", buffering=0) as typed):  # Closing it first ends a waiting prompt.
        assert named.status()["cluster_id"] in next(line for line in running.stderr if "This will" in line)
        for server in first.servers:
            server.stop()
        typed.write(b"yes\n")
        assert running.wait(60) == 1
    assert sorted(other.members().values()) == ["leader", "voter", "voter"]
    assert b"kept" in other.command("ACL", "USERS")


def test_destructive_steps_name_the_cluster_and_need_consent(start_cluster):
    cluster = start_cluster()
    leader = cluster.wait_serving()
    victim = cluster.followers()[0]
    succeeded(ctl("add", 9, f"127.0.0.1:{free_port()}", node=leader))
    members = leader.members()
    for words in (["remove", victim.id], ["replace", victim.id], ["promote", 9, "force"], ["load-users"],
                  ["recover", "--skip-poison", "1:0"]):
        message = refusal(ctl(*words, node=leader, env={"KIWI_CTL_YES": "1"}))
        assert f"cluster {leader.status()['cluster_id']} at 127.0.0.1:{leader.port}" in message and "--yes" in message
        assert "Type yes" in refusal(answer(b"no", *words, node=leader))
    assert leader.members() == members

    removed = answer(b"yes", "remove", victim.id, node=leader)
    assert removed.returncode == 0 and "0 more may fail" in removed.stderr, removed
    assert victim.id not in leader.members()


def test_changes_of_members_can_be_repeated(start_cluster):
    cluster = start_cluster()
    leader = cluster.wait_serving()
    new = cluster.new_node(4)
    start_uninitialized([new])
    succeeded(ctl("join", raft_address(leader), node=new))
    wait_until("node 4 serves", lambda: new.ask("SET", "a", 1) == "OK")
    assert "already" in succeeded(ctl("join", raft_address(leader), node=new))
    for words in (["add", 9, f"127.0.0.1:{free_port()}"], ["remove", 9, "--yes"]):
        succeeded(ctl(*words, node=leader))
        succeeded(ctl(*words, node=leader))
    assert "no node 10" in refusal(ctl("remove", 10, "--yes", node=leader))


def test_replace_waits_for_no_vote_of_a_spare(start_cluster):
    cluster = start_cluster({"raft.replication-factor": 3})
    leader = cluster.wait_serving()
    spare = cluster.new_node(4)
    start_uninitialized([spare])
    succeeded(ctl("join", raft_address(leader), node=spare))
    wait_until("node 4 serves", lambda: spare.ask("SET", "a", 1) == "OK")
    assert "node 4 is a learner" in succeeded(ctl("replace", 4, "--yes", "--timeout", 15, node=leader))


def test_advice_keeps_the_flags_that_reach_the_cluster(start_node, tmp_path):
    keys = tmp_path / "keys"
    succeeded(ctl("key", "create", keys))
    node = start_node({"storage.encryption-key-file": keys}, tls=True)
    succeeded(ctl("key", "add", keys))
    advice = re.search(r"run kiwi-ctl (.*)", refusal(ctl("key", "retire", keys, node=node)))[1]
    succeeded(ctl(*shlex.split(advice), "--timeout", 5))
    succeeded(ctl("key", "retire", keys, node=node))


def test_status_tells_healthy_degraded_and_down_apart(start_cluster):
    cluster = start_cluster()
    leader = cluster.wait_serving()
    first, second = cluster.followers()

    def await_health(health, code):
        def shown():
            done = ctl("status", "--timeout", 1, node=leader)
            return done.returncode == code and f"the cluster is {health}" in done.stdout and [done]
        return wait_until(f"the cluster is {health}", shown, pause=0.1)[0]
    assert await_health("healthy", 0).stdout.count("connected") == 3
    first.kill()
    degraded = await_health("degraded", 3)
    assert f"node {first.id} is down" in degraded.stdout and re.search(rf"^{first.id} .* down ", degraded.stdout, re.M)
    second.kill()
    await_health("down", 1)
