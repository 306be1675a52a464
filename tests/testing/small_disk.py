"""A real file system of a few megabytes, to be filled. It is a tmpfs in a mount namespace of its own, so
that nothing is left behind when the test is killed, and no root is needed where namespaces are allowed.
"""
import errno
import pathlib
import shutil
import subprocess
import tempfile

from testing import needs
from testing.server import Server


class SmallDisk:
    def __init__(self, megabytes):
        needs.assert_declared("namespaces")
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="kiwi-disk-"))
        # The process exits when our end of the pipe closes.
        hold = f"mount -t tmpfs -o size={megabytes}m none {self.folder} && echo mounted && exec cat"
        self.holder = subprocess.Popen(["unshare", "-rm", "sh", "-c", hold], stdin=subprocess.PIPE,
                                       stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        if self.holder.stdout.readline().strip() != b"mounted":
            why = self.holder.stderr.read().decode().strip()
            self.remove()
            raise OSError(f"cannot mount a tmpfs in a namespace: {why}")

    def inside(self, path=""):
        """Returns the path by which this process reaches the disk."""
        return pathlib.Path(f"/proc/{self.holder.pid}/root{self.folder}") / path

    def fill(self, leave=0):
        """Fills the disk completely, or until the given number of bytes is left."""
        with open(self.inside("filler"), "ab", buffering=0) as filler:
            spare = shutil.disk_usage(self.inside()).free - leave
            for size in (1 << 20, 4096, 1) if leave == 0 else (min(spare, 1 << 20), 4096):
                try:
                    while leave == 0 or shutil.disk_usage(self.inside()).free >= leave + size:
                        filler.write(b"f" * size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def give_back(self):
        self.inside("filler").unlink()

    def remove(self):
        self.holder.stdin.close()
        self.holder.wait(10)
        self.holder.stdout.close()
        self.holder.stderr.close()
        shutil.rmtree(self.folder, ignore_errors=True)


class SmallDiskServer(Server):
    """A server with its data folder on the disk."""

    def __init__(self, disk, args=None):
        super().__init__(args, folder=disk.folder / "data")
        self.disk = disk

    def command_line(self):
        return ["nsenter", "-t", str(self.disk.holder.pid), "-U", "-m", "--preserve-credentials",
                *super().command_line()]

    def states(self):
        """Returns the state directories on the disk."""
        folder = self.disk.inside("data")
        return sorted(p.name for p in folder.iterdir() if p.name.startswith("state"))

    def close(self):
        try:
            super().close()
        finally:
            self.disk.remove()
