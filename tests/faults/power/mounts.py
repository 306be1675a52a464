"""Mounts file systems in a private namespace, so that mounts and loop devices end with the process."""
import contextlib
import ctypes
import errno
import functools
import os
import shutil
import subprocess

from testing.ctl import succeeded
from testing.wait import wait_until

CLONE_NEWNS, MS_REC, MS_SLAVE = 0x20000, 0x4000, 0x80000
IMAGE_BYTES = 320 << 20  # XFS needs at least 300 MB.
MKFS_FLAGS = {"ext4": ["-b", "4096", "-E", "nodiscard,lazy_itable_init=0", "-J", "size=8"], "xfs": ["-K"]}
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result, what):
    if result != 0:
        raise OSError(ctypes.get_errno(), f"cannot {what}: {os.strerror(ctypes.get_errno())}")


@functools.cache
def enter_private_namespace():
    """Moves this thread, and the threads and processes that it starts later."""
    check(LIBC.unshare(CLONE_NEWNS), "create a mount namespace")
    check(LIBC.mount(b"none", b"/", None, MS_REC | MS_SLAVE, None), "make the mounts private")


def mount(kind, path, options=""):
    check(LIBC.mount(b"power", bytes(path), kind.encode(), 0, options.encode()), f"mount {path}")


def unmount(path):
    def unmounted():
        result = LIBC.umount2(bytes(path), 0)
        if ctypes.get_errno() != errno.EBUSY:  # A loop device releases its image in the background.
            check(result, f"unmount {path}")
        return result == 0
    wait_until(f"{path} is unmounted", unmounted)


@contextlib.contextmanager
def memory_at(path):
    mount("tmpfs", path)
    try:
        yield
    finally:
        unmount(path)


def run(program, *arguments):
    found = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin") or program
    succeeded(subprocess.run([found, *arguments], capture_output=True, text=True, check=False))


def format_image(image, file_system):
    with open(image, "wb") as file:
        file.truncate(IMAGE_BYTES)
    run(f"mkfs.{file_system}", "-q", *MKFS_FLAGS[file_system], image)


@contextlib.contextmanager
def image_at(path, image, file_system):
    run("mount", "-n", "-t", file_system, "-o", "loop", image, path)
    try:
        yield
    finally:
        unmount(path)
