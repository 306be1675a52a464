"""Installs the Debian package in a minimal system under systemd-nspawn (`make verify SUITE=packaging/package`)."""
import pathlib
import re
import shutil
import signal
import subprocess

import pytest

from testing import certificates, debian, paths
from testing.debian import child_of, run
from testing.keys import new_key
from testing.wait import wait_until

pytestmark = pytest.mark.suite("packaging")
SECONDS = 120
NSPAWN = ("systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--link-journal=no", "--console=pipe")
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin", "LANG": "C.UTF-8", "DEBIAN_FRONTEND": "noninteractive",
               "container": "systemd-nspawn"}


class System:
    """A booted system that has only a loopback network. The package is /kiwi.deb there."""

    def __init__(self, root, log):
        self.root = root
        with open(log, "wb") as output:
            self.nspawn = subprocess.Popen([*NSPAWN, "--private-network", "--boot", "-D", root],
                                           stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.init = None

    def wait_booted(self):
        def booted():
            assert self.nspawn.poll() is None, "systemd-nspawn has exited"
            self.init = child_of(self.nspawn.pid)
            return self.init and self.sh("systemctl is-system-running", check=False) in ("running", "degraded")
        wait_until("systemd has started", booted, SECONDS, 0.5)

    def shut_down(self):
        self.nspawn.send_signal(signal.SIGTERM)
        self.nspawn.wait(SECONDS)

    def sh(self, script, check=True):
        return run("nsenter", "-t", self.init, "-m", "-u", "-i", "-n", "-p", "sh", "-ec", script,
                   env=ENVIRONMENT, check=check)

    def cli(self, *words):
        return run("nsenter", "-t", self.init, "-n", paths.reference("redis-cli"), *words, check=False)

    def show(self, name):
        return self.sh(f"systemctl show kiwi --value -p {name}")

    def start(self):
        """Starts the service, which must answer as soon as systemctl returns."""
        said = self.sh("systemctl start kiwi || journalctl -u kiwi")
        assert self.cli("PING") == "PONG", said

    def install(self, package="/kiwi.deb"):
        self.sh(f"apt-get install -y --no-install-recommends {package}")


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    """A system with systemd and logrotate, in which apt has downloaded what the package needs."""
    root = tmp_path_factory.mktemp("package") / "root"
    run("cp", "-a", debian.minimal_root(), root)
    shutil.copy(debian.package(), root / "kiwi.deb")
    run(*NSPAWN, "--resolv-conf=copy-host", "-D", root, "sh", "-ec", """
        apt-get update
        apt-get install -y --no-install-recommends systemd logrotate
        apt-get install -y --no-install-recommends --download-only /kiwi.deb""")
    yield root
    shutil.rmtree(root)


@pytest.fixture
def system(template, tmp_path):
    """A running copy of the template, with the package installed."""
    run("cp", "-a", template, tmp_path / "root")
    booted = System(tmp_path / "root", tmp_path / "console.log")
    try:
        booted.wait_booted()
        booted.install()
        yield booted
    finally:
        booted.shut_down()


def test_lintian_accepts_the_package():
    # These rules are for Debian's archive, which Kiwi is not in.
    ignored = ("initial-upload-closes-no-bugs", "bogus-mail-host", "bogus-mail-host-in-debian-changelog",
               "copyright-without-copyright-notice")
    run("lintian", "--allow-root", "--fail-on=error,warning", f"--suppress-tags={','.join(ignored)}", debian.package())


def test_the_package_documents_programs_options_and_libraries(tmp_path):
    run("dpkg-deb", "--extract", debian.package(), tmp_path)
    for page, text in (("man1/kiwi-server.1", "--check-config"), ("man1/kiwi-ctl.1", "kiwi-ctl cluster create"),
                       ("man5/kiwi.conf.5", "fsync = always")):
        assert text in run("man", "--local-file", tmp_path / f"usr/share/man/{page}.gz")
    assert "complete " in (tmp_path / "usr/share/bash-completion/completions/kiwi-ctl").read_text()
    assert "Lua.org" in (tmp_path / "usr/share/doc/kiwi/libraries/liblua5.1-0-dev/copyright").read_text()


def test_the_service_serves_rotates_upgrades_and_leaves_its_data(system):
    assert (system.show("ActiveState"), system.show("UnitFileState")) == ("inactive", "disabled")
    assert system.sh("systemd-analyze verify --man=no kiwi.service") == ""
    print(system.sh("systemd-analyze security --offline=yes --threshold=20 kiwi.service").splitlines()[-1])
    system.start()
    assert system.cli("SET", "greeting", "hello") == "OK"
    pid = system.show("MainPID")
    assert system.sh(f"stat -c %U /proc/{pid}") == "kiwi"
    assert system.sh("stat -c '%U %a' /etc/kiwi /var/lib/kiwi").splitlines() == ["kiwi 750", "kiwi 700"]
    assert system.cli("CONFIG", "GET", "maxclients").split() == ["maxclients", "10000"]

    system.sh("logrotate --force /etc/logrotate.d/kiwi; systemctl reload kiwi")
    wait_until("a new log file appears", (system.root / "var/log/kiwi/kiwi.log").exists, SECONDS)
    assert "ready to accept" in (system.root / "var/log/kiwi/kiwi.log.1").read_text()

    assert system.cli("CONFIG", "SET", "timeout", 77) == system.cli("CONFIG", "REWRITE") == "OK"
    system.sh("""dpkg-deb --raw-extract /kiwi.deb /next
                 sed -i 's/^Version: .*/&+next/' /next/DEBIAN/control
                 dpkg-deb -Znone --build /next /next.deb""")
    system.install("/next.deb")
    assert system.show("MainPID") == pid, "only the operator may restart a member"

    system.sh(f"kill -KILL {pid}")
    wait_until("systemd starts it again", lambda: system.cli("GET", "greeting") == "hello", SECONDS, 0.2)
    assert system.cli("CONFIG", "GET", "timeout").split() == ["timeout", "77"]
    system.sh("systemctl stop kiwi")
    assert system.show("Result") == "success"

    system.start()
    system.sh("apt-get remove -y kiwi")
    assert "refused" in system.cli("PING")
    system.sh("apt-get purge -y kiwi; test ! -e /etc/kiwi")
    system.install()
    system.start()
    assert system.cli("GET", "greeting") == "hello"


def test_the_archiver_runs_as_a_service_and_undoes_a_flush(system):
    assert system.sh("systemd-analyze verify --man=no kiwi-archive.service") == ""
    assert system.sh("systemctl is-enabled kiwi-archive", check=False) == "disabled"
    system.start()
    assert system.cli("SET", "greeting", "hello") == "OK"
    system.sh("""echo 'KIWI_ARCHIVE_ARGS="--poll-ms 100"' >/etc/kiwi/ctl.env; systemctl start kiwi-archive""")
    wait_until("a backup is stored", lambda: "stored a backup" in system.sh("journalctl -u kiwi-archive"), SECONDS, 0.5)
    assert system.cli("FLUSHALL") == "OK"
    found = wait_until("the flush is archived", lambda: re.search(
        r"^\d+:\d+", system.sh("kiwi-ctl log /var/lib/kiwi-archive --match flushall", check=False), re.M), SECONDS, 0.5)
    system.sh(f"kiwi-ctl recover --from /var/lib/kiwi-archive --until-index {found[0]} --yes")
    assert system.cli("GET", "greeting") == "hello"

    system.sh("apt-get purge -y kiwi")
    assert system.sh("systemctl is-active kiwi-archive", check=False) == "inactive"
    assert any((system.root / "var/lib/kiwi-archive").iterdir())


def test_the_sandbox_allows_tls_key_commands_sockets_and_recovery(system):
    certificate = certificates.node()
    for file in (certificate.cert, certificate.key, certificate.ca):
        shutil.copy(file, system.root / "etc/kiwi")
    (system.root / "etc/kiwi/keys").write_text(new_key())
    (system.root / "etc/kiwi/kiwi.conf").write_text(
        "".join(f"{name} /etc/kiwi/{file.name}\n" for name, file in certificate.server_args().items()) + """
        tls-port 6380
        dir /var/lib/kiwi
        unixsocket /run/kiwi/kiwi.sock
        unixsocketperm 770
        unixsocketgroup users
        log.audit-file /var/log/kiwi/audit.log
        storage.backend rocksdb
        storage.encryption-key-command "cat /etc/kiwi/keys && ! touch /srv/outside"
        """)
    system.sh("chown -R kiwi: /etc/kiwi /srv; adduser kiwi users")
    system.start()
    assert system.cli("-p", 6380, *certificate.cli_args(), "SET", "greeting", "hello") == "OK"
    socket = pathlib.Path(f"/proc/{system.init}/root", "run/kiwi/kiwi.sock")
    assert system.cli("-s", socket, "GET", "greeting") == "hello"
    assert re.search(r"^Seccomp:\s+2$", system.sh(f"cat /proc/{system.show('MainPID')}/status"), re.M)

    system.sh("kiwi-ctl backup --key-file=/etc/kiwi/keys /var/backups/monday")
    assert system.cli("FLUSHALL") == "OK"
    system.sh("kiwi-ctl recover --key-file=/etc/kiwi/keys --from=/var/backups/monday --yes")
    assert system.cli("GET", "greeting") == "hello"


def test_the_service_stays_up_while_its_node_is_uninitialized_and_takes_a_join_token(system):
    system.sh("sed -i -e 's/^port = 0$/port = 16379/' -e 's/^.*bootstrap =.*/bootstrap = no/' /etc/kiwi/kiwi.conf")
    system.sh("timeout 60 systemctl start kiwi")
    pid = system.show("MainPID")
    assert "LOADING uninitialized" in system.cli("SET", "greeting", "hello")
    system.sh("kiwi-ctl create 127.0.0.1:16379")
    assert system.cli("SET", "greeting", "hello") == "OK"
    assert [system.show(name) for name in ("ActiveState", "MainPID", "NRestarts")] == ["active", pid, "0"]

    system.sh("kiwi-ctl backup /var/backups/monday; systemctl stop kiwi; rm -r /var/lib/kiwi; systemctl start kiwi")
    assert "LOADING uninitialized" in system.cli("GET", "greeting")
    system.sh("kiwi-ctl recover --from=/var/backups/monday --yes")
    assert system.cli("GET", "greeting") == "hello"
