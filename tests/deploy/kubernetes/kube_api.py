"""Reaches the Kubernetes cluster that the option --kubeconfig names."""
import contextlib
import fcntl
import http.client
import json
import pathlib
import socket
import subprocess
import tempfile

import images
from manifests import TOOLS
from testing.ctl import succeeded
from testing.wait import wait_until


class ApiError(Exception):
    pass


class Kubernetes:
    """A `with` block runs `kubectl proxy`, through which a request costs far less than a call of kubectl.

    All workers of a test run share `folder`.
    """

    def __init__(self, option, folder):
        self._option, self._folder = option, folder

    def __enter__(self):
        self._private = tempfile.TemporaryDirectory()
        self._socket = pathlib.Path(self._private.name, "api")
        self._proxy = subprocess.Popen(self.command("kubectl", "proxy", f"--unix-socket={self._socket}"),
                                       stdout=subprocess.DEVNULL)
        wait_until("kubectl proxy listens", self._socket.exists)
        return self

    def __exit__(self, *unused):
        self._proxy.kill()
        self._proxy.wait()
        self._private.cleanup()

    def command(self, program, *args):
        return [program, "--kubeconfig", self._option.kubeconfig, *map(str, args)]

    def request(self, method, path, body=None):
        """Returns the answer as an object or as text, or None for 404. PATCH merges."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(120)
            connection.sock.connect(str(self._socket))
            connection.request(method, path, body and json.dumps(body), {"Content-Type": kind})
            answer = connection.getresponse()
            text = answer.read().decode(errors="replace")
        if answer.status == 404:
            return None
        if answer.status >= 300:
            raise ApiError(f"{method} {path}: {text}")
        return json.loads(text) if "json" in answer.headers.get("Content-Type", "") else text

    def machines(self):
        """Returns the names of the worker nodes. The first one runs the clients, so no test may disturb it."""
        nodes = self.request("GET", "/api/v1/nodes?labelSelector=!node-role.kubernetes.io/control-plane")["items"]
        return sorted(node["metadata"]["name"] for node in nodes)

    def drive(self, *args):
        """Runs the script of --cluster-driver, for a step that the API does not offer."""
        succeeded(subprocess.run([self._option.cluster_driver.resolve(), *map(str, args)], capture_output=True,
                                 text=True, timeout=600, check=False))

    def image(self, name, collect):
        """Returns the full name of an image. The first call of a run loads the files of `collect(scratch_folder)`."""
        with open(self._folder / f"{name}.image", "a+") as memo, tempfile.TemporaryDirectory() as scratch:
            fcntl.flock(memo, fcntl.LOCK_EX)
            memo.seek(0)
            if not (image := memo.read()):
                archive = pathlib.Path(scratch, "image.tar")
                image = images.write_archive(archive, f"{self._option.registry}/{name}", collect(archive.parent))
                self.drive("load", archive, image)
                memo.write(image)
            return image


class Namespace:
    """Creates a namespace that admits only restricted pods, and reads and writes its objects."""

    VERSIONS = {"StatefulSet": "apps/v1", "Deployment": "apps/v1", "CronJob": "batch/v1", "Job": "batch/v1"}

    def __init__(self, kubernetes):
        self.kubernetes = kubernetes
        metadata = {"generateName": "kiwi-test-", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        self.name = kubernetes.request("POST", "/api/v1/namespaces", {"metadata": metadata})["metadata"]["name"]
        wait_until("the namespace admits pods", lambda: self.get("ServiceAccount", "default"))

    def remove(self):
        self.kubernetes.request("DELETE", f"/api/v1/namespaces/{self.name}")
        self.request("DELETE", "Pod", "?gracePeriodSeconds=1")

    def request(self, method, kind, suffix, body=None):
        version = f"apis/{self.VERSIONS[kind]}" if kind in self.VERSIONS else "api/v1"
        return self.kubernetes.request(method, f"/{version}/namespaces/{self.name}/{kind.lower()}s{suffix}", body)

    def get(self, kind, name):
        return self.request("GET", kind, f"/{name}")

    def list(self, kind):
        """Returns the objects by their names."""
        return {item["metadata"]["name"]: item for item in self.request("GET", kind, "")["items"]}

    def delete(self, kind, name):
        self.request("DELETE", kind, f"/{name}")

    def create(self, kind, name, **fields):
        assert self.request("POST", kind, "?fieldValidation=Strict", {"metadata": {"name": name}, **fields})

    def log(self, pod):
        try:
            return self.request("GET", "Pod", f"/{pod}/log") or ""
        except ApiError as error:
            return str(error)

    def run(self, program, *args, text=""):
        return subprocess.run(self.kubernetes.command(program, "--namespace", self.name, *args), input=text,
                              capture_output=True, text=True, timeout=900, check=False)

    def helm(self, *args):
        """Returns the CompletedProcess. All revisions are kept, so that a test can roll back to the first one."""
        history = ["--history-max=0"] if args[0] in ("upgrade", "rollback") else []
        return self.run(TOOLS / "helm", *args, *history)

    def kubectl(self, *args, text=""):
        """Asserts that kubectl succeeds with the input `text`, and returns its output."""
        return succeeded(self.run("kubectl", *args, text=text))

    def start_pod(self, name, container, **spec):
        security = {"runAsNonRoot": True, "runAsUser": 10001, "seccompProfile": {"type": "RuntimeDefault"},
                    "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
        self.create("Pod", name, spec={
            "containers": [{"name": name, "securityContext": security, **container}], "enableServiceLinks": False,
            "securityContext": {"fsGroup": 10001}, "terminationGracePeriodSeconds": 1, **spec})
        wait_until(f"the pod {name} runs", lambda: self.get("Pod", name)["status"]["phase"] == "Running", 180, 0.5)

    @contextlib.contextmanager
    def unschedulable(self, *pods):
        """Keeps new pods with these names pending during a `with` block, as if no machine had room for them."""
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods/binding"]}
        allowed = f"request.namespace != '{self.name}' || !(request.name in {[*pods, 'probe']})"
        specs = {"policies": {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": allowed}]},
                 "policybindings": {"policyName": self.name, "validationActions": ["Deny"]}}
        path = "/apis/admissionregistration.k8s.io/v1/validatingadmission"

        def is_enforced():
            try:
                self.request("POST", "Pod", "/probe/binding", {"metadata": {"name": "probe"}, "target": {"name": "a"}})
            except ApiError as error:
                return "ValidatingAdmissionPolicy" in str(error)
            return False
        try:
            for kind, spec in specs.items():
                self.kubernetes.request("POST", path + kind, {"metadata": {"name": self.name}, "spec": spec})
            wait_until("the policy is enforced", is_enforced, pause=0.5)
            yield
        finally:
            for kind in specs:
                self.kubernetes.request("DELETE", f"{path}{kind}/{self.name}")

    def save_logs(self, folder):
        for pod in self.list("Pod"):
            (folder / f"{self.name}.{pod}.log").write_text(self.log(pod))
        events = self.run("kubectl", "events").stdout
        objects = self.run("kubectl", "get", "statefulsets,jobs,pods", "--output=wide").stdout
        (folder / f"{self.name}.log").write_text(events + objects)
