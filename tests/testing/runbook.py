"""Runs the commands of a page for operators on servers of its own, and compares what they show.

Each machine of the page is a folder here, and its addresses are ports of this machine. systemctl is played by
this module; the other commands run as they stand there.
"""
import collections
import re
import shlex

from testing import paths
from testing.cluster import create
from testing.ctl import ctl_command
from testing.documents import pattern, run_as_shown
from testing.ports import free_port
from testing.resp import ok
from testing.server import Server
from testing.wait import wait_until

INSTALL, OPERATE, BACKUP, RECOVER = (paths.ROOT / "docs" / "guides" / f"{name}.md"
                                     for name in ("install", "operate", "backup", "recover"))
# These commands are repeated until they print what the page shows, unless they have the flag --wait.
LOOKS = ("curl", "kiwi-ctl status", "redis-cli info")
SECONDS = 120


def example_conf():
    """Returns the configuration of node 1 of the production cluster, without TLS, passwords and `maxmemory`."""
    conf = re.search(r"^cat >/etc/kiwi/kiwi.conf <<END\n(.*?)^END$", INSTALL.read_text(), re.S | re.M)[1]
    conf = re.sub(r"^(\[tls\]|tls|requirepass|token|maxmemory).*\n", "", conf, flags=re.M)
    return conf.replace("$n", "1").replace("port = 0\n", "port = 6379\n")


class Page:
    """`steps` is [(section, machine, command, [lines shown])]. `conf` is the first block of configuration, if any.

    A section begins at each heading down to the level `depth`.
    """

    def __init__(self, text, depth=2):
        self.conf = "".join(re.findall(r"```ini\n(.*?)```", text, re.S)[:1])
        self.steps = []
        section = ""
        for title, block in re.findall(rf"^#{{2,{depth}}} (.*?)$|^```console\n(.*?)^```$", text, re.S | re.M):
            section = title or section
            if block.startswith("$ "):  # guides_test.py runs the commands for the local cluster.
                continue
            for line in block.splitlines():
                prompt = re.match(r"node(\d)\$ (.*)", line)
                if prompt:
                    self.steps.append((section, int(prompt[1]), prompt[2], []))
                else:
                    self.steps[-1][3].append(line)


def procedure(page, title, depth=2):
    """Returns the steps of one section of the file `page`, which must have some."""
    steps = [step for step in Page(page.read_text(), depth).steps if step[0] == title]
    assert steps, f"{page} has no commands under {title}"
    return steps


class Machines:
    def __init__(self, root, conf, count=4):
        self.root = root
        (self.root / "backup").mkdir()
        self.ports, self.servers, self.environment = collections.defaultdict(free_port), {}, {}
        for machine in range(1, count + 1):
            etc = self.root / str(machine) / "etc" / "kiwi"
            etc.mkdir(parents=True)
            own = re.sub(r"^(node-id =|bind = 10\.0\.0\.)( ?)1", rf"\g<1>\g<2>{machine}", conf, flags=re.M)
            (etc / "kiwi.conf").write_text(own)
            (etc / "secret").write_text("0123456789abcdef" * 4)

    def port(self, host, port):
        return self.ports[str(host), port]

    def translate(self, machine, text):
        """Replaces the page's addresses and folders by the local ones."""
        text = re.sub(r"10\.0\.0\.(\d):(\d+)", lambda m: f"127.0.0.1:{self.port(m[1], m[2])}", text)
        text = re.sub(r"127\.0\.0\.1:(6379|9722)\b", lambda m: f"127.0.0.1:{self.port(self.host(machine), m[1])}", text)
        text = re.sub(r"(?<![\w/])/(var/lib|etc)/", rf"{self.root}/{machine}/\1/", text)
        return re.sub(r"(?<![\w/])/backup\b", f"{self.root}/backup", text)

    def host(self, machine):
        conf = (self.root / str(machine) / "etc" / "kiwi" / "kiwi.conf").read_text()
        return re.search(r"^bind = 10\.0\.0\.(\d)", conf, re.M)[1]

    def start(self, machine):
        folder = self.root / str(machine)
        text = self.translate(machine, (folder / "etc" / "kiwi" / "kiwi.conf").read_text())
        text = re.sub(r"^bind = 10\.0\.0\.\d.*$", "bind = 127.0.0.1", text, flags=re.M)
        host = self.host(machine)
        text = re.sub(r"^port = (\d+)$", lambda m: f"port = {self.port(host, m[1])}", text, flags=re.M)
        (folder / "real.conf").write_text(text + "\n[fault]\nenabled = yes\npoison = yes\n")
        server = self.servers.get(machine)
        if server is None:
            server = self.servers[machine] = Server()
        server.port = self.port(host, "6379")
        words = shlex.split(self.translate(machine, self.environment.get(machine, "")))
        server.start(wait=False, command=[server.binary, folder / "real.conf", *words,
                                          "--enable-debug-command", "yes"])

    def start_cluster(self, size=3):
        """Starts the first machines, creates their cluster, and waits until they admit clients."""
        for machine in range(1, size + 1):
            self.start(machine)
        create([self.servers[1]])
        for server in self.servers.values():
            server.wait_ready()

    def systemctl(self, machine, act, what):
        if act == "set-environment":
            self.environment[machine] = what.removeprefix("KIWI_ARGS=")
        elif act == "unset-environment":
            self.environment.pop(machine)
        else:
            assert act in ("start", "stop", "restart") and what == "kiwi", (act, what)
            if act != "start" and self.servers[machine].alive():
                self.servers[machine].stop()
            if act != "stop":
                self.start(machine)

    def run(self, machine, command, shown=()):
        words = shlex.split(self.translate(machine, command))
        if words[0] == "systemctl":
            return self.systemctl(machine, *words[1:]) or ""
        assert words[0] in ("curl", "kiwi-ctl", "redis-cli", "sed", "cp", "mv", "df"), f"an unknown command: {command}"
        if words[0] in ("sed", "cp", "mv"):
            paths_of_command = words[-1:] if words[0] == "sed" else words  # A script of sed may begin with a slash too.
            assert all(str(self.root) in path for path in paths_of_command if path.startswith("/")), words
        if words[0] == "kiwi-ctl":
            words = ctl_command(*words[1:], node=None if "--node" in words else self.servers[machine])
        elif words[0] == "redis-cli":
            words = [paths.reference("redis-cli"), "-p", str(self.servers[machine].port), *words[1:]]
        return run_as_shown(words, shown, timeout=SECONDS).stdout

    def ask(self, machine, *command):
        return ok(self.servers[machine].command(*command))


def follow(machines, section, machine, command, shown):
    """Runs one command of the page until it prints what the page shows."""
    said = [""]

    def agrees():
        said[0] = machines.run(machine, command, shown)
        return all(re.search(pattern(machines.translate(machine, line)), said[0], re.M) for line in shown)
    if command.startswith(LOOKS) and "--wait" not in command:
        try:
            wait_until("", agrees, SECONDS, 0.2)
        except TimeoutError:
            raise AssertionError(f"{section}: node{machine}$ {command}: expected {shown}, got {said[0]!r}") from None
    else:
        assert agrees(), f"{section}: node{machine}$ {command}: expected {shown}, got {said[0]!r}"
