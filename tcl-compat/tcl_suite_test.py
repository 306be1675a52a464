"""Runs each unit of Valkey's own Tcl suite against a fresh server. See docs/compatibility.md."""
import contextlib
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile

import pytest

from tcl_verdict import ATTEMPTS_MAX, REFERENCE_SUITE, count_passes, draft_entry, judge, load_expectations
from testing import certificates, paths
from testing.cluster import STEADY, Cluster
from testing.load_balancer import LoadBalancer
from testing.ports import free_port
from testing.server import FATAL_REPORT, PROCESS_SECONDS, Reference, Server

# With --cold, each write goes to the cold store, and the fill loops of unit/maxmemory take minutes.
UNIT_SECONDS = 900 if Server.cold_args else 280
# Each suite has a source tree, with its programs in src/, and options that choose its tests.
SUITES = {
    REFERENCE_SUITE: (paths.REFERENCE, ["--tags", "-slow"]),
    "9.1": (paths.ROOT / ".cache" / "valkey-9.1", ["--tags", "-slow -needs:repl", "--ignore-encoding"]),
}
# A run without options also sends these units through a follower, to show that a client sees no difference.
FOLLOWER_UNITS = ("unit/type/incr",)
SLOW_FOLLOWER_UNITS = ("unit/keyspace", "unit/type/hash", "unit/type/string")
SLOW_CLUSTER_ENABLED_UNITS = ("unit/keyspace", "unit/multi", "unit/scripting")
OPTIONS = {
    # The suite sends its writes one by one, so a sync for each would only measure the disk.
    "raft.fsync": "everysec",
    # Some tests hang unless the server reads the requests of different connections in the order they were sent.
    "runtime.network-threads-max": 1,
}
# These replacements apply to the units that start their own servers.
ADAPTATIONS = (
    # The tests derive maxmemory from the figure that it limits, which is the size of the data in Kiwi.
    ("maxmemory.tcl", "[s used_memory]", "[s used_memory_dataset]"),
    # They leave 100 or 400 KB for keys, but the tables of a database take 400 KB.
    ("maxmemory.tcl", "$used+400*1024", "$used+440*1024"),
    ("maxmemory.tcl", "$used+100*1024", "$used+440*1024"),
    # This line prepares a test that is skipped, and its error would end the unit.
    ("acl.tcl", "$replica replicaof $primary_host $primary_port", ""),
)


def pytest_generate_tests(metafunc):
    option = metafunc.config.option
    suite, mode, units = option.tcl_suite, option.tcl_mode, option.tcl_unit
    params = cases(suite, mode or "standalone", units)
    if not mode and not units:
        params += cases(suite, "follower", FOLLOWER_UNITS) + cases(suite, "follower", SLOW_FOLLOWER_UNITS, slow=True)
        params += cases(suite, "cluster-enabled", SLOW_CLUSTER_ENABLED_UNITS, slow=True)
    metafunc.parametrize("suite, mode, unit, expected", params)


def cases(suite, mode, units, slow=False):
    """Returns the parameters of test_unit for `units`, or for all units if it is empty."""
    variants = [name for name, applies in (("cold", Server.cold_args), ("sanitized", paths.is_sanitized())) if applies]
    known = load_expectations(suite, mode, variants=variants)
    if unknown := set(units) - set(known):
        pytest.fail(f"unknown unit {', '.join(sorted(unknown))}; the units are: {', '.join(known)}", pytrace=False)
    return [pytest.param(suite, mode, unit, known[unit], id=f"{mode}-{unit}",
                         marks=pytest.mark.slow if slow or known[unit].slow else ()) for unit in units or known]


def count_blocked_on_all_nodes(tree, nodes):
    """Makes the suite add up `blocked_clients`. It waits for that field, but INFO describes only one node."""
    with open(tree / "tests" / "support" / "util.tcl", "a") as helpers:
        helpers.write(f"""
            rename status status_of_one_node
            proc status {{r property}} {{
                if {{$property ne "blocked_clients"}} {{ return [status_of_one_node $r $property] }}
                set sum 0
                foreach port {{{' '.join(str(node.port) for node in nodes)}}} {{
                    set node [valkey 127.0.0.1 $port 0 $::tls]
                    incr sum [status_of_one_node $node $property]
                    $node close
                }}
                return $sum
            }}
        """)


@contextlib.contextmanager
def fresh_server(mode, tree, options):
    """Yields the server that the suite talks to. Raises ServerFailure at the end if any node has crashed."""
    if mode in ("leader", "follower"):
        with Cluster(options | STEADY) as cluster:
            yield cluster.leader() if mode == "leader" else cluster.followers()[0]
    elif mode == "balanced":
        # The suite lowers busy-reply-threshold to 1 ms, so a node fails its health check during ordinary scripts.
        with Cluster(options | STEADY, metrics=True) as cluster, \
                LoadBalancer([*cluster.followers(), cluster.leader()], "roundrobin", closes_sessions=False) as balancer:
            count_blocked_on_all_nodes(tree, cluster.servers)
            yield balancer
    elif mode == "valkey":
        with Reference({"enable-protected-configs": "yes"}, binary=tree / "src" / "valkey-server",
                       tls=Server.tls_by_default) as server:
            yield server
    else:
        with Server(options | {"cluster-enabled": "yes" if mode == "cluster-enabled" else "no"}) as server:
            yield server


@contextlib.contextmanager
def external_server(mode, tree, options):
    """Yields the suite's options for a unit that talks to a running server."""
    with fresh_server(mode, tree, options) as server:
        # The suite's own coordinator listens 32 ports below the base port.
        yield ["--host", "127.0.0.1", "--port", str(server.port), "--baseport", str(free_port() + 32),
               *(["--cluster-mode"] if mode == "cluster-enabled" else [])]


@contextlib.contextmanager
def own_servers(mode, tree):
    """Yields the suite's options for a unit that starts servers itself. Fails the test if one of them has crashed."""
    if mode != "valkey":
        command = [sys.executable, pathlib.Path(__file__).with_name("own_server.py"), paths.kiwi_server()]
        program = tree / "src" / "valkey-server"
        program.unlink()
        program.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        program.chmod(0o755)
        for name, old, new in ADAPTATIONS:
            file = tree / "tests" / "unit" / name
            file.write_text(file.read_text().replace(old, new))
    # The suite would take ports that other tests have reserved. The coordinator gets one, and the servers take turns.
    coordinator, *ports = (free_port() for _ in range(9))
    with open(tree / "tests" / "support" / "util.tcl", "a") as helpers:
        helpers.write(f"""
            proc find_available_port {{start count}} {{
                if {{!$::client}} {{ return {coordinator} }}
                while 1 {{
                    set port [lindex {{{' '.join(map(str, ports))}}} [expr {{[incr ::ports_taken] % {len(ports)}}}]]
                    if {{![catch {{close [socket -server unused -myaddr 127.0.0.1 $port]}}]}} {{ return $port }}
                }}
            }}
        """)
    yield ["--dont-clean", "--clients", "1"]
    for log in (tree / "tests" / "tmp").glob("*/std*"):
        assert not FATAL_REPORT.search(text := log.read_text(errors="replace")), text


def write_certificates(folder):
    """Writes the files that the suite expects for TLS. Its tests of ciphers need an RSA key."""
    folder.mkdir()
    server = certificates.shared_ca().issue("server", usages=[certificates.SERVER], use_rsa=True)
    both = certificates.shared_ca().issue("valkey")
    client = certificates.client()
    for file in (server.ca, server.cert, server.key, both.cert, both.key, client.cert, client.key):
        shutil.copy(file, folder)
    subprocess.run(["openssl", "genpkey", "-genparam", "-algorithm", "DH", "-pkeyopt", "group:ffdhe2048",
                    "-out", folder / "valkey.dh"], check=True)


def run_unit(suite, mode, unit, expected, folder, seed, settings):
    """Runs a unit in a copy of the suite below `folder`, and returns its output, which ends at a timeout.

    `settings` are further options of the server, unless the unit starts its own.
    """
    tree = pathlib.Path(tempfile.mkdtemp(prefix="suite-", dir=folder))
    source, selection = SUITES[suite]
    shutil.copytree(source / "tests", tree / "tests")
    with open(tree / "tests" / "support" / "util.tcl", "a") as helpers:
        helpers.write(f"\nexpr {{srand({seed})}}\n")
    (tree / "src").mkdir()
    for program in source.glob("src/valkey-*"):
        (tree / "src" / program.name).symlink_to(program)
    log = tree.with_suffix(".log")
    tls = Server.tls_by_default or unit == "unit/tls"
    if tls:
        write_certificates(tree / "tests" / "tls")

    settings = OPTIONS | ({"raft.fsync": "always"} if expected.synced else {}) | settings
    servers = own_servers(mode, tree) if expected.own_servers else external_server(mode, tree, settings)
    with servers as options, open(log, "wb") as output:
        command = ["tclsh", "tests/test_helper.tcl", *options, "--durable", *selection, "--single", unit]
        command += ["--tls"] if tls else []
        command += ["--ignore-encoding"] if expected.ignore_encoding else []
        command += [word for name in expected.skipped for word in ("--skiptest", name)]
        runner = subprocess.Popen(command, cwd=tree, env=os.environ | {"TERM": "dumb"}, stdin=subprocess.DEVNULL,
                                  stdout=output, stderr=output, start_new_session=True)
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                runner.wait(UNIT_SECONDS)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(runner.pid, signal.SIGKILL)
            runner.wait()
    return log.read_text(errors="replace")


@pytest.mark.timeout(ATTEMPTS_MAX * (UNIT_SECONDS + PROCESS_SECONDS))
@pytest.mark.smoke
def test_unit(suite, mode, unit, expected, tmp_path, seed, record_property, pytestconfig):
    settings = dict(option.split("=", 1) for option in pytestconfig.option.tcl_option)
    outputs = []

    def run():
        outputs.append(run_unit(suite, mode, unit, expected, tmp_path, seed, settings))
        return outputs[-1]

    problems = judge(run, expected)
    record_property("tcl_score", (unit, count_passes(outputs[-1]), expected.tests))
    if problems:
        record_property("tcl_draft", draft_entry(unit, mode, outputs[-1], expected))
        pytest.fail("\n".join(problems), pytrace=False)
