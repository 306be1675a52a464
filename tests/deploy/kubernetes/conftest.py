"""Fixtures of the tests that run on Kubernetes."""
import contextlib

import pytest

from helm_release import Release
from kube_api import Kubernetes, Namespace
from testing.plugin import FAILED


@pytest.fixture(scope="session")
def kubernetes(pytestconfig, tmp_path_factory):
    option, folder = pytestconfig.option, tmp_path_factory.getbasetemp()
    # The tests drain and crash nodes, so they never fall back on the user's current cluster.
    if not (option.kubeconfig and option.cluster_driver):
        pytest.fail("give --kubeconfig and --cluster-driver; see tests/deploy/kubernetes/README.md", pytrace=False)
    with Kubernetes(option, folder.parent if hasattr(pytestconfig, "workerinput") else folder) as cluster:
        yield cluster


@pytest.fixture
def new_release(kubernetes, request, tmp_path):
    """A function that returns a Release in a new namespace. The chart is not installed yet."""
    namespaces = []
    with contextlib.ExitStack() as stack:
        def create():
            namespaces.append(api := Namespace(kubernetes))
            stack.callback(api.remove)
            return stack.enter_context(Release(api))
        yield create
        if FAILED in request.node.stash:
            for api in namespaces:
                api.save_logs(tmp_path)


@pytest.fixture
def release(new_release):
    return new_release()
