"""Runs server processes for tests, and accounts for the exit of every one of them."""
import contextlib
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import threading
import time

from testing import certificates, needs, paths
from testing.keys import KEY_FILE
from testing.ports import free_port
from testing.resp import TIMEOUT_SECONDS, Client, as_dict, ok
from testing.wait import wait_until

PROCESS_SECONDS = 120  # A process gets this long to start or to exit.
# The replies to PING of a server that has loaded its data, with a quorum and without one.
LOADED = ("PONG", "LOADING no-quorum: ", "LOADING reads-stalled: ")
FATAL_REPORT = re.compile(r"(ERROR|WARNING|FATAL): \w+Sanitizer|:\d+: runtime error: |"
                          r":\d+: check failed: |terminate called|(crashed|hung) while applying the log")
PLANTED_POISON = "fault injected kind=poison"
POISON_REPORT = re.compile(r".*(while applying the log|fault.poison has planted|terminate called: std::bad_alloc).*")
DIVERGENCE_ALARM = re.compile(r"divergence detected")
PLANTED_DIVERGENCE = re.compile(r"fault injected .*kind\W+divergence")

# For tests that only want to avoid the disk. The cache mode would otherwise evict.
NO_DISK = {"storage.backend": "memory", "maxmemory": 0, "maxmemory-policy": "noeviction"}
# A cache with these options keeps 2 MB of its log for an absent member.
SHORT_LOG = {"raft.log-max-bytes": "4mb", "raft.checkpoint-bytes": "1mb", "raft.max-entry-bytes": "1mb"}
# These options enable FAULT.INJECT. The file layer keeps unsynced data in memory, so kill() acts as a power cut.
FAULTS = {"fault.enabled": "yes", "fault.file-layer": "yes"}
# With this option alone, as users set it, disk faults hit the real files.
REAL_FAULTS = {"fault.enabled": "yes"}
# A command that waits for an entry must then apply it by itself.
LONE_WORKER = {"runtime.storage-threads-max": 1, "runtime.storage-reserve": "no", "runtime.storage-substitutes-max": 0}
# With this option, a client keeps its connection when the outcome of its write is unknown.
REPORT_UNKNOWN = {"network.unknown-outcome": "error"}
# These pools have room for a long reader, for the applier that waits for it, and for the commands of the test.
FIXED_POOLS = {"runtime.network-threads-min": 1, "runtime.network-threads-max": 1,
               "runtime.storage-threads-min": 4, "runtime.storage-threads-max": 4}
# With these options, every value that can leave memory does so after each entry. The second set fetches nothing.
COLD = {"storage.tier-memory": "1gb", "storage.tier-spill": "all"}
UNFETCHED = COLD | {"storage.tier-spill": "all-unfetched"}
LOG_ENGINES = ("segments", "rocksdb", "leveldb")


class ServerFailure(Exception):
    """A server exited in a way that nobody asked for, or did not exit when it should."""


def tail(path, lines):
    return "\n".join(path.read_text(errors="replace").splitlines()[-lines:])


class Supervisor:
    """Owns every Server that is created until finish(). Their logs and data go into `folder`."""

    current = None

    def __init__(self, folder):
        self.folder = folder
        self.key_file = None  # With --encrypt, every kiwi-server gets this one.
        self.environment = {}  # Further variables for every server.
        self.servers = []
        Supervisor.current = self

    def logs(self):
        return sorted(self.folder.glob("*.log*"))

    def finish(self):
        """Stops all servers. Returns a message for each wrong exit and for each log with a fatal report."""
        Supervisor.current = None
        with contextlib.suppress(ServerFailure):  # Each server also records its failures.
            close_all(self.servers)
        failures = [failure for server in self.servers for failure in server.failures]
        texts = {log: log.read_text(errors="replace") for log in self.logs()}
        planted = any(PLANTED_DIVERGENCE.search(text) for text in texts.values())
        for log, text in texts.items():
            if PLANTED_POISON in text:
                text = POISON_REPORT.sub("", text)
            if report := FATAL_REPORT.search(text) or (not planted and DIVERGENCE_ALARM.search(text)):
                start = text.rfind("\n", 0, report.start()) + 1
                failures.append(f"{log.name} has a fatal report: {text[start:start + 4000]}")
        return failures


def close_all(servers):
    """Closes the servers in reverse order, even if some of them raise."""
    with contextlib.ExitStack() as stack:
        for server in servers:
            stack.callback(server.close)


class Server:
    """A kiwi-server on a free port, which keeps its data folder and its log through restarts.

    `args` maps options to values and may change between starts. A `with` block starts and closes the server.
    Only stop(), kill(), crash() and expect_exit() make an exit legitimate. After any other exit, they and start()
    raise ServerFailure, and the test fails even if it catches the exception.
    With `tls`, `port` is the TLS port, there is no plain one, and the nodes of a cluster use TLS as well.
    """

    tls_by_default = False  # pytest sets it for --tls.
    cold_args = {}  # pytest sets it for --cold.
    host = "127.0.0.1"

    def __init__(self, args=None, *, binary=None, folder=None, port=None, tls=None):
        self.tls = self.tls_by_default if tls is None else tls
        self.args = dict(args or {})
        self.binary = binary or paths.kiwi_server()
        self.port = port or free_port()
        self.launcher = []  # The words before the command line of each start. They must exec the server.
        self.process = None
        self.paused = False
        self.failures = []
        self._freezing = threading.Lock()
        self._expected_codes = set()
        self._was_ready = False
        self._supervisor = Supervisor.current
        descriptor, log = tempfile.mkstemp(".log", f"{pathlib.Path(self.binary).name}-{self.port}-",
                                           self._supervisor and self._supervisor.folder)
        os.close(descriptor)
        self.log = pathlib.Path(log)
        self.owns_folder = folder is None
        self.folder = pathlib.Path(folder or self.log.with_suffix(""))
        self.folder.mkdir(parents=True, exist_ok=True)
        if self._supervisor:
            self._supervisor.servers.append(self)

    def __repr__(self):
        return f"<node {self.id}, {self.log.stem}>"

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *unused):
        self.close()

    @property
    def id(self):
        return int(self.args.get("raft.node-id", 1))

    @property
    def raft_port(self):
        return self.args["raft.port"]

    @property
    def metrics_port(self):
        return self.args["metrics.port"]

    def shares_keys(self):
        """Returns true if this server uses the keys of --encrypt."""
        return bool(self._supervisor and self._supervisor.key_file) and "kiwi-server" in str(self.binary)

    def command_line(self):
        options = {"port": self.port, "bind": self.host, "dir": self.folder, "enable-debug-command": "yes"}
        if self.binary == paths.kiwi_server() and "storage.tier-memory" not in self.args:
            options |= self.cold_args
        if self.shares_keys():
            options[KEY_FILE] = self._supervisor.key_file
        if self.tls:
            options |= {"port": 0, "tls-port": self.port, "tls-cluster": "yes", **certificates.node().server_args()}
            if "raft.port" in self.args and not any(name.startswith("raft.secret") for name in self.args):
                options["tls.node-names"] = "127.0.0.1"
        if "," in str(self.args.get("raft.initial-members")):
            options["raft.bootstrap"] = "yes"  # The rules of identity must also hold for nodes that may bootstrap.
        if "raft.port" in self.args and self.args.get("raft.bind", "127.").startswith("127."):
            options["raft.insecure"] = "yes"  # A test may set a password without a raft.secret.
        words = [word for key, value in (options | self.args).items() for word in (f"--{key}", str(value))]
        return [str(self.binary), *words]

    def start(self, wait=True, command=None, pass_fds=()):
        """Starts a process and returns self. `command` replaces command_line() and must exec the server."""
        assert not self.alive(), f"{self} is already running"
        self._reap()
        self._expected_codes, self._was_ready = set(), False
        environment = os.environ | (self._supervisor.environment if self._supervisor else {})
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen([*self.launcher, *(command or self.command_line())],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=pass_fds,
                                            env=environment, start_new_session=True)
        if wait:
            self.wait_ready()
        return self

    def refused_start(self, command=None):
        """Starts a process that must exit with code 1, and returns its output."""
        offset = self.log.stat().st_size
        self.start(wait=False, command=command).expect_exit(1)
        return self.log.read_bytes()[offset:].decode(errors="replace")

    def wait_ready(self):
        """Waits until the server has loaded its data and admits clients. It need not have a quorum."""
        wait_until(f"{self} has loaded its data",
                   lambda: self.check_alive() and str(self.ask("PING")).startswith(LOADED), PROCESS_SECONDS)
        self._was_ready = True

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def check_alive(self):
        """Returns True, or raises ServerFailure if the process has exited."""
        if not self.alive():
            raise ServerFailure(f"{self} exited with {self.process.returncode}:\n{self.log_tail()}")
        return True

    def open_for(self, user, password):
        """Starts the server, waits until this user may log in, and returns that connection."""
        self.start(wait=False)
        wait_until(f"{user} may log in", lambda: self.check_alive() and self.ask("AUTH", user, password) == "OK")
        client = self.client()
        ok(client.command("AUTH", user, password))
        return client

    def stop(self):
        """Sends SIGTERM and waits for exit code 0."""
        self.resume()
        try:
            # A process that has only just started does not handle the signal yet.
            wait_until(f"{self} listens", lambda: self._was_ready or not self.alive() or self.ask("PING"))
        finally:
            self._end(signal.SIGTERM, 0)

    def kill(self):
        """Sends SIGKILL and waits for the exit."""
        self._end(signal.SIGKILL, -signal.SIGKILL)

    def crash(self):
        """Asks the server to kill itself, and does not wait for the exit."""
        if self.alive():
            self._expected_codes.add(-signal.SIGKILL)
            self.ask("FAULT.INJECT", "crash")

    def expect_exit(self, *codes):
        """Waits until the process exits by itself with one of `codes`. A negative code is a signal."""
        self._expected_codes = set(codes)
        self._reap()

    def close(self):
        """Stops the server and removes its files, except for a log that a Supervisor still needs."""
        self.stop()
        if self.owns_folder:
            shutil.rmtree(self.folder, ignore_errors=True)
        if not self._supervisor:
            self.log.unlink(missing_ok=True)

    def _end(self, signal_number, code):
        if self.alive():
            self._expected_codes.add(code)
            self.process.send_signal(signal_number)
        self._reap()

    def _reap(self):
        if self.process is None:
            return
        try:
            code = self.process.wait(PROCESS_SECONDS)
            problem = None if code in self._expected_codes else f"exited unexpectedly with {code}"
        except subprocess.TimeoutExpired:
            self.process.kill()
            code, problem = self.process.wait(), f"did not exit within {PROCESS_SECONDS} s"
        self.paused = False
        self._expected_codes = {code}  # Each exit is reported once.
        if problem:
            self.failures.append(f"{self} {problem}:\n{self.log_tail()}")
            raise ServerFailure(self.failures[-1])

    def pause(self):
        """Sends SIGSTOP, and returns when every thread has stopped."""
        with self._freezing:
            if self.alive():
                self.process.send_signal(signal.SIGSTOP)
                os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
                self.paused = True

    def freeze(self, seconds):
        """Stops the process for a while, unless the test has paused it. Any thread may call this."""
        with self._freezing:
            if not self.paused and (process := self.process):
                process.send_signal(signal.SIGSTOP)
                time.sleep(seconds)
                process.send_signal(signal.SIGCONT)

    def resume(self):
        if self.paused:
            self.process.send_signal(signal.SIGCONT)
        self.paused = False

    def client(self, timeout=TIMEOUT_SECONDS):
        return Client(self.port, self.host, timeout=timeout, tls=certificates.client_context() if self.tls else None)

    def command(self, *command, db=0, timeout=TIMEOUT_SECONDS):
        """Sends one command on a new connection, and returns the reply, which may be a RespError."""
        with self.client(timeout) as client:
            if db:
                ok(client.command("SELECT", db))
            return client.command(*command)

    def ask(self, *command, timeout=30):
        """Works like command(), but returns None if the server is down or does not answer."""
        try:
            return self.command(*command, timeout=1 if self.paused else timeout)
        except OSError:
            return None

    def answers(self):
        return self.ask("PING") == "PONG"

    def status(self):
        """Returns RAFT.STATUS as a dict, which is empty if the server does not answer."""
        return as_dict(self.ask("RAFT.STATUS"))

    def leads(self):
        return self.status().get("role") == "leader"

    def members(self, field="role"):
        """Returns one field of each member that this node knows, by node id."""
        return {member["id"]: member.get(field) for member in map(as_dict, self.status().get("members", []))}

    def conditions(self):
        """Returns the message of each condition of this node, by its name."""
        return {each["name"]: each["message"] for each in map(as_dict, self.status().get("conditions", []))}

    def log_tail(self, lines=15):
        return tail(self.log, lines)

    def rss_bytes(self):
        return self._memory("VmRSS")

    def data_bytes(self):
        """Returns the size of the writable mappings, which RLIMIT_DATA limits."""
        return self._memory("VmData")

    def peak_bytes(self):
        """Returns the highest resident memory since the start or since forget_peak()."""
        return self._memory("VmHWM")

    def private_bytes(self):
        """Returns the resident memory without the pages of files, such as code, which the kernel can drop."""
        return self.rss_bytes() - self._memory("RssFile")

    def peak_private_bytes(self):
        """Returns the highest private_bytes() since forget_peak(). The pages of files must not change much."""
        return self.peak_bytes() - self._memory("RssFile")

    def processor_seconds(self, system=True):
        """Returns the user time of the server and of its children that have ended, and by default the system time."""
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return sum(map(int, fields[11:15:1 if system else 2])) / os.sysconf("SC_CLK_TCK")

    def wake_ups(self):
        """Returns the voluntary context switches of each running thread, by its id."""
        counts = {}
        for task in pathlib.Path(f"/proc/{self.process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
                counts[task.name] = int(re.search(r"\bvoluntary_ctxt_switches:\s+(\d+)",
                                                  (task / "status").read_text())[1])
        return counts

    def forget_peak(self):
        pathlib.Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")

    def _memory(self, field):
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(rf"{field}:\s+(\d+) kB", status)[1]) << 10


class ConfiguredServer(Server):
    """A server that reads the configuration file `file`, which begins with the content `text`."""

    def __init__(self, text, args=None, *, folder=None, file=None):
        super().__init__(args, folder=folder)
        self.file = file or self.folder.with_name(self.folder.name + ".conf")
        self.file.write_text(text)

    def command_line(self):
        binary, *options = super().command_line()
        return [binary, str(self.file), *options]


class Reference(Server):
    """The pinned valkey-server. It stores nothing unless `args` says so."""

    def __init__(self, args=None, *, binary=None, folder=None, tls=False):
        super().__init__({"save": "", "appendonly": "no", **(args or {})},
                         binary=binary or paths.reference("valkey-server"), folder=folder, tls=tls)


def start_redis_sentinel(primary_port, *lines):
    """Returns a running Redis Sentinel that watches "mymaster". `lines` are added to its configuration."""
    sentinel = Reference()
    file = sentinel.folder / "sentinel.conf"
    file.write_text("\n".join(["bind 127.0.0.1", f"port {sentinel.port}",
                               f"sentinel monitor mymaster 127.0.0.1 {primary_port} 2", *lines, ""]))
    return sentinel.start(command=[sentinel.binary, file, "--sentinel"])


def refused_start(*arguments):
    """Runs kiwi-server with exactly these arguments, expects exit code 1, and returns the output."""
    return Server().refused_start([paths.kiwi_server(), *map(str, arguments)])


def start_after(node, script):
    """Starts the node in a mount namespace of its own, which `script` prepares."""
    needs.assert_declared("namespaces")
    return node.start(command=["unshare", "-rm", "sh", "-ec", f"{script}; exec {shlex.join(node.command_line())}"])


def limit_memory(size):
    """Returns a script that shows a memory limit in the files of cgroup v2 and v1."""
    return ("mount -t tmpfs none /sys/fs/cgroup; mkdir /sys/fs/cgroup/memory; "
            f"echo {size} | tee /sys/fs/cgroup/memory.max > /sys/fs/cgroup/memory/memory.limit_in_bytes")
