"""The machine whose power is cut: it records a scenario once, and boots from the files that each cut leaves."""
import collections
import contextlib
import os
import pickle
import subprocess
import sys
import time

from faults.power import mounts
from faults.power.events import BLOCK, Content, describe
from faults.power.states import MODELS, Replay, choose_cuts, store
from testing import paths
from testing.server import PROCESS_SECONDS, Supervisor

STRICT = "strict"
IMAGES = tuple(mounts.MKFS_FLAGS)
SECOND_CUT_SHARE = 0.04  # The share of restarts that lose their power again.
SECOND_CUTS = 3


def kill_servers():
    with contextlib.ExitStack() as stack:
        for server in Supervisor.current.servers:
            stack.callback(server.kill)


class Machine:
    """The servers keep their files below `root`, which exists only while the machine runs. `scratch` is never cut.

    `disk` is STRICT, or one of IMAGES. In the second case the recorder holds only the image that is mounted at `root`.
    `cuts` counts the restarts by model.
    """

    _empty_images = {}

    def __init__(self, folder, scratch, disk, chance):
        self.root, self.scratch = folder / "disk", scratch
        self.has_image = disk != STRICT
        self.chance = chance
        self.cuts = collections.Counter()
        self._folder, self._disk = folder, disk
        self._recorded = folder / "image" if self.has_image else self.root
        self._boots = 0
        self._log_offsets = {}
        for path in self.root, self._recorded:
            path.mkdir(exist_ok=True)

    @property
    def boot_id(self):
        return f"boot{self._boots}"

    def order(self, name, *values):
        """Gives one of the orders in recorder.py."""
        os.setxattr(self._recorded, f"user.{name}", " ".join(map(str, values)).encode())

    def settle(self):
        """Makes everything durable. Cuts come only after the last call."""
        if self.has_image:
            mounts.run("sync", "-f", self.root)
        self.order("settle")

    def log_since_boot(self, server):
        with open(server.log, errors="replace") as log:
            log.seek(self._log_offsets.get(server, 0))
            return log.read()

    @contextlib.contextmanager
    def recording(self, tree=None):
        """Runs the machine on `tree`, or on an empty disk. Yields a list, which has the trace after the block."""
        trace = []
        with self._recorder(trace):
            store(self._empty_tree() if tree is None else tree, self._recorded)
            self.order("settle")
            with self._running():
                yield trace
                kill_servers()
                end = time.monotonic()
        trace[:] = [event for event in trace if event.time < end]  # The unmount of an image writes everything back.

    def cut_power(self, trace, check, count, models=MODELS, first_cut=None):
        """Cuts the trace `count` times. After each restart it calls check() with the time of the cut."""
        replay, turn = Replay(trace, image=self.has_image), self.chance.randrange(len(models))
        for turn, position in enumerate(choose_cuts(trace, count, self.chance), turn):
            model = models[turn % len(models)]
            when = first_cut or (trace[position].time if position < len(trace) else time.monotonic())
            replay.advance(position)
            tree = replay.cut(model, self.chance)
            self.cuts[model] += 1
            try:
                if not first_cut and self.chance.random() < SECOND_CUT_SHARE:
                    with self.recording(tree) as recovery:
                        check(when)
                    self.cut_power(recovery, check, SECOND_CUTS, models, when)
                else:
                    with mounts.memory_at(self._recorded):
                        store(tree, self._recorded)
                        with self._running():
                            check(when)
            except Exception:
                self._keep("second-cut" if first_cut else "cut", model, trace, position, tree)
                raise

    def _keep(self, name, model, trace, position, tree):
        (self._folder / name).mkdir()
        store(tree, self._folder / name)
        lines = describe(trace)
        lines[position:] = [f"--- the power is cut here, in the model '{model}' ---", *lines[position:position + 4]]
        (self._folder / f"{name}.log").write_text("\n".join([*lines, f"The files are in {self._folder / name}.\n"]))

    def _empty_tree(self):
        if not self.has_image:
            return {}
        if self._disk not in self._empty_images:
            image, content = self.scratch / "empty", Content()
            mounts.format_image(image, self._disk)
            with open(image, "rb") as file:
                while data := file.read(256 * BLOCK):
                    content.write(content.size, data)
            image.unlink()
            self._empty_images[self._disk] = content
        return {"image": self._empty_images[self._disk]}

    @contextlib.contextmanager
    def _recorder(self, trace):
        fuse = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        try:
            mounts.mount("fuse", self._recorded, f"fd={fuse},rootmode=40000,user_id=0,group_id=0")
            process = subprocess.Popen([sys.executable, "-m", "faults.power.recorder", str(fuse),
                                        *["image"] * self.has_image],
                                       cwd=paths.ROOT / "tests", stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                       pass_fds=[fuse], start_new_session=True)
        finally:
            os.close(fuse)
        try:
            yield
        finally:
            try:
                mounts.unmount(self._recorded)
            finally:
                output = process.communicate(timeout=PROCESS_SECONDS)[0]
        trace += pickle.loads(output)

    @contextlib.contextmanager
    def _running(self):
        self._boots += 1
        for server in Supervisor.current.servers:
            self._log_offsets[server] = server.log.stat().st_size
            if "fault.boot-id" in server.args:
                server.args["fault.boot-id"] = self.boot_id
        with contextlib.ExitStack() as stack:
            if self.has_image:
                stack.enter_context(mounts.image_at(self.root, self._recorded / "image", self._disk))
            stack.callback(kill_servers)
            yield
