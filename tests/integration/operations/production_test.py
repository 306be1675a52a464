"""Sets up the production cluster of docs/guides/install.md, and then repairs it as the other guides say.

Each machine is a folder and a loopback address, with free ports. The commands run in bash as they are written,
except that the test stands in for systemctl, scp and the owners of files.
"""
import collections
import contextlib
import os
import random
import re
import signal
import subprocess

from testing import paths
from testing.cluster import Cluster
from testing.documents import pattern, run_as_shown
from testing.load_balancer import GUIDE, HAPROXY, PRODUCTION, LoadBalancer
from testing.ports import free_port
from testing.resp import Client, as_dict
from testing.runbook import OPERATE, RECOVER, Page, procedure
from testing.server import Server, Supervisor
from testing.wait import wait_until

ARCHIVER_UNIT = paths.ROOT / "utils" / "deploy" / "debian" / "kiwi.kiwi-archive.service"
# These commands are repeated until they show what the page says.
LOOKS = ("curl", "promtool", "kiwi-ctl status", "kiwi-ctl check", "kiwi-ctl log", "redis-cli")
REDIS_CLI = "redis-cli --tls --cacert /etc/kiwi/ca.crt -h 10.0.0.3"
REPLACE, QUORUM_LOSS = procedure(OPERATE, "Replace a node"), procedure(RECOVER, "Quorum loss")
SECONDS = 120
STAND_INS = """
chown() { :; }
install() { command install "${@:3}"; }  # drops -o USER
scp() { local to=${*: -1}; local host=${to%%:*}; cp "${@:1:$#-1}" "$MACHINES/${host##*.}/etc/kiwi"; }
"""


class Service(Server):
    """A node with its own address and password, which Server cannot ask whether it has started."""

    def stop(self):
        self._end(signal.SIGTERM, 0)


class Site:
    """The four machines of the page."""

    def __init__(self, root, stack):
        self.root, self.stack = root, stack
        self.network = f"127.{random.SystemRandom().randrange(1, 255)}.0."
        self.ports = collections.defaultdict(free_port)
        self.profiles = collections.defaultdict(str)  # earlier commands that set variables, by machine
        self.servers = {machine: Service() for machine in (1, 2, 3)}
        for machine in (1, 2, 3, 4):
            for folder in ("etc/haproxy", "etc/kiwi", "etc/prometheus", "var/lib"):
                (root / str(machine) / folder).mkdir(parents=True)

    def translate(self, machine, text):
        text = text.replace("redis-cli ", "redis-cli -p 6379 ")
        text = re.sub(r"(?<![\w/-])/(etc|var/lib)/", rf"{self.root}/{machine}/\1/", text)
        text = re.sub(r"(?<=[ :])(6379|16379|9722|9090|9093)\b", lambda port: str(self.ports[port[0]]), text)
        return text.replace("10.0.0.", self.network).replace("/usr/share/doc/kiwi", str(paths.ROOT))

    def shell(self, machine, script):
        programs = f"{paths.kiwi_server().parent}:{paths.reference('redis-cli').parent}"
        return ["env", f"PATH={programs}:{os.environ['PATH']}", f"MACHINES={self.root}",
                f"HOME={self.root}/{machine}", "bash", "-ec", STAND_INS + self.translate(machine, script)]

    def run(self, machine, script, shown=()):
        """Runs a script, of which only the last line may be a systemctl command. Returns a CompletedProcess."""
        script, _, service = script.partition("systemctl ")
        done = run_as_shown(self.shell(machine, self.profiles[machine] + script), shown, timeout=SECONDS)
        if script.startswith(("set -a", "export")):
            self.profiles[machine] += script + "\n"
        if service and done.returncode == 0:
            self.systemctl(machine, *service.replace("enable --now", "start").split())
        return done

    def systemctl(self, machine, action, unit):
        if unit == "prometheus":
            self.spawn(machine, unit, "exec prometheus --config.file /etc/prometheus/prometheus.yml "
                                      "--storage.tsdb.path /var/lib/prometheus --web.listen-address 127.0.0.1:9090")
        elif unit == "haproxy":
            self.spawn(machine, unit, "sed -Ei '/^ *(user|group|maxconn) /d' /etc/haproxy/haproxy.cfg; "
                                      f"exec {HAPROXY} -db -n 100 -f /etc/haproxy/haproxy.cfg")
        elif unit == "kiwi-archive":
            fields = dict(re.findall(r"^(\w+)=-?(.*)", ARCHIVER_UNIT.read_text(), re.M))
            self.spawn(machine, unit,
                       f"set -a; . {fields['EnvironmentFile']}; exec {fields['ExecStart'].removeprefix('/usr/bin/')}")
        elif action == "stop":
            self.servers[machine].stop()
        else:
            # scp has copied the paths of machine 4.
            settings = self.root / str(machine) / "etc/kiwi/ctl.env"
            settings.write_text(settings.read_text().replace(f"{self.root}/4/", f"{self.root}/{machine}/"))
            server = self.servers[machine]
            server.start(wait=False, command=self.shell(machine, "exec kiwi-server /etc/kiwi/kiwi.conf"))

    def spawn(self, machine, name, script):
        with open(Supervisor.current.folder / f"{name}.log", "ab") as log:
            process = self.stack.enter_context(subprocess.Popen(self.shell(machine, script), stdout=log, stderr=log))
        self.stack.callback(process.kill)

    def follow(self, machine, command, *shown):
        """Runs a command that must print the lines `shown`, and succeed unless it only looks. Returns its output."""
        looks, said = command.startswith(LOOKS), [""]

        def agrees():
            done = self.run(machine, command, shown)
            said[0] = done.stdout
            return (looks or done.returncode == 0) and all(re.search(pattern(line), said[0], re.M) for line in shown)
        try:
            wait_until("", agrees, SECONDS if looks else 0, 0.5)
        except TimeoutError:
            raise AssertionError(f"node{machine}$ {command}: expected {shown}, got {said[0]!r}") from None
        return said[0]

    def set_up(self):
        for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```$", PRODUCTION, re.S | re.M):
            if kind == "sh":
                for machine in re.findall(r"node(\d)", block.splitlines()[0]):
                    self.follow(int(machine), block.replace("\nn=1\n", f"\nn={machine}\n"))
            else:
                for _, machine, command, shown in Page(f"```console\n{block}```").steps:
                    self.follow(machine, command, *shown)
        for machine in self.servers:
            self.profiles[machine] = self.profiles[4]

    def follow_operations(self, steps):
        for _, machine, command, shown in steps:
            secure = f'--cacert /etc/kiwi/ca.crt -u ":$(cat /etc/kiwi/token)" https://10.0.0.{machine}'
            self.follow(machine, command.replace("http://127.0.0.1", secure), *shown)


def test_a_newcomer_sets_up_a_secure_cluster_and_repairs_it(tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path, stack)
        site.set_up()
        site.follow(4, f"unset REDISCLI_AUTH; {REDIS_CLI} get greeting", "NOAUTH …")
        assert site.run(4, "redis-cli -h 10.0.0.1 ping").returncode != 0, "the port takes only TLS"
        assert "KiwiClusterDown" in site.follow(4, "curl -s http://127.0.0.1:9090/api/v1/rules")

        site.follow_operations(REPLACE)
        site.servers[1].kill()
        site.servers[2].kill()
        site.follow_operations(QUORUM_LOSS)
        site.follow(4, f"{REDIS_CLI} get greeting", "hello")
        site.follow(4, REDIS_CLI.replace("10.0.0.3", "10.0.0.4") + " -r 3 get greeting | xargs", "hello hello hello")

        wait_until("the archiver follows the new generation", lambda: any(tmp_path.glob("4/var/lib/*/generation-1")))
        site.follow(4, "kiwi-ctl check /var/lib/kiwi-archive", "no damage found")
        site.follow(4, f"{REDIS_CLI} flushall", "OK")
        position = site.follow(4, "kiwi-ctl log /var/lib/kiwi-archive --match flushall", "… flushall").split()[0]
        site.follow(4, f"kiwi-ctl recover --from /var/lib/kiwi-archive --until-index {position} --yes",
                    "… generation 3 serves")
        site.follow(4, f"{REDIS_CLI} get greeting", "hello")

        switch = re.search(r"node3\$ (sed .*)", (GUIDE.parent / "shards.md").read_text())[1]
        site.follow(3, switch)
        site.follow(3, "systemctl stop kiwi")
        site.follow(3, "systemctl start kiwi")
        site.follow(4, f"{REDIS_CLI} cluster info", "cluster_state:ok…")


def test_haproxy_prefers_the_node_in_its_zone():
    with Cluster(metrics=True, tls=False) as cluster, LoadBalancer(cluster.servers, prefers_first=True) as balancer:
        def reached():
            """Returns the ports of the nodes that six simultaneous connections reach, or None if one of them fails."""
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                clients = [stack.enter_context(Client(balancer.port)) for _ in range(6)]
                return {int(as_dict(client.command("CONFIG", "GET", "port"))["port"]) for client in clients}
            return None
        near, *others = cluster.servers
        assert reached() == {near.port}
        near.stop()
        wait_until("both other nodes get connections", lambda: reached() == {node.port for node in others}, pause=0.1)
        near.start()
        balancer.wait_all_up()
        assert reached() == {near.port}
