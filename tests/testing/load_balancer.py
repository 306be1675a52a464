"""Runs HAProxy before a cluster, with the configuration and the ACL user of docs/guides/install.md."""
import re
import shlex
import shutil
import socket
import subprocess
import tempfile

from testing import certificates, paths
from testing.documents import section
from testing.ports import free_port
from testing.resp import TIMEOUT_SECONDS, Client, ok
from testing.server import Supervisor
from testing.wait import wait_until

GUIDE = paths.ROOT / "docs" / "guides" / "install.md"
PRODUCTION = section(GUIDE, "Set up a production cluster")
HAPROXY = shutil.which("haproxy") or "/usr/sbin/haproxy"


def create_app_user(server, *more_rules):
    """Creates the guide's user for applications, and returns the environment variables that name it."""
    rules = re.search(r'acl setuser app on ">[^"]*" (.*)', PRODUCTION)[1]
    ok(server.command("ACL", "SETUSER", "app", "on", ">secret", *shlex.split(rules), *more_rules))
    return {"APP_USER": "app", "APP_PASSWORD": "secret"}


class LoadBalancer:
    """HAProxy on `port`, which a `with` block starts and stops. The servers need metrics ports without TLS.

    With the algorithm "roundrobin", connections go to the servers in the given order. Without `closes_sessions`, a
    server that fails its health check keeps its connections. With `prefers_first`, the first server is the one in
    HAProxy's own zone. With `names_clients`, HAProxy speaks the PROXY protocol.
    """

    def __init__(self, servers, algorithm=None, closes_sessions=True, prefers_first=False, names_clients=False):
        self.servers, self.port, self._status_port = servers, free_port(), free_port()
        self.tls = servers[0].tls
        text = re.search(r"haproxy.cfg <<END\n(.*?)^END$", PRODUCTION, re.S | re.M)[1]
        text = re.sub(r"^ *(user|group|server) .*\n| check-ssl ca-file \S+", "", text, flags=re.M)
        text = re.sub(r"bind \S+", f"bind 127.0.0.1:{self.port}", text)
        text = text.replace("global\n", f"global\n  nbthread 1\n  stats socket ipv4@127.0.0.1:{self._status_port}\n")
        text = re.sub(r"maxconn \d+", "maxconn 400", text)  # This fits the usual limit of 1024 descriptors.
        if algorithm:
            text = re.sub(r"balance \w+", f"balance {algorithm}", text)
        if not closes_sessions:
            text = text.replace(" on-marked-down shutdown-sessions", "")
        if names_clients:
            text = text.replace("default-server ", "default-server send-proxy-v2 ")
        lines = [f"  server node{each.id} 127.0.0.1:{each.port} port {each.metrics_port}" for each in servers]
        if prefers_first:
            recipe = re.search(r"^```text\n(.*? backup\n)```$", PRODUCTION, re.S | re.M)[1]
            lines = [re.sub(r"  server node(\d) \S+", lambda server: lines[int(server[1]) - 1], recipe)]
        self._text = text + "\n".join(lines) + "\n"
        self._process = None

    def __enter__(self):
        folder = Supervisor.current.folder
        with tempfile.NamedTemporaryFile("w", suffix=".cfg", dir=folder, delete=False) as file:
            file.write(self._text)
        with open(folder / "haproxy.log", "ab") as log:
            self._process = subprocess.Popen([HAPROXY, "-db", "-f", file.name], stdout=log, stderr=log)
        try:
            self.wait_all_up()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *unused):
        self._process.kill()
        self._process.wait()

    def client(self, timeout=TIMEOUT_SECONDS):
        return Client(self.port, timeout=timeout, tls=certificates.client_context() if self.tls else None)

    def count(self, pattern):
        """Returns the number of servers whose row in HAProxy's statistics contains the regular expression."""
        assert self._process.poll() is None, "HAProxy has exited"
        try:
            with socket.create_connection(("127.0.0.1", self._status_port)) as status:
                status.sendall(b"show stat\n")
                return len(re.findall(f"^kiwi,node.*{pattern}", status.makefile().read(), re.M))
        except ConnectionError:
            return 0

    def wait_all_up(self):
        """Waits until every server has passed its latest health check, and gets connections."""
        wait_until("HAProxy uses all nodes", lambda: self.count(",UP,.*L7OK") == len(self.servers), pause=0.1)
