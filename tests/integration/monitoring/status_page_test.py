"""The status page. `make verify SUITE=slow` runs the test that needs a browser."""
import base64
import re
import urllib.request

import pytest

from testing import paths
from testing.browser import chromium
from testing.cluster import STEADY
from testing.ctl import ctl, succeeded
from testing.exposition import get, scrape, value
from testing.ports import free_port
from testing.resp import ok
from testing.server import FAULTS
from testing.shards import migrate_command
from testing.wait import wait_until
from watched_cluster import Load

TOKEN = "the-token"
LOGIN = {"Authorization": "Basic " + base64.b64encode(f"anna:{TOKEN}".encode()).decode()}


def test_the_page_and_its_files_need_the_token(start_node):
    port = start_node({"metrics.port": free_port(), "metrics.token": TOKEN}).metrics_port
    links = re.findall(r'(?:src|href)="(.*?)"', get(port, "/", LOGIN)[1])
    assert "page/chart.min.js" in links
    types = {"": "text/html", "js": "text/javascript", "css": "text/css", "svg": "image/svg+xml"}
    for link in {"", *links} - {"metrics"}:
        assert get(port, f"/{link}")[0] == 401, link
        assert get(port, f"/{link}", LOGIN, "POST")[0] == 405, link
        with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/{link}", headers=LOGIN)) as answer:
            assert answer.read()
            assert answer.headers.get_content_type() == types[link.rpartition(".")[2]], link
            policy = answer.headers["Content-Security-Policy"]
            assert policy.startswith("default-src 'none';") and "unsafe" not in policy


def test_open_pages_do_not_use_up_the_rate_limit_of_prometheus(start_node):
    port = start_node({"metrics.port": free_port(), "metrics.token": TOKEN, "metrics.rate-limit": 1}).metrics_port
    assert get(port, "/page/metrics")[0] == 401
    assert "kiwi_raft_member" in get(port, "/page/metrics", LOGIN)[1]
    for path in ("/page/metrics", "/"):
        wait_until(f"{path} is limited", lambda: get(port, path, LOGIN)[0] == 429, pause=0)
    assert get(port, "/metrics", LOGIN)[0] == 200


@pytest.mark.smoke
def test_the_metrics_have_what_the_page_shows(start_node):
    node = start_node({"metrics.port": free_port(), **FAULTS})
    ok(node.command("FAULT.INJECT", "clock-skew", 1))
    families = scrape(node.metrics_port, "/page/metrics")
    script = get(node.metrics_port, "/page/page.js")[1]
    names = set(re.findall(r"'(kiwi_\w+)'", script))
    names |= {f"kiwi_runtime_{name}" for name in re.findall(r"figure\('(\w+)'\)", script)}
    assert len(names) > 20 and names <= families.keys()
    assert value(families, "kiwi_raft_member", node="1", member="1", role="voter", address="") == 1
    assert value(families, "kiwi_faults_active", kind="clock-skew", to="1", **{"from": "1"}) == 1
    ok(node.command("FAULT.CLEAR"))
    assert not scrape(node.metrics_port)["kiwi_faults_active"].samples
    assert value(families, "kiwi_overview_faults_enabled") == 1

    ok(node.command("CONFIG", "SET", "network.read-only", "yes"))
    (_, labels), = scrape(node.metrics_port, "/page/metrics")["kiwi_overview_condition"].samples
    assert dict(labels).keys() == {"name", "severity", "message", "remedy"} and ("name", "read-only") in labels


class Page:
    def __init__(self, driver):
        self.driver = driver

    def open(self, node):
        self.driver.get(f"http://anna:{TOKEN}@127.0.0.1:{node.metrics_port}/")

    def text(self, element):
        """Returns the visible text of an element. Tabs separate the cells of a table."""
        return self.driver.execute_script(
            "const found = document.getElementById(arguments[0]); return found.hidden ? '' : found.innerText", element)

    def expect(self, element, pattern):
        wait_until(f"#{element} matches {pattern}", lambda: re.search(pattern, self.text(element), re.M), 120, 0.3)

    def wait_for_points(self, count):
        points = "return charts.memory.chart.data.datasets[0]?.data.length ?? 0"
        wanted = self.driver.execute_script(points) + count
        wait_until("the charts grow", lambda: self.driver.execute_script(points) >= wanted, 120, 0.3)


@pytest.fixture
def page():
    with chromium() as driver:
        yield Page(driver)


def check_markup_stays_text(page, node):
    markup = '<img src=x onerror=alert(1)>"}'
    text = get(node.metrics_port, headers=LOGIN)[1].replace('address="', 'address="' + markup.replace('"', r'\"'))
    shown = page.driver.execute_script(
        "showMembers(new Scrape(arguments[0], 0)); return document.getElementById('members').innerText", text)
    assert shown.count(markup) == 3


def check_median_since_an_empty_histogram(page):
    def histogram(*buckets):
        return "".join(f'kiwi_x_bucket{{priority="{name}",le="{le}"}} {count}\n' for name, le, count in buckets)
    before = histogram(("high", "+Inf", 0), ("low", "+Inf", 0))
    now = histogram(("high", "+Inf", 0), ("low", 1, 0), ("low", 2, 10), ("low", 4, 10), ("low", "+Inf", 10))
    median = "return new Scrape(arguments[1], 1).quantile(new Scrape(arguments[0], 0), 0.5, 'kiwi_x')"
    assert page.driver.execute_script(median, before, now) == 1.5


@pytest.mark.slow
@pytest.mark.heavy
def test_a_browser_follows_a_fault_and_a_leader_change(page, start_cluster):
    cluster = start_cluster(STEADY | FAULTS | {"metrics.token": TOKEN}, metrics=True)
    old, (new, third) = cluster.leader(), cluster.followers()
    page.driver.get(f"http://127.0.0.1:{new.metrics_port}/")
    assert "Members" not in page.driver.page_source
    page.driver.get_log("browser")
    page.open(new)
    with Load(cluster):
        page.expect("leader", f"^node {old.id}$")
        page.expect("members", rf"^{old.id}\tleader\t127.0.0.1:{old.raft_port}\tup\t")
        page.expect("rate", "^[1-9]")
        page.expect("p99", r"^[\d.]+ [µm]?s$")
        page.expect("resident", r"^[\d.]+ MB$")
        page.expect("priorities", r"^normal\t[1-9].*\tclosed\t0$")
        page.expect("pools", r"^network\t\d+\t\d+ to \d+\t")
        page.expect("faults", "^none")
        page.expect("verdict", "^This node is healthy$")
        assert page.text("sharded") == page.text("conditions") == ""
        page.wait_for_points(4)

        ok(old.command("RAFT.TRANSFER_LEADER", new.id))
        page.expect("node", f"^node {new.id}, leader$")
        page.wait_for_points(6)
        ok(new.command("FAULT.INJECT", "partition", "TO", third.id))
        page.expect("faults", f"^partition\tnode {new.id}\tnode {third.id}$")
        page.expect("members", rf"^{third.id}\tvoter\t\S+\t(down|silent).*\t[1-9][\d.]* s$")
        page.wait_for_points(2)
        page.expect("conditions", rf"^degraded\tmember-down\tfor \d+ s\s+node {third.id}\b.*\nRemedy: start")
        assert page.text("verdict") == "This node is degraded"
        ok(new.command("FAULT.CLEAR"))
    check_markup_stays_text(page, new)
    check_median_since_an_empty_histogram(page)
    assert page.driver.get_log("browser") == [], "no script has failed, and the policy has refused nothing"

    old.kill()
    third.kill()
    page.expect("conditions", r"\Aunavailable\tno-quorum\t")
    assert page.text("verdict") == "This node is unavailable"
    page.expect("leader", "^none$")
    new.kill()
    page.expect("verdict", "^This node is unreachable$")
    for node in cluster.servers:
        node.start(wait=False)
    page.expect("verdict", "^This node is healthy$")
    assert page.text("stale") == ""
    page.expect("leader", r"^node \d$")


@pytest.mark.slow
@pytest.mark.heavy
def test_a_browser_shows_disk_and_backup_and_never_keeps_a_stale_verdict(page, start_node, tmp_path):
    node = start_node({"metrics.port": free_port(), "metrics.token": TOKEN})
    page.open(node)
    page.expect("verdict", "^This node is healthy$")
    page.expect("storage", r"^Free for data\t[\d.]+ [MGT]B of [\d.]+ [MGT]B$")
    page.expect("storage", r"^Last backup\tnone$")
    assert page.text("injection") == ""
    page.driver.execute_script("Date.now = () => 0")  # Ages must not depend on the browser's clock.
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    page.expect("storage", r"^Last backup\t([2-9]|\d\d) s ago$")

    def answer_with(status, text):
        page.driver.execute_script(
            "const [status, text] = arguments; window.fetch = async () => new Response(text, {status})", status, text)
    warning = 'kiwi_overview_condition{name="x",severity="warning",message="<b>y</b>",remedy="z"} 1\n'
    answer_with(200, get(node.metrics_port, "/page/metrics", LOGIN)[1] + warning)
    page.expect("verdict", "^This node is healthy, with warnings$")
    page.expect("conditions", "^<b>y</b>$")
    answer_with(503, "loading: this node is reading its checkpoint\n")
    page.expect("conditions", r"\Aunavailable\tloading\s+this node is reading its checkpoint")
    assert page.text("verdict") == "This node is unavailable" and page.text("stale")
    answer_with(200, "Please log in")
    page.expect("verdict", "health is unknown")

    page.open(node)
    page.expect("verdict", "^This node is healthy$")
    node.pause()
    try:
        page.expect("verdict", "^This node is unreachable$")
        assert page.driver.title.startswith("unavailable")
    finally:
        node.resume()


@pytest.mark.slow
@pytest.mark.heavy
def test_a_browser_shows_all_shards(page, start_shards):
    shards = start_shards(shards=3, nodes=3, args=STEADY | {"metrics.token": TOKEN}, metrics=True)
    source, target = shards.leader(1), shards.leader(2)
    ok(shards.command("SET", shards.key_on(0), "value"))
    page.open(source)
    page.expect("node", f"^shard 2, node {source.id}, leader$")
    page.expect("shards", r"^1\tok\t5461\s*0-5460\t1\t")
    page.expect("shards", rf"^node {target.id}\s*127.0.0.1:{target.raft_port} leader \d+")

    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "copying"))
    ok(source.command(*migrate_command(target, 6000, 6099)))
    page.expect("shards", "^100 slots to shard 3 copying")
    page.expect("verdict", "^This node is healthy$")
    page.driver.save_screenshot(str(paths.build_dir / "status-page-shards.png"))

    for node in shards.clusters[0].servers:
        node.kill()
    page.expect("shards", r"^1\tfailed\t")
    page.expect("conditions", r"^degraded\tshard-down\t")
    assert page.driver.get_log("browser") == []


@pytest.mark.slow
@pytest.mark.heavy
def test_a_browser_shows_history_and_names_keys_only_after_a_login(page, start_node):
    node = start_node({"metrics.port": free_port(), "metrics.token": TOKEN, "metrics.interval-ms": 100})
    ok(node.command("DEBUG", "POPULATE", 1000, "cart"))
    wait_until("the node has a history", lambda: len(node.command("RAFT.STATUS", "HISTORY")) > 40)
    page.open(node)
    page.expect("verdict", "^This node is healthy$")
    assert page.driver.execute_script("return charts.throughput.chart.data.datasets[0].data.length") > 40
    page.driver.execute_script("byId('top-details').open = true")
    page.expect("top-prefixes", r"^hidden\t1k\t")
    ok(node.command("ACL", "SETUSER", "app", "on", ">secret"))
    with node.client() as client:
        client.pipeline([("AUTH", "app", "secret"), ("GET", "refused")])
    page.expect("top-users", r"^hidden\t\d+ %\t.*\t1\tno$")
    ok(node.command("ACL", "SETUSER", "ops", "on", ">secret", "~*", "+@all"))
    page.driver.execute_script(
        "byId('top-user').value = 'ops'; byId('top-password').value = 'secret'; byId('top-login').requestSubmit()")
    page.expect("top-prefixes", r"^cart:\t1k\t")
    page.expect("top-users", r"^app\t\d+ %\t.*\t1\tno$")
