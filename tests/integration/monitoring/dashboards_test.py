"""Runs the query of every panel of docs/grafana against a cluster with load: each must return data."""
import json
import math
import re
import subprocess
import sys

import pytest

from testing import paths
from testing.cluster import STEADY
from testing.server import COLD
from testing.shards import shard_status
from testing.wait import wait_until
from watched_cluster import Load, Prometheus

SECONDS = 60
# The values that Grafana substitutes for the variables.
VARIABLES = {"$job": "kiwi", "$instance": ".*", "$__rate_interval": "10s", "$__range": "1m"}


def queries(of_shards=False, sharded_cluster=""):
    """Returns (panel, legend, query) for the dashboard of shards, or for all other dashboards."""
    for path in sorted((paths.ROOT / "docs" / "grafana").glob("*.json")):
        if (path.stem == "shards") != of_shards:
            continue
        dashboard = json.loads(path.read_text())
        for panel in dashboard["panels"]:
            for target in panel.get("targets", []):
                query = target["expr"].replace("$sharded_cluster", str(sharded_cluster))
                for name, value in VARIABLES.items():
                    query = query.replace(name, value)
                assert "$" not in query, query
                yield f"{dashboard['title']} / {panel['title']}", target["legendFormat"], query


def problem(prometheus, legend, query):
    """Returns the reason why a panel would be empty, or "" if it shows data."""
    series = prometheus.query(query)
    if all(math.isnan(value) for _, value in series):
        return "no data"
    missing = {name for name in re.findall(r"{{(\w+)}}", legend) for labels, _ in series if name not in labels}
    return f"the legend names {missing}, which the series lack" if missing else ""


def wait_for_data(prometheus, left):
    def all_show_data():
        left[:] = [q for q in left if problem(prometheus, *q[1:])]
        return not left
    try:
        wait_until("", all_show_data, SECONDS, 1)
    except TimeoutError:
        pytest.fail("\n".join(f"{panel}: {problem(prometheus, legend, query)}: {query}"
                              for panel, legend, query in left))


@pytest.mark.static
def test_the_json_files_match_their_generator():
    subprocess.run([sys.executable, paths.ROOT / "docs" / "grafana" / "dashboards.py", "--check"], check=True)


@pytest.mark.slow
def test_every_panel_shows_data(start_cluster):
    left = list(queries())
    assert len(left) > 50, "the dashboards are gone"

    cluster = start_cluster(STEADY | COLD, metrics=True)
    with Load(cluster), Prometheus(cluster) as prometheus:
        wait_for_data(prometheus, left)
        clusters = prometheus.get("label/job/values", **{"match[]": "kiwi_info"})
        assert clusters == ["kiwi"], clusters  # the dashboards' variable
        assert not prometheus.alerts(), f"alerts of a healthy cluster: {prometheus.alerts()}"


@pytest.mark.slow
def test_every_panel_of_the_shards_shows_data(start_shards):
    shards = start_shards(metrics=True)
    left = list(queries(of_shards=True, sharded_cluster=shard_status(shards.leader(0))["cluster-id"]))
    assert len(left) > 10, "the dashboard is gone"
    with Prometheus(shards) as prometheus:
        wait_for_data(prometheus, left)
        assert not prometheus.alerts(), f"alerts of a healthy cluster: {prometheus.alerts()}"
