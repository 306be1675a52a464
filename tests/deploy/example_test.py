"""Checks the Compose file of examples/first_app with docker-compose, which needs no engine for that."""
import json

import pytest

from testing import paths
from testing.debian import run
from testing.first_app import FOLDER, node_environments

pytestmark = pytest.mark.suite("packaging")


def test_compose_gives_the_nodes_the_options_that_the_test_of_the_guide_uses():
    config = run(paths.ROOT / ".cache/compose/bin/docker-compose", "config", "--format", "json", cwd=FOLDER, env={})
    services = json.loads(config)["services"]
    assert set(services.pop("create")["depends_on"]) == set(services)
    assert {name: service["environment"] for name, service in services.items()} == node_environments()
    assert [(port["host_ip"], port["published"]) for service in services.values() for port in service["ports"]] == [
        ("127.0.0.1", "7001"), ("127.0.0.1", "7002"), ("127.0.0.1", "7003")]
