"""Installs and changes a release of the chart, and verifies it through a client in the cluster."""
import base64
import contextlib
import functools
import os
import pickle
import re
import subprocess
import time

import images
from manifests import CHART
from testing import certificates, paths
from testing.ctl import succeeded
from testing.resp import as_dict
from testing.upgrades import CHECKOUT
from testing.wait import wait_until

SECONDS = 300
PAUSE_SECONDS_MAX = 2  # The longest interruption of writes that a planned change may cause.
SECRETS = {"password": "p4ss", "raft-secret": "r" * 64, "metrics-token": "t0ken"}
# Several releases share three small machines.
CROWDED = "antiAffinity=preferred,resources.requests.cpu=10m,resources.requests.memory=64Mi"
KINDS = {"durable": "cache=false", "cache": "cache=true"}
ARCHIVE = "archive.enabled=true,archive.args={--poll-ms=100}"


def eventually(what, condition):
    return wait_until(what, condition, SECONDS, 1)


class Pod:
    """The state of a pod at one moment."""

    def __init__(self, manifest):
        metadata, status = manifest["metadata"], manifest["status"]
        self.name, self.uid, self.labels = metadata["name"], metadata["uid"], metadata.get("labels", {})
        self.address, self.machine, self.phase = status.get("podIP"), manifest["spec"].get("nodeName"), status["phase"]
        self.terminating = "deletionTimestamp" in metadata
        self.ready = not self.terminating and any(
            (condition["type"], condition["status"]) == ("Ready", "True") for condition in status.get("conditions", []))
        self.restarts = sum(container["restartCount"] for container in status.get("containerStatuses", []))


class Release(contextlib.ExitStack):
    """The release "kiwi" in the Namespace `api`. The end of a `with` block stops its client."""

    def __init__(self, api):
        super().__init__()
        self.api, self._client = api, None

    def say(self, text):
        print(time.strftime("%T", time.gmtime()), self.api.name, text, flush=True)

    def image(self, last_release=False):
        name, *folders = (("kiwi-last-release", CHECKOUT, CHECKOUT / "build") if last_release
                          else ("kiwi", paths.ROOT, paths.build_dir))
        return self.api.kubernetes.image(name, functools.partial(images.kiwi_files, *folders))

    def _chart(self, values, last_release=False):
        repository, _, tag = self.image(last_release).rpartition(":")
        chart = CHECKOUT / CHART.relative_to(paths.ROOT) if last_release else CHART
        return "kiwi", chart, f"--set=image.repository={repository},image.tag={tag},{values}"

    def install(self, values, *flags, last_release=False):
        succeeded(self.api.helm("install", *self._chart(f"{CROWDED},{values}", last_release), *flags))

    def try_upgrade(self, values, *flags):
        """Changes these values, keeps the others, and returns Helm's CompletedProcess."""
        return self.api.helm("upgrade", "--reset-then-reuse-values", *self._chart(values), *flags)

    def upgrade(self, values, *flags):
        succeeded(self.try_upgrade(values, *flags))

    def try_apply(self, values, last_release=False):
        """Renders the chart without access to the cluster and applies it, as Argo CD does."""
        text = succeeded(self.api.helm("template", "--no-hooks", *self._chart(f"{CROWDED},{values}", last_release)))
        return self.api.run("kubectl", "apply", "--filename=-", text=text)

    def own_secret(self):
        """Creates the Secret that a rendered chart needs, and returns the value that names it."""
        self.api.create("Secret", "kiwi-secrets", stringData=SECRETS)
        return "existingSecret=kiwi-secrets"

    def secured(self):
        """Creates the Secrets for TLS, users and encryption, and returns the values that use them."""
        domain = f"{self.api.name}.svc.cluster.local"
        names = [f"{name}.{domain}" for name in ("*.kiwi-nodes", "*.kiwi-shard2-nodes", "kiwi")]
        own = certificates.shared_ca().issue(self.api.name, names)
        self.api.create("Secret", "tls", stringData={"tls.crt": own.cert.read_text(), "tls.key": own.key.read_text(),
                                                     "ca.crt": own.ca.read_text()})
        self.api.create("Secret", "users", stringData={"users.acl": "user reader on >reader ~* +get\n"})
        self.api.create("Secret", "keys", stringData={"keys": os.urandom(32).hex() + "\n"})
        return ("users.existingSecret=users,tls.existingSecret=tls,tls.authClients=true,encryption.existingSecret=keys,"
                "networkPolicy.enabled=true")

    def password(self):
        secret = self.api.get("Secret", "kiwi-secrets") or self.api.get("Secret", "kiwi")
        return base64.b64decode(secret["data"]["password"]).decode()

    def _start_client(self):
        kubernetes = self.api.kubernetes
        files = {"main": "deploy/kubernetes/pod_client.py", "resp": "testing/resp.py"}
        self.api.create("ConfigMap", "client",
                        data={key: (paths.ROOT / "tests" / path).read_text() for key, path in files.items()})
        items = [{"key": key, "path": path} for key, path in files.items()]
        volumes = [{"name": "code", "configMap": {"name": "client", "items": items}},
                   {"name": "tls", "secret": {"secretName": "tls", "optional": True}}]
        self.api.start_pod("client", {
            "image": kubernetes.image("kiwi-test-client", lambda _: images.python_files()), "workingDir": "/code",
            "command": ["python3", "-c", "import signal; signal.pause()"], "resources": {"requests": {"cpu": "50m"}},
            "volumeMounts": [{"name": volume["name"], "mountPath": "/" + volume["name"]} for volume in volumes],
        }, volumes=volumes, nodeName=kubernetes.machines()[0])
        self._client = self.enter_context(subprocess.Popen(
            kubernetes.command("kubectl", "-n", self.api.name, "exec", "-i", "client", "--", "python3", "-m",
                               "deploy.kubernetes.pod_client"), stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.callback(self._client.kill)
        self.client("log_in", self.password())

    def client(self, method, *args):
        """Calls a method of pod_client.Application."""
        if not self._client:
            self._start_client()
        pickle.dump((method, args), self._client.stdin)
        self._client.stdin.flush()
        return pickle.load(self._client.stdout)

    def command(self, *command):
        """Sends a command through the Service. Returns None without an answer."""
        return self.client("ask", "kiwi", *command)

    def ask(self, pod, *command):
        """Sends a command to one pod. Returns None without an answer."""
        return pod.address and self.client("ask", pod.address, *command)

    def pods(self, component="server"):
        """Returns the pods by their names. The servers include those of all shards."""
        return {pod.name: pod for pod in map(Pod, self.api.list("Pod").values())
                if pod.labels.get("app.kubernetes.io/component", "").startswith(component)}

    def uids(self):
        return {pod.uid for pod in self.pods().values()}

    def members(self, pod):
        """Returns the roles of the members that this pod knows, by their ids."""
        members = as_dict(self.ask(pod, "RAFT.STATUS")).get("members", [])
        return {member["id"]: member["role"] for member in map(as_dict, members)}

    def settle(self, replicas=3, shards=1):
        """Waits until so many pods are ready, up to date, and the only members, all voting. Returns them by name."""
        def is_rolled_out(stateful_set):
            status = stateful_set["status"]
            return (status.get("observedGeneration"), status.get("updatedReplicas"), status.get("readyReplicas")) == (
                stateful_set["metadata"]["generation"], replicas, replicas)

        def sees_all_vote(pod):
            return [role != "learner" for role in self.members(pod).values()] == [True] * replicas

        def settled():
            sets, pods = self.api.list("StatefulSet").values(), self.pods()
            assert all(pod.restarts < 5 for pod in pods.values()), "a server crashes in a loop"
            return (all(map(is_rolled_out, sets)) and [pod.ready for pod in pods.values()] == [True] * replicas * shards
                    and all(map(sees_all_vote, pods.values())) and self.command("PING") == "PONG" and pods)
        return eventually(f"{shards} x {replicas} pods are ready and vote", settled)

    def await_writes(self, count=32):
        goal = self.client("count_writes") + count
        eventually("writes are acknowledged", lambda: self.client("count_writes") >= goal)

    @contextlib.contextmanager
    def under_load(self, what, planned=True):
        """Writes during a `with` block, and then verifies all keys. It yields a dict that finally counts the errors."""
        self.say(what)
        errors, begin = {}, time.monotonic()
        self.client("start_writing", "kiwi")
        try:
            self.await_writes()
            yield errors
            self.await_writes()
        finally:
            pause, clock, counts = self.client("stop_writing")
            errors.update(counts)
            self.say(f"{what}: took {time.monotonic() - begin:.0f} s, paused {pause:.2f} s at {clock}, errors {errors}")
        self.verify()
        assert "stale read" not in errors
        assert not planned or pause <= PAUSE_SECONDS_MAX, f"{what} interrupted the writes at {clock}"

    def fill(self):
        with self.under_load("writing keys", planned=False):
            pass

    def verify(self):
        """Asserts that each ready pod serves every key that was ever acknowledged."""
        def count_missing():
            counts = [self.client("count_missing", pod.address) for pod in self.pods().values() if pod.ready]
            return None not in counts and counts
        missing = eventually("the ready pods answer", count_missing)
        assert not any(missing), f"the pods lack {missing} acknowledged keys"

    def restart(self):
        self.api.kubectl("rollout", "restart", "statefulset")

    def lose(self, *names, volumes=True):
        """Kills pods and deletes their volumes. No new pod meets an old one, which would give it the data."""
        lost = {self.pods()[name].uid for name in names}
        with self.api.unschedulable(*names):
            for name in names:
                if volumes:
                    self.api.delete("PersistentVolumeClaim", f"data-{name}")
                self.api.delete("Pod", f"{name}?gracePeriodSeconds=1")
            eventually(f"{names} are gone", lambda: not lost & self.uids())

    def await_uninitialized(self, *names):
        def uninitialized():
            pods = self.pods()
            return all(name in pods and not pods[name].ready
                       and str(self.ask(pods[name], "GET", "key")).startswith("LOADING uninitialized")
                       for name in names)
        eventually(f"{names} are uninitialized", uninitialized)

    def _await_job(self, name, phase):
        def ended():
            return [pod for pod in self.pods("").values() if (pod.labels.get("job-name"), pod.phase) == (name, phase)]
        return self.api.log(eventually(f"the job {name} has {phase}", ended)[0].name)

    def await_setup(self, phase="Succeeded"):
        """Waits until an attempt of this revision's setup job has ended in `phase`, and returns its output."""
        manifest = succeeded(self.api.helm("get", "manifest", "kiwi"))
        return self._await_job(re.search(r"name: (kiwi-setup-\w+)", manifest)[1], phase)

    def start_backup(self):
        """Runs the CronJob's job once, and returns its name."""
        name, cron_job = f"backup-{os.urandom(4).hex()}", self.api.get("CronJob", "kiwi-backup")
        self.api.create("Job", name, spec=cron_job["spec"]["jobTemplate"]["spec"] | {"backoffLimit": 0})
        return name

    def back_up(self, phase="Succeeded"):
        return self._await_job(self.start_backup(), phase)

    def in_backups(self, script):
        """Runs a shell script in the volume of the backups, and returns the words of its output."""
        name = f"shell-{os.urandom(4).hex()}"
        self.api.start_pod(name, {"image": self.image(), "command": ["sleep", "600"], "workingDir": "/backups",
                                  "volumeMounts": [{"name": "backups", "mountPath": "/backups"}]},
                           volumes=[{"name": "backups", "persistentVolumeClaim": {"claimName": "kiwi-backup"}}])
        output = self.api.kubectl("exec", name, "--", "bash", "-ec", script)
        self.api.delete("Pod", name)
        return output.split()
