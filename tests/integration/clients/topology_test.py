"""Runs programs that discover the topology from INFO: nginx with Nchan, and Redis Sentinel."""
import contextlib
import http.client
import itertools
import shutil
import subprocess
import time
import urllib.request

import pytest

from testing.cluster import STEADY
from testing.load_balancer import LoadBalancer
from testing.ports import free_port
from testing.replication import start_sentinels
from testing.resp import as_dict, info, ok, unanswered
from testing.wait import wait_until

pytestmark = pytest.mark.suite("applications")

NGINX = shutil.which("nginx") or "/usr/sbin/nginx"
NGINX_CONFIGURATION = """
load_module /usr/lib/nginx/modules/ngx_nchan_module.so;
daemon off;
pid nginx.pid;
error_log error.log notice;
events {{}}
http {{
  access_log off;
  {temporary_paths}
  upstream kiwi {{ nchan_redis_server redis://127.0.0.1:{upstream}; }}
  server {{
    listen 127.0.0.1:{port};
    location = /pub {{ nchan_publisher; nchan_channel_id $arg_id; nchan_redis_pass kiwi; }}
    location = /sub {{ nchan_subscriber eventsource; nchan_channel_id $arg_id; nchan_redis_pass kiwi; }}
  }}
}}
"""
REAL_ROLES = {"network.real-roles": "yes"}


@contextlib.contextmanager
def nginx(folder, upstream):
    """Yields the URL of a running nginx, and checks afterwards that no worker has crashed."""
    folder.mkdir()
    port, log = free_port(), folder / "error.log"
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary_paths = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
    (folder / "nginx.conf").write_text(NGINX_CONFIGURATION.format(
        port=port, upstream=upstream, temporary_paths=temporary_paths))
    with subprocess.Popen([NGINX, "-p", folder, "-c", "nginx.conf", "-e", log]) as process:
        try:
            yield f"http://127.0.0.1:{port}"
            assert "exited on signal" not in log.read_text()
        finally:
            print(log.read_text()[-3000:])
            process.terminate()


def delivers(publisher, subscriber, channel):
    """Returns true if a subscriber of one nginx gets a stored and then a live message from the other."""
    def publish(text):
        urllib.request.urlopen(f"{publisher}/pub?id={channel}", text, timeout=5).close()

    try:
        publish(b"stored")
        request = urllib.request.Request(f"{subscriber}/sub?id={channel}", headers={"Accept": "text/event-stream"})
        with urllib.request.urlopen(request, timeout=5) as events:
            if b"data: stored\n" not in events:
                return False
            publish(b"live")
            return b"data: live\n" in events
    except (OSError, http.client.HTTPException) as error:
        print("Nchan does not work yet:", error)
        return False


def test_nchan_works_through_a_load_balancer_and_across_failovers(start_cluster, tmp_path):
    cluster, channels = start_cluster(metrics=True), itertools.count()
    with (LoadBalancer(cluster.servers, "roundrobin") as balancer, nginx(tmp_path / "a", balancer.port) as first,
          nginx(tmp_path / "b", balancer.port) as second):
        def works():
            return delivers(first, second, next(channels)) and delivers(second, first, next(channels))
        wait_until("Nchan works", works, pause=0.2)
        assert all(works() for _ in range(5))
        for _ in range(2):
            old = cluster.leader()
            old.kill()
            wait_until("Nchan works without the old leader", works, pause=0.2)
            old.start()
            balancer.wait_all_up()


def named_port(sentinel):
    return int(sentinel.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1])


@pytest.mark.heavy
@pytest.mark.parametrize("remembered", [False, True], ids=["fresh", "remembering-replicas"])
def test_sentinels_disconnect_no_client_of_default_nodes(start_cluster, remembered):
    """Sentinels that have once seen the members as replicas try to convert them every ten seconds."""
    cluster = start_cluster(STEADY | (REAL_ROLES if remembered else {}))
    sentinels = start_sentinels(cluster.leader(), 3, down_after=60_000)
    if remembered:
        for node in cluster.servers:
            node.stop()
            node.args["network.real-roles"] = "no"
        cluster.start()
    writers, subscribers = ([node.client() for node in cluster.servers] for _ in range(2))
    for subscriber in subscribers:
        ok(subscriber.command("SUBSCRIBE", "news"))
    for _ in range(60):
        for writer in writers:
            ok(writer.command("INCR", "n"))
        time.sleep(1)
    assert all(map(unanswered, subscribers))
    assert {as_dict(each.command("SENTINEL", "MASTER", "mymaster"))["num-slaves"] for each in sentinels} == {
        "2" if remembered else "0"}
    assert any("errorstat_EXECABORT" in info(node) for node in cluster.servers) == remembered


def test_sentinels_fail_over_with_real_roles(start_cluster):
    cluster = start_cluster(REAL_ROLES)
    old = cluster.leader()
    sentinels = start_sentinels(old, 3, down_after=2000)
    for sentinel in sentinels:
        ok(sentinel.command("SENTINEL", "SET", "mymaster", "failover-timeout", 10_000))  # This ends a split vote.
    old.kill()

    def named_node():
        ports = set(map(named_port, sentinels))
        return next((node for node in cluster.alive() if ports == {node.port}), None)
    new = wait_until("all Sentinels name a running node", named_node, 120, pause=0.2)
    wait_until("it takes writes", lambda: new.ask("SET", "a", 1) == "OK")
    assert new.leads()
