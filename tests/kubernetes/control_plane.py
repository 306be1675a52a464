"""Runs a real Kubernetes control plane: etcd, the API server, and the controllers that the chart needs."""
import contextlib
import http.client
import json
import ssl
import subprocess

from manifests import TOOLS
from testing import certificates
from testing.wait import wait_until

PORT = 443
HOST = "kubernetes.default.svc"  # Pods reach the API server by this name.
TOKEN = "administrator"
CONTROLLERS = ("statefulset-controller", "job-controller", "disruption-controller",
               "deployment-controller", "replicaset-controller",
               "persistentvolumeclaim-protection-controller", "garbage-collector-controller")


class ApiError(Exception):
    pass


class ControlPlane:
    """A `with` block starts and stops it. The ports are fixed, so it needs a network namespace of its own."""

    def __init__(self, folder):
        self.folder = folder
        self._stack = contextlib.ExitStack()
        self._context = ssl.create_default_context(cafile=certificates.shared_ca().file)

    def __enter__(self):
        try:
            self._start()
        except BaseException:
            self._stack.close()
            raise
        return self

    def __exit__(self, *unused):
        self._stack.close()

    def _start(self):
        own = certificates.shared_ca().issue("api-server", ["127.0.0.1", HOST], use_rsa=True)
        (self.folder / "tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
        (self.folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": f"https://127.0.0.1:{PORT}",
                                                      "certificate-authority": str(own.ca)}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))
        self._spawn("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        self._spawn("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--secure-port={PORT}",
                    f"--tls-cert-file={own.cert}", f"--tls-private-key-file={own.key}", "--token-auth-file=tokens",
                    "--service-account-issuer=test", f"--service-account-key-file={own.key}",
                    f"--service-account-signing-key-file={own.key}", "--disable-admission-plugins=ServiceAccount",
                    "--authorization-mode=RBAC", "--advertise-address=192.0.2.1",
                    "--service-cluster-ip-range=10.96.0.0/24")
        wait_until("the API server is ready", self._ready, 300, 0.5)
        self._spawn("kube-controller-manager", "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0",
                    "--controllers=" + ",".join(CONTROLLERS))

    def _spawn(self, program, *args):
        with open(self.folder / f"{program}.log", "ab") as log:
            process = subprocess.Popen([TOOLS / program, *args], cwd=self.folder, stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)

    def _ready(self):
        try:
            return self.request("GET", "/readyz")
        except (OSError, ApiError):
            return False

    def request(self, method, path, body=None):
        """Returns the answer as an object or as bytes, or None for 404. PATCH merges."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self._context, timeout=120)
        with contextlib.closing(connection):
            connection.request(method, path, body and json.dumps(body),
                               {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind})
            answer = connection.getresponse()
            text = answer.read()
        if answer.status == 404:
            return None
        if answer.status >= 300:
            raise ApiError(f"{method} {path}: {text.decode()}")
        return json.loads(text) if "json" in answer.headers["Content-Type"] else text

    def namespace(self, name):
        """Creates a namespace that admits only restricted pods."""
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        return Namespace(self, name)


class Namespace:
    """Reads and writes the objects of one namespace."""

    VERSIONS = {"StatefulSet": "apps/v1", "CronJob": "batch/v1", "Job": "batch/v1", "PodDisruptionBudget": "policy/v1",
                "ServiceMonitor": "monitoring.coreos.com/v1", "Role": "rbac.authorization.k8s.io/v1",
                "RoleBinding": "rbac.authorization.k8s.io/v1"}

    def __init__(self, plane, name):
        self._plane, self.name = plane, name

    def request(self, method, kind, suffix, body=None):
        version = f"apis/{self.VERSIONS[kind]}" if kind in self.VERSIONS else "api/v1"
        return self._plane.request(method, f"/{version}/namespaces/{self.name}/{kind.lower()}s{suffix}", body)

    def get(self, kind, name):
        return self.request("GET", kind, f"/{name}")

    def list(self, kind):
        return self.request("GET", kind, "")["items"]

    def delete(self, kind, name):
        self.request("DELETE", kind, f"/{name}")

    def create(self, manifest):
        assert self.request("POST", manifest["kind"], "?fieldValidation=Strict", manifest)

    def create_secret(self, name, values):
        self.create({"kind": "Secret", "metadata": {"name": name}, "stringData": values})

    def helm(self, *args):
        """Runs Helm and returns the CompletedProcess."""
        folder = self._plane.folder
        return subprocess.run([TOOLS / "helm", "--kubeconfig", folder / "kubeconfig", "--namespace", self.name, *args],
                              env={"HOME": folder}, capture_output=True, text=True, check=False)
