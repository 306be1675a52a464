"""Stands in for the kubelet, the scheduler and DNS: it runs the pods of one namespace as local processes.

Each container gets the command, environment, user, mounts and probes of its pod. It runs in a network namespace with
an address that no earlier pod had, and in a read-only root that holds this machine's /usr in place of the image.
"""
import base64
import contextlib
import datetime
import http.client
import itertools
import os
import re
import shlex
import signal
import ssl
import subprocess
import threading
import time

import control_plane
from testing import certificates, paths
from testing.debian import child_of
from testing.server import FATAL_REPORT
from testing.wait import join_all

DOMAIN = "svc.cluster.local"
MACHINE = "machine"
_numbers = itertools.count(2)


def create_network():
    """Creates the bridge of the pods. Call it once, in a new network namespace."""
    links = subprocess.run(["ip", "-oneline", "link"], check=True, capture_output=True, text=True).stdout
    assert "state UP" not in links, "this test needs a network namespace of its own; see tests/kubernetes/README.md"
    subprocess.run(["ip", "-batch", "-"], check=True, text=True, input="""link set lo up
        link add pods type bridge
        link set pods address 02:00:00:00:00:01 up
        address add 10.77.0.1/16 dev pods
        address add fd77::1/64 dev pods nodad""")


class Pod(threading.Thread):
    """Runs one pod until it is deleted or its kubelet stops."""

    def __init__(self, kubelet, manifest):
        super().__init__()
        self._kubelet, self._api, self._spec = kubelet, kubelet.api, manifest["spec"]
        self._annotations = manifest["metadata"].get("annotations")
        self.labels = manifest["metadata"]["labels"]
        self.name, self._uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self._number = next(_numbers)
        self.address = f"fd77::{self._number}" if kubelet.ipv6 else "10.77.{}.{}".format(*divmod(self._number, 256))
        self.host = "subdomain" in self._spec and f"{self.name}.{self._spec['subdomain']}.{self._api.name}.{DOMAIN}"
        self.ready = self.exited = False
        self.deleted = threading.Event()
        self.log = kubelet.logs / f"{self.name}-{self._number}.log"
        self._folder = kubelet.folder / self._uid
        self._volumes = {}

    def run(self):
        while not self._mount_volumes():
            if self.deleted.wait(0.5):
                return
        self._api.request("POST", "Pod", f"/{self.name}/binding",
                          {"metadata": {"name": self.name}, "target": {"name": MACHINE}})
        if not self.host:
            self._run_once(*self._spec["containers"])
        else:
            self._serve(*self._spec["containers"])
        if self.deleted.is_set():
            self._api.request("DELETE", "Pod", f"/{self.name}?gracePeriodSeconds=0")

    def _run_once(self, container):
        """Runs a job or the archiver, which have no probes."""
        # As in a container, the end of the first process ends all others.
        process = self._start(container, wrapper=["unshare", "--pid", "--kill-child"])
        self.ready = True
        self._report("Running")
        while process.poll() is None:
            if self.deleted.wait(0.2):
                if first := child_of(process.pid):
                    os.kill(first, signal.SIGKILL)
                process.kill()
                process.wait()
        self.ready = False
        self._report("Succeeded" if process.returncode == 0 else "Failed")

    def _account_folder(self):
        """Returns a folder with the credentials of the pod's service account."""
        folder = self._folder / "account"
        folder.mkdir(exist_ok=True)
        answer = self._api.request("POST", "ServiceAccount", f"/{self._spec['serviceAccountName']}/token", {"spec": {}})
        (folder / "token").write_text(answer["status"]["token"])
        (folder / "ca.crt").write_text(certificates.shared_ca().file.read_text())
        return folder

    def _mount_volumes(self):
        """Brings the files of all volumes up to date. Returns false if a claim is not usable yet."""
        for volume in self._spec["volumes"]:
            if "persistentVolumeClaim" in volume:
                claim = self._api.get("PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"])
                if not claim or "deletionTimestamp" in claim["metadata"]:
                    return False
                folder = self._volumes[volume["name"]] = self._kubelet.folder / claim["metadata"]["uid"]
                (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
                self._share(folder, 0o2770)
            elif "emptyDir" in volume:
                folder = self._volumes[volume["name"]] = self._folder / volume["name"]
                folder.mkdir(parents=True, exist_ok=True)
                self._share(folder, 0o2777)
            else:
                self._project(volume)
        return True

    def _files_of(self, volume):
        """Returns the contents of the volume's files by their names."""
        if source := volume.get("downwardAPI"):
            fields = {f"metadata.annotations['{key}']": text for key, text in self._annotations.items()}
            return {item["path"]: fields[item["fieldRef"]["fieldPath"]].encode() for item in source["items"]}
        if source := volume.get("configMap"):
            # A running pod keeps its files if `helm uninstall` deletes the ConfigMap first.
            config_map = self._api.get("ConfigMap", source["name"]) or {"data": {}}
            return {key: text.encode() for key, text in config_map["data"].items()}
        source = volume["secret"]
        secret = self._api.get("Secret", source["secretName"])
        if not secret and source.get("optional"):
            return {}
        files = {key: base64.b64decode(text) for key, text in secret["data"].items()}
        return {item["path"]: files[item["key"]] for item in source["items"]} if "items" in source else files

    def _project(self, volume):
        """Writes the files behind symbolic links, as the kubelet does."""
        source = volume.get("downwardAPI") or volume.get("configMap") or volume["secret"]
        folder = self._volumes[volume["name"]] = self._folder / volume["name"]
        (folder / "..data").mkdir(parents=True, exist_ok=True)
        for name, content in self._files_of(volume).items():
            (folder / "..new").write_bytes(content)
            self._share(folder / "..new", source["defaultMode"])
            (folder / "..new").replace(folder / "..data" / name)
            if not (folder / name).is_symlink():
                (folder / name).symlink_to(f"..data/{name}")

    def _share(self, path, mode):
        os.chown(path, 0, self._spec["securityContext"]["fsGroup"])
        path.chmod(mode)

    def _environment(self, container):
        env = {}
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                value = {"metadata.name": self.name, "spec.nodeName": MACHINE,
                         "metadata.labels['topology.kubernetes.io/zone']": ""}[source["fieldRef"]["fieldPath"]]
            elif reference := source.get("configMapKeyRef"):
                value = self._api.get("ConfigMap", reference["name"])["data"].get(reference["key"])
                if value is None:
                    assert reference["optional"]
                    continue
            else:
                value = _expand(variable["value"], env)
            env[variable["name"]] = value
        return env

    def _start(self, container, wrapper=()):
        env = self._environment(container)
        user = "{runAsUser}:{runAsGroup}".format(**self._spec["securityContext"])
        root, link = self._folder / "root", f"pod{next(_numbers)}"
        root.mkdir(parents=True, exist_ok=True)
        mounts = [(f"/{name}", f"/{name}", "ro") for name in ("usr", "lib", "lib64") if os.path.exists(f"/{name}")]
        mounts += [(paths.kiwi_server().parent, "/opt/kiwi", "ro"), ("/dev", "/dev", "rw"), ("/proc", "/proc", "rw")]
        mounts += [(self._volumes[mount["name"]], mount["mountPath"], "ro" if mount.get("readOnly") else "rw")
                   for mount in container["volumeMounts"]]
        if self._spec["automountServiceAccountToken"]:
            mounts.append((self._account_folder(), "/var/run/secrets/kubernetes.io/serviceaccount", "ro"))
        mac = "02:00:00:01:{:02x}:{:02x}".format(*divmod(self._number, 256))
        script = [f"ip link add eth0 address {mac} type veth peer {link} netns {os.getpid()}",
                  f"nsenter --target {os.getpid()} --net ip link set {link} master pods up",
                  f"ip address add {self.address}/{'64 nodad' if self._kubelet.ipv6 else 16} dev eth0",
                  "ip link set eth0 up", "ip link set lo up", f"mount -t tmpfs -o mode=755 root {root}",
                  *(f"mount --mkdir --rbind -o {mode} {source} {root}{target}" for source, target, mode in mounts),
                  f"mkdir -p {root}/etc", f"touch {root}/etc/hosts",
                  f"mount --bind {self._kubelet.hosts} {root}/etc/hosts", f"mount -o remount,bind,ro {root}",
                  shlex.join(["exec", *wrapper, "chroot", f"--userspec={user}", str(root), "env", "-i",
                              "PATH=/opt/kiwi:/usr/bin", *(f"{name}={value}" for name, value in env.items()),
                              *(_expand(word, env) for word in container["command"] + container.get("args", []))])]
        with open(self.log, "ab") as log:
            return subprocess.Popen(["unshare", "--net", "--mount", "sh", "-ec", "\n".join(script)],
                                    stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _serve(self, container):
        """A container that exits or fails its liveness probe fails the test, and is not restarted.

        While the kubelet tolerates exits, the pod stays unready instead, as in CrashLoopBackOff.
        """
        process = self._start(container)
        try:
            self._report("Running")
            failures = {"livenessProbe": 0, "readinessProbe": container["readinessProbe"]["failureThreshold"]}
            for second in itertools.count():
                if self.deleted.wait(1):
                    break
                if process.poll() is not None and self._kubelet.tolerates_exits:
                    self.ready, self.exited = False, True
                    self._report("Running")
                    self.deleted.wait()
                    return
                assert process.poll() is None, f"{self.name} has exited:\n{self.log.read_text()[-2000:]}"
                self._project(next(volume for volume in self._spec["volumes"] if "configMap" in volume))
                for kind in failures:
                    if second % container[kind]["periodSeconds"] == 0:
                        failures[kind] = 0 if self._probe(container, container[kind]) else failures[kind] + 1
                passes = {kind: count < container[kind]["failureThreshold"] for kind, count in failures.items()}
                assert passes["livenessProbe"], f"{self.name} has failed its liveness probe"
                if self.ready != passes["readinessProbe"]:
                    self.ready = passes["readinessProbe"]
                    self._report("Running")
            self.ready = False
            time.sleep(container["lifecycle"]["preStop"]["sleep"]["seconds"])
            process.terminate()
            assert process.wait(self._spec["terminationGracePeriodSeconds"]) == 0, f"{self.name} did not stop cleanly"
            assert not FATAL_REPORT.search(self.log.read_text())
        finally:
            process.kill()
            process.wait()

    def _probe(self, container, probe):
        request = probe["httpGet"]
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
        options = {"host": self.address, "port": port, "timeout": probe["timeoutSeconds"]}
        connection = (http.client.HTTPSConnection(**options, context=ssl._create_unverified_context())
                      if request["scheme"] == "HTTPS" else http.client.HTTPConnection(**options))
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        return False

    def _report(self, phase):
        now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = {"phase": phase,
                  "conditions": [{"type": "Ready", "status": str(self.ready), "lastTransitionTime": now}]}
        self._api.request("PATCH", "Pod", f"/{self.name}/status", {"status": status})


def _expand(text, env):
    return re.sub(r"\$\((\w+)\)", lambda match: env.get(match[1], match[0]), text)


class Kubelet(threading.Thread):
    """A `with` block runs the pods of the Namespace `api`. Volumes go into `folder`, and logs into `logs`."""

    def __init__(self, api, folder, logs, ipv6=False):
        super().__init__()
        self.api, self.folder, self.logs, self.ipv6 = api, folder, logs, ipv6
        self.hosts = folder / "hosts"
        self.hosts.touch()
        self.tolerates_exits = False
        self.starting = threading.Lock()  # No new pod starts while a test holds it.
        self._pods = {}
        self._stopping = threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *unused):
        self._stopping.set()
        self.join()
        for pod in self._pods.values():
            pod.deleted.set()
        join_all(self._pods.values())

    def servers(self):
        """Returns the running pods of all StatefulSets by name."""
        return {pod.name: pod for pod in list(self._pods.values()) if pod.host and pod.is_alive()}

    def log_of(self, name):
        """Returns the output of the pod that has last had this name."""
        return [pod for pod in list(self._pods.values()) if pod.name == name][-1].log.read_text()

    def run(self):
        while not self._stopping.wait(0.5):
            for manifest in self.api.list("Pod"):
                uid = manifest["metadata"]["uid"]
                if uid not in self._pods:
                    with self.starting:
                        self._pods[uid] = Pod(self, manifest)
                        self._pods[uid].start()
                if "deletionTimestamp" in manifest["metadata"]:
                    self._pods[uid].deleted.set()
            self._publish_names()

    def _publish_names(self):
        """A pod's name exists only while the pod does. The name of the client Service leads to a ready pod."""
        pods = self.servers().values()
        lines = [f"{'fd77::1' if self.ipv6 else '10.77.0.1'} {control_plane.HOST}\n"]
        lines += [f"{pod.address} {pod.host}\n" for pod in pods]
        service = self.api.get("Service", "kiwi")
        selector = service["spec"]["selector"] if service else {}
        lines += [f"{pod.address} kiwi.{self.api.name}.{DOMAIN}\n"
                  for pod in pods if pod.ready and pod.labels.items() >= selector.items()][:1]
        if self.hosts.read_text() != "".join(lines):
            self.hosts.write_text("".join(lines))
