"""Runs programs that are written for Redis while their server, or the leader of three, is killed with
kill -9 and comes back. Each program judges its own outcome; see README.md."""
import contextlib
import json
import os
import re
import shutil
import subprocess
import threading
import time
import urllib.request

import pytest

from clients.programs import ANSWER_SECONDS, HERE, REDISVL_PYTHON, Program, Script
from testing import full_cache, leader_changes, npm, paths
from testing.cluster import STEADY, Cluster
from testing.documents import section
from testing.load_balancer import LoadBalancer, create_app_user
from testing.ports import free_port
from testing.relay import Relay
from testing.resp import info, ok
from testing.server import Reference
from testing.shards import SLOTS, form_valkey_cluster, shard_status
from testing.suites import slow_except
from testing.wait import wait_until

pytestmark = pytest.mark.heavy  # Most programs need npm.

LANGGRAPH, SEMANTIC_CACHE, ONCE = (section(paths.ROOT / "docs" / "guides" / "clients.md", title)
                                   for title in ("LangGraph", "A semantic cache", "Retry safely with ONCE"))


PROGRAMS = {
    "ioredis": Program("writers.js", "ioredis", "plain"),
    "ioredis-cluster": Program("writers.js", "ioredis", "cluster", quick=True),
    "ioredis-sentinel": Program("writers.js", "ioredis", "sentinel"),
    "ioredis-cluster-tls": Program("writers.js", "ioredis", "cluster", tls=True),
    "ioredis-sentinel-tls": Program("writers.js", "ioredis", "sentinel", quick=True, tls=True),
    "ioredis-5-cluster": Program("writers.js", "ioredis-5", "cluster"),
    "ioredis-5-sentinel": Program("writers.js", "ioredis-5", "sentinel"),
    "node-redis": Program("writers.js", "redis", "plain"),
    "node-redis-cluster": Program("writers.js", "redis", "cluster", waits_for_node=True),
    "node-redis-sentinel": Program("writers.js", "redis", "sentinel", quick=True),
    "node-redis-5": Program("writers.js", "redis-5", "plain"),
    "node-redis-5-cluster": Program("writers.js", "redis-5", "cluster", waits_for_node=True),
    "node-redis-5-sentinel": Program("writers.js", "redis-5", "sentinel"),
    "node-redis-4": Program("writers.js", "redis-4", "plain"),
    "node-redis-4-cluster": Program("writers.js", "redis-4", "cluster", waits_for_node=True),
    "glide": Program("writers.js", "glide", "plain"),
    "glide-all-addresses": Program("writers.js", "glide", "addresses", waits_for_node=True),
    "redis-py-sentinel": Program("redis_py.py", "redis", "sentinel", quick=True),
    "redis-py-sentinel-tls": Program("redis_py.py", "redis", "sentinel", quick=True, tls=True),
    "bullmq": Program("bullmq.js", "ioredis", "sentinel", quick=True),
    "bullmq-node-redis": Program("bullmq.js", "redis", "plain"),
    "sessions": Program("sessions.js", "redis", "sentinel", quick=True),
    "sessions-node-redis-5": Program("sessions.js", "redis-5", "plain"),
    "limits": Program("limits.js", "ioredis", "sentinel", quick=True),
    "limits-node-redis-4": Program("limits.js", "redis-4", "plain"),
    "locks": Program("locks.js", "ioredis", "sentinel", quick=True),
    "messages": Program("messages.js", "ioredis", "sentinel", quick=True),
    "messages-node-redis": Program("messages.js", "redis", "plain"),
    "langgraph": Program("langgraph.js", "redis-4", "plain"),
    "langchain": Program("vectors.js", "redis-4", "plain"),
    "redis-om": Program("entities.js", "redis-4", "plain"),
    "redisvl": Program("redis_vl.py", "redis", "plain"),
}
# These programs need more than the production guide's user may do.
MORE_RIGHTS = {"langgraph.js": ["+keys"], "entities.js": ["+ft.dropindex"], "vectors.js": ["+ft.dropindex"],
               "redis_vl.py": ["+ft._list", "+ft.dropindex"]}
# Behind a load balancer, each pair of a program and a library connects to one address.
BALANCED = sorted({(program.script, program.library) for program in PROGRAMS.values()})


@pytest.fixture(scope="session")
def node_modules():
    if not shutil.which("npm"):
        pytest.fail("npm is not installed; run `make npm`", pytrace=False)
    return npm.install_client_packages()


def check_program(request, program, nodes, rounds):
    """Runs the program while the leader is killed and stopped by turns, and checks the program's verdict."""
    modules = request.getfixturevalue("node_modules") if program.script.endswith(".js") else ""
    cluster_mode = program.mode == "cluster"
    options = {"cluster-enabled": "yes" if cluster_mode else "no",
               "network.real-roles": "auto" if program.mode == "plain" else "yes"}
    cluster = Cluster(options, nodes, tls=program.tls).start()
    # A plain client is given a follower, which forwards its writes.
    servers = [cluster.leader(), *cluster.followers()] if cluster_mode else [*cluster.followers(), cluster.leader()]
    with Script(program, modules, [server.port for server in servers]) as script:
        script.work()
        for n in range(rounds):
            leader = cluster.leader()
            leader.stop() if n % 2 else leader.kill()
            if nodes > 1:
                cluster.leader(other_than=leader)
                if not program.waits_for_node and (program.mode != "plain" or servers[0].alive()):
                    script.work()
            leader.start()
            script.work()
        script.finish()


@pytest.mark.parametrize("name", slow_except("redis-py-sentinel", [name for name in PROGRAMS if PROGRAMS[name].quick]))
@pytest.mark.smoke
def test_a_program_survives_a_failover(request, name):
    check_program(request, PROGRAMS[name], nodes=3, rounds=1)


@pytest.mark.suite("applications")
@pytest.mark.parametrize("script, library", BALANCED)
def test_a_program_survives_behind_a_load_balancer(start_cluster, node_modules, pytestconfig, script, library):
    """Each node in turn becomes the leader and is killed or stopped, so every connection sees both events."""
    cluster = start_cluster(metrics=True)
    login = create_app_user(cluster.leader(), *MORE_RIGHTS.get(script, ()))
    with LoadBalancer(cluster.servers) as balancer, \
            Script(Program(script, library, "plain"), node_modules, [balancer.port], **login) as program:
        program.work()
        assert any(b" user=app " in node.command("CLIENT", "LIST") for node in cluster.servers)
        for n in range(pytestconfig.option.rounds):
            for node in cluster.servers:
                if cluster.leader() is not node:
                    leader_changes.depose(cluster.leader(), [node], "transfer")
                    program.work()
                node.stop() if n % 2 else node.kill()
                program.work()
                node.start()
                balancer.wait_all_up()
        program.finish()


@pytest.mark.slow
@pytest.mark.parametrize("library, protocol", [("redis-4", 2), ("redis-5", 2), ("redis", 2), ("redis", 3)])
def test_the_json_calls_of_node_redis_work(node, node_modules, library, protocol):
    subprocess.run(["node", HERE / "documents.js", library, str(node.port), str(protocol)], check=True,
                   env={**os.environ, "NODE_PATH": str(node_modules)}, timeout=ANSWER_SECONDS)


@pytest.mark.suite("applications")
def test_the_validation_suite_of_langgraph_passes_through_a_leader_crash(start_cluster, node_modules, tmp_path):
    cluster = start_cluster()  # With the long election timeout of STEADY, reads would give up before it has passed.
    # ES modules find their packages only in a parent folder.
    (tmp_path / "node_modules").symlink_to(node_modules)
    shutil.copy(HERE / "langgraph_validation.mjs", tmp_path / "langgraph.test.mjs")
    leader, follower = cluster.leader(), cluster.followers()[0]
    command = ["node", node_modules / "vitest" / "vitest.mjs", "run", "--globals", "--testTimeout=60000",
               "--hookTimeout=60000", "--reporter=json", "--outputFile=report.json"]
    with subprocess.Popen(command, cwd=tmp_path, env={**os.environ, "PORT": str(follower.port)}) as suite:
        try:
            wait_until("the suite searches", lambda: suite.poll() is not None or "cmdstat_ft.search" in info(follower))
            leader.kill()
            assert suite.poll() is None, "the suite has ended before the crash"
            suite.wait(10 * ANSWER_SECONDS)
        finally:
            suite.kill()
    tests = json.loads((tmp_path / "report.json").read_text())["testResults"][0]["assertionResults"]
    print(f"{sum(test['status'] == 'passed' for test in tests)} of {len(tests)} tests have passed")
    assert not {test["fullName"]: test["failureMessages"] for test in tests if test["status"] != "passed"}
    assert suite.returncode == 0


def run_recipe(cluster, recipe, rights, interpreter, prelude="", **options):
    """Runs a recipe's code as the production guide's user, before and after a crash. Returns both outputs."""
    login = create_app_user(cluster.leader(), *rights)
    code = re.search(r"^```\w+\n(.*?)^```", recipe, re.S | re.M)[1]

    def run():
        address = f"{login['APP_PASSWORD']}@127.0.0.1:{cluster.leader().port}"
        return subprocess.check_output([*interpreter, prelude + code.replace("PASSWORD@kiwi:6379", address)], text=True,
                                       timeout=ANSWER_SECONDS, **options)
    before = run()
    cluster.leader().kill()
    return before, run()


@pytest.mark.suite("applications")
def test_the_recipe_for_langgraph_continues_its_thread_after_a_crash(cluster, node_modules):
    assert run_recipe(cluster, LANGGRAPH, MORE_RIGHTS["langgraph.js"], ["node", "--input-type=module", "-e"],
                      cwd=node_modules.parent) == ("turn 1\n", "turn 2\n")


@pytest.mark.suite("applications")
@pytest.mark.parametrize("protocol", ["2", "3"])
@pytest.mark.parametrize("program, script", [(REDISVL_PYTHON, "search_methods.py"), ("node", "search_methods.js")],
                         ids=["redis-py", "node-redis"])
def test_each_search_method_works_or_is_refused(cluster, node_modules, program, script, protocol):
    done = subprocess.run([program, HERE / script, str(cluster.followers()[0].port), protocol], text=True, check=False,
                          env=os.environ | {"NODE_PATH": str(node_modules)}, capture_output=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.suite("applications")
def test_the_recipe_for_a_semantic_cache_asks_the_model_once(cluster):
    prelude = "from redis_vl import embed\ndef ask_model(prompt): print('asked'); return 'Paris'\n"
    assert run_recipe(cluster, SEMANTIC_CACHE, (), [REDISVL_PYTHON, "-c"], prelude,
                      cwd=HERE) == ("asked\nParis\n", "Paris\n")


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 3], ids=["standalone", "replicated"])
def test_bullmq_loses_no_job_beside_a_full_cache(start_cluster, node_modules, nodes):
    cluster = start_cluster(full_cache.OPTIONS, nodes)
    ports = [server.port for server in (*cluster.followers(), cluster.leader())]
    with full_cache.full_cache(cluster.servers), Script(Program("bullmq.js", "ioredis", "plain"), node_modules,
                                                        ports) as script:
        script.work()
        script.finish()


@pytest.mark.suite("applications")
def test_bullmq_loses_nothing_in_a_protected_database(start_cluster, node_modules):
    cluster = start_cluster(leader_changes.OPTIONS | {"maxmemory": "6mb", "maxmemory-policy": "allkeys-lru",
                                                      "maxmemory-evict-databases": 1})
    follower = cluster.followers()[0]
    others = [node for node in cluster.servers if node is not follower]
    with Script(Program("cache_and_queue.js", "ioredis", "plain"), node_modules, [follower.port]) as script:
        for how in ("kill", "sigterm", "kill"):
            for _ in range(10):  # Each time, the program writes 2 MB to the cache.
                script.work()
            while (leader := cluster.leader()) is follower:
                leader_changes.depose(follower, others, "transfer")
            leader_changes.depose(leader, [node for node in cluster.servers if node is not leader], how)
            script.work()
            leader_changes.bring_back(leader, how)
            cluster.wait_serving()
        assert not script.finish()
    assert 0 < follower.command("DBSIZE", db=1) < 100


class ClusterCli:
    """Counts with one `redis-cli -c`, and has the methods of a Script."""

    def __init__(self, port):
        self.process = subprocess.Popen([paths.reference("redis-cli"), "-c", "--raw", "-p", str(port)],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self.replies, self.ended = [], False
        self.thread = threading.Thread(target=self.count)
        self.thread.start()

    def count(self):
        while not self.ended:
            self.process.stdin.write(f"INCR counter:{len(self.replies) % 16}\n")
            self.replies.append(next(line for line in self.process.stdout if not line.startswith("-> Redirected")))

    def work(self):
        wanted = len(self.replies) + 32
        wait_until("redis-cli counts on", lambda: len(self.replies) >= wanted)

    def finish(self):
        self.close()
        return [reply for i, reply in enumerate(self.replies) if reply != f"{i // 16 + 1}\n"]

    def close(self):
        self.ended = True
        self.thread.join(ANSWER_SECONDS)
        self.process.kill()
        self.process.wait()


@pytest.mark.parametrize("nodes", [pytest.param(1, marks=pytest.mark.slow),
                                   pytest.param(3, marks=pytest.mark.suite("applications"))])
def test_programs_see_no_error_from_one_to_three_to_two_shards(start_shards, node_modules, nodes):
    shards = start_shards(1, nodes, args=STEADY if nodes > 1 else {})
    ports = [shards.leader(0).port]
    with contextlib.ExitStack() as stack:
        # No node fails here, so no job needs a lock that expires, as a short one would on a busy machine.
        scripts = [stack.enter_context(Script(Program(*used, "cluster"), node_modules, ports, LOCK_MS="600000"))
                   for used in [("redis_py.py", "redis"), ("writers.js", "ioredis"), ("writers.js", "redis"),
                                ("bullmq.js", "ioredis")]]
        scripts.append(stack.enter_context(contextlib.closing(ClusterCli(ports[0]))))

        def work():
            for script in scripts:
                script.work()

        work()
        for index in (1, 2):
            shards.add_shard()
            shards.migrate(0, index, SLOTS * index // 3, SLOTS * (index + 1) // 3 - 1)
            work()
        shards.migrate(1, 2, SLOTS // 3, SLOTS * 2 // 3 - 1)
        ok(shards.admin("SHARD", "REMOVE", 2))
        work()
        assert [shard["id"] for shard in shard_status(shards.leader(0))["shards"]] == [1, 3]
        assert not any([script.finish() for script in scripts])


@pytest.mark.suite("applications")
@pytest.mark.parametrize("name", ["redisvl", "langchain", "redis-om"])
def test_a_program_searches_all_shards(start_shards, node_modules, name):
    shards = start_shards(3)
    program = Program(PROGRAMS[name].script, PROGRAMS[name].library, "cluster")
    with Script(program, node_modules, [shards.leader(1).port]) as script:
        script.work()
        assert not script.finish()


each_cluster_client = pytest.mark.parametrize("script, library", [
    ("redis_py.py", "redis"), ("writers.js", "ioredis"), ("writers.js", "redis"), ("writers.js", "glide"),
    ("go_redis.go", "go-redis")])


@pytest.mark.suite("applications")
@each_cluster_client
def test_default_settings_see_no_error_in_planned_changes(start_shards, node_modules, script, library):
    shards = start_shards(3, 3, args=STEADY)
    ports = [server.port for server in shards.servers]
    with Script(Program(script, library, "defaults"), node_modules, ports) as program:
        program.work()
        for n in range(50):
            cluster = shards.clusters[n % 3]
            leader_changes.depose(cluster.leader(), cluster.followers(), "transfer")
            program.work()
        for cluster in shards.clusters:
            for server in cluster.servers:
                server.stop()
                server.start()
                cluster.wait_serving()
                if library == "glide":  # See "Restart a node" in docs/guides/operate.md.
                    wait_until("it has reconnected", lambda: b"lib-name=Glide" in server.command("CLIENT", "LIST"))
                program.work()
        shards.migrate(0, 1, 0, SLOTS // 4)
        program.work()
        assert not program.finish()


@contextlib.contextmanager
def valkey_cluster():
    """Yields three primaries and then their replicas, with Valkey's default timeouts."""
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(Reference({"cluster-enabled": "yes", "cluster-port": free_port()},
                                                 binary=paths.peer("valkey"))) for _ in range(6)]
        form_valkey_cluster(servers, [(SLOTS * i // 3, SLOTS * (i + 1) // 3 - 1) for i in range(3)])
        for primary, replica in zip(servers, servers[3:]):
            name = primary.command("CLUSTER", "MYID")
            wait_until("the replica knows its primary", lambda: replica.command("CLUSTER", "REPLICATE", name) == "OK")
        wait_until("the replicas follow", lambda: all(info(s)["master_link_status"] == "up" for s in servers[3:]))
        yield servers


@pytest.mark.suite("applications")
@each_cluster_client
def test_a_leader_crash_loses_nothing_and_is_compared_with_valkey(start_shards, node_modules, script, library):
    def crash(name, servers, victim, heirs):
        with Script(Program(script, library, "defaults"), node_modules, [s.port for s in servers]) as program:
            program.work()
            victim.kill()
            begin = time.monotonic()
            wait_until("another node takes over", lambda: any(info(s)["role"] == "master" for s in heirs))
            seconds = time.monotonic() - begin
            victim.start()  # node-redis stays with a dead primary.
            program.work()
            verdict = program.ask("end")
        print(f"\n{name}: failover {seconds:.1f} s, errors {verdict['errors']}, faults {verdict['faults']}")
        return verdict["faults"]

    with valkey_cluster() as servers:
        crash("Valkey", servers, servers[0], [servers[3]])
    shards = start_shards(3, 3)
    assert not crash("Kiwi", shards.servers, shards.leader(0), shards.clusters[0].followers())


class LosingRelay(Relay):
    """Closes the connection instead of passing on the first reply that is the integer 50."""

    lost = False

    def passes(self, data):
        if self.lost or data != b":50\r\n":
            return True
        self.lost = True
        return False


@pytest.mark.parametrize("language", ["python", pytest.param("js", marks=pytest.mark.slow)])
def test_an_example_of_once_counts_once_although_its_library_sends_twice(request, node, language):
    """Runs the examples of ONCE in the clients' guide over a connection that breaks before the reply."""
    relay = LosingRelay(node.port)
    code = re.search(rf"```{language}\n(.*?)```", ONCE, re.S)[1].replace("7001", str(relay.port))
    interpreter = ["/usr/bin/python3", "-c"] if language == "python" else ["node", "-e"]
    modules = request.getfixturevalue("node_modules") if language == "js" else ""
    try:
        printed = subprocess.check_output([*interpreter, code], env={**os.environ, "NODE_PATH": str(modules)},
                                          timeout=ANSWER_SECONDS)
    finally:
        relay.close()
    assert relay.lost
    assert printed.strip() == node.command("GET", "{acct7}:balance") == b"50"


@pytest.mark.suite("applications")
@pytest.mark.parametrize("nodes", [1, 3], ids=["standalone", "replicated"])
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_survives_kills_and_restarts(request, name, nodes):
    check_program(request, PROGRAMS[name], nodes, request.config.option.rounds)


@pytest.mark.suite("applications")
def test_redis_exporter_reads_every_node(cluster):
    port = free_port()

    def scrape(node):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/scrape?target=127.0.0.1:{node.port}") as page:
                return page.read().decode()
        except OSError:
            return ""
    with subprocess.Popen(["prometheus-redis-exporter", "-web.listen-address", f"127.0.0.1:{port}"]) as exporter:
        try:
            for node in cluster.servers:
                page = wait_until("the exporter answers", lambda: scrape(node))
                assert "\nredis_up 1\n" in page and "\nredis_connected_slaves 0\n" in page and 'role="master"' in page
        finally:
            exporter.kill()
