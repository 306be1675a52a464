"""A file system in memory that records every change and every sync.

It runs as a process of its own, speaks the FUSE protocol (linux/fuse.h) on the descriptor that its first argument
names, and prints the pickled trace after the unmount. It sits below the kernel, so it also sees O_DIRECT, O_DSYNC and
the files of libraries. With a second argument, it holds the image of a loop device, and a sync is a flush of that disk.

A test gives orders by setting these extended attributes of the root:

  user.settle      Everything so far is durable.
  user.sync-delay  Each sync takes this many seconds.
  user.kill        "N PID": kill the process at the Nth sync from now.
  user.fail        "N": fail the first sync of a file from the Nth sync on.
"""
import contextlib
import errno
import heapq
import os
import pickle
import select
import signal
import stat
import struct
import sys
import time

from faults.power.events import BLOCK, ROOT, Content, Create, FailedSync, Rename, Resize, Settle, Sync, Write

WRITE_BYTES_MAX = 1 << 20
FUSE_BIG_WRITES, FUSE_MAX_PAGES = 1 << 5, 1 << 22
FATTR_MODE, FATTR_SIZE = 1, 8
FALLOC_FL_KEEP_SIZE = 1
OPERATIONS = {1: "lookup", 2: "ignore", 3: "getattr", 4: "setattr", 9: "mkdir", 10: "remove", 11: "remove",
              12: "rename", 13: "link", 14: "open", 15: "read", 16: "write", 17: "statfs", 18: "accept", 20: "fsync",
              21: "setxattr", 26: "init", 27: "opendir", 28: "readdir", 29: "accept", 30: "fsync", 35: "create",
              36: "ignore", 38: "accept", 42: "ignore", 43: "fallocate", 45: "rename2"}


def name_at(body, offset=0):
    return body[offset:body.index(b"\0", offset)]


class Inode:
    def __init__(self, number, mode, device):
        self.number, self.mode, self.device, self.links = number, mode, device, 0
        self.is_folder = stat.S_ISDIR(mode)
        self.names = {}
        self.content = Content()

    def attributes(self):
        size = self.content.size
        return struct.pack("6Q10I", self.number, size, -(-size // 512), *[0] * 6, self.mode, self.links, 0, 0, 0,
                           BLOCK, 0)

    def entry(self):
        return struct.pack("4Q2I", self.number, 0, 60, 0, 0, 0) + self.attributes()


class Recorder:
    """Each on_ method takes the inode and the body of a request. It returns the reply, an errno, or None for none."""

    def __init__(self, fuse, holds_image):
        self.trace = []
        self._fuse, self._holds_image = fuse, holds_image
        self._inodes = {ROOT: Inode(ROOT, stat.S_IFDIR | 0o755, b"")}
        self._inodes[ROOT].links = 1
        self._handles = [None]  # The flags of each open file, or the entries of each open folder.
        self._request = 0
        self._pending_syncs = []  # A heap of (due time, request, fields of the Sync).
        self._sync_delay = 0.001
        self._syncs = 0
        self._kill_at = self._victim = self._fail_at = None

    def run(self):
        """Serves until the unmount, or until the test's process ends and so closes the standard input."""
        while True:
            ready = select.select([self._fuse, sys.stdin], [], [], self._finish_due_syncs())[0]
            if sys.stdin in ready:
                return
            try:
                if ready:
                    self._serve(os.read(self._fuse, WRITE_BYTES_MAX + 2 * BLOCK))
            except OSError as error:
                if error.errno in (errno.ENODEV, errno.ECONNABORTED):
                    return
                if error.errno not in (errno.ENOENT, errno.EAGAIN):  # The kernel has withdrawn the request.
                    raise

    def _serve(self, request):
        operation, self._request, inode = struct.unpack_from("=4xIQQ", request)
        handler = getattr(self, "on_" + OPERATIONS.get(operation, "unknown"))
        if (result := handler(self._inodes.get(inode), request[40:])) is not None:
            self._reply(self._request, result)

    def _reply(self, request, result):
        error, body = (result, b"") if isinstance(result, int) else (0, result)
        with contextlib.suppress(FileNotFoundError):  # The caller was killed.
            os.write(self._fuse, struct.pack("IiQ", 16 + len(body), -error, request) + body)

    def _finish_due_syncs(self):
        """Returns the seconds until the next sync is due, or None."""
        while self._pending_syncs:
            if (seconds := self._pending_syncs[0][0] - time.monotonic()) > 0:
                return seconds
            _, request, fields = heapq.heappop(self._pending_syncs)
            self._note(Sync, *fields)
            self._reply(request, b"")
        return None

    def _note(self, kind, *fields):
        self.trace.append(kind(time.monotonic(), *fields))

    def _change_names(self, *changes):
        for folder, name, node in changes:
            if old := folder.names.pop(name, None):
                old.links -= 1
            if node:
                folder.names[name] = node
                node.links += 1
        self._note(Rename, [(folder.number, name, node and node.number) for folder, name, node in changes])

    def _new_inode(self, folder, name, mode):
        node = Inode(len(self._inodes) + 1, mode, folder.device or name)
        self._inodes[node.number] = node
        self._note(Create, node.number, node.is_folder, node.device)
        self._change_names((folder, name, node))
        return node

    def _new_handle(self, value):
        self._handles.append(value)
        return struct.pack("QII", len(self._handles) - 1, 0, 0)

    def _resize(self, node, size):
        node.content.resize(size)
        self._note(Resize, node.number, size)

    def on_unknown(self, node, body):
        return errno.ENOSYS

    def on_ignore(self, node, body):
        return None

    def on_accept(self, node, body):
        return b""

    def on_init(self, node, body):
        return struct.pack("4I2H2I2H32x", 7, 31, 1 << 17, FUSE_BIG_WRITES | FUSE_MAX_PAGES, 16, 12, WRITE_BYTES_MAX, 1,
                           WRITE_BYTES_MAX // BLOCK, 0)

    def on_statfs(self, node, body):
        return struct.pack("5Q4I24x", 1 << 22, 1 << 21, 1 << 21, 1 << 20, 1 << 19, BLOCK, 255, BLOCK, 0)

    def on_lookup(self, folder, body):
        node = folder.names.get(name_at(body))
        return node.entry() if node else errno.ENOENT

    def on_getattr(self, node, body):
        return bytes(16) + node.attributes()

    def on_setattr(self, node, body):
        valid, size, mode = struct.unpack_from("=I12xQ44xI", body)
        if valid & FATTR_MODE:
            node.mode = stat.S_IFMT(node.mode) | stat.S_IMODE(mode)
        if valid & FATTR_SIZE and size != node.content.size:
            self._resize(node, size)
        return self.on_getattr(node, body)

    def on_mkdir(self, folder, body):
        return self._new_inode(folder, name_at(body, 8), stat.S_IFDIR | struct.unpack_from("I", body)[0]).entry()

    def on_create(self, folder, body):
        flags, mode = struct.unpack_from("II", body)
        return self._new_inode(folder, name_at(body, 16), stat.S_IFREG | mode).entry() + self._new_handle(flags)

    def on_remove(self, folder, body):
        if folder.names[name_at(body)].names:
            return errno.ENOTEMPTY
        self._change_names((folder, name_at(body), None))
        return b""

    def on_rename(self, folder, body):
        target = self._inodes[struct.unpack_from("Q", body)[0]]
        old, new = body[8:].split(b"\0")[:2]
        if target.device != folder.device:
            return errno.EXDEV
        if new in target.names and target.names[new].names:
            return errno.ENOTEMPTY
        self._change_names((target, new, folder.names[old]), (folder, old, None))
        return b""

    def on_rename2(self, folder, body):
        """The kernel itself enforces RENAME_NOREPLACE, which is the only flag that is supported."""
        flags, = struct.unpack_from("8xI", body)
        return errno.EINVAL if flags > 1 else self.on_rename(folder, body[:8] + body[16:])

    def on_link(self, folder, body):
        node = self._inodes[struct.unpack_from("Q", body)[0]]
        self._change_names((folder, name_at(body, 8), node))
        return node.entry()

    def on_open(self, node, body):
        return self._new_handle(struct.unpack_from("I", body)[0])

    def on_opendir(self, folder, body):
        return self._new_handle(list(folder.names.items()))

    def on_readdir(self, folder, body):
        handle, offset, size = struct.unpack_from("QQI", body)
        rows = b""
        for position, (name, node) in enumerate(self._handles[handle][offset:], offset + 1):
            row = struct.pack("QQII", node.number, position, len(name), node.mode >> 12) + name + bytes(-len(name) % 8)
            if len(rows) + len(row) > size:
                break
            rows += row
        return rows

    def on_read(self, node, body):
        return node.content.read(*struct.unpack_from("8xQI", body))

    def on_write(self, node, body):
        handle, offset, size = struct.unpack_from("QQI", body)
        data = body[40:40 + size]
        node.content.write(offset, data)
        self._note(Write, node.number, offset, data, handle)
        return struct.pack("II", size, 0)

    def on_fallocate(self, node, body):
        offset, size, mode = struct.unpack_from("8xQQI", body)
        if mode & ~FALLOC_FL_KEEP_SIZE:
            return errno.EOPNOTSUPP
        if not mode and offset + size > node.content.size:
            self._resize(node, offset + size)
        return b""

    def on_fsync(self, node, body):
        """A disk under a file system finishes its flush when a process dies, and keeps its cache when a flush fails."""
        self._syncs += 1
        if self._syncs == self._kill_at:
            os.kill(self._victim, signal.SIGKILL)
            if not self._holds_image:
                return errno.EINTR
        if self._fail_at and self._syncs >= self._fail_at and not node.is_folder:
            self._fail_at = None
            if not self._holds_image:
                self._note(FailedSync, node.number)
            return errno.EIO
        handle, = struct.unpack_from("Q", body)
        own_writes_only = not node.is_folder and self._handles[handle] & os.O_DSYNC
        fields = node.number, len(self.trace), handle if own_writes_only else None
        heapq.heappush(self._pending_syncs, (time.monotonic() + self._sync_delay, self._request, fields))
        return None

    def on_setxattr(self, node, body):
        name, value = body[8:].split(b"\0", 1)
        if name == b"user.settle":
            self._note(Settle)
        elif name == b"user.sync-delay":
            self._sync_delay = float(value)
        elif name == b"user.kill":
            count, self._victim = map(int, value.split())
            self._kill_at = self._syncs + count
        elif name == b"user.fail":
            self._fail_at = self._syncs + int(value)
        else:
            return errno.EOPNOTSUPP
        return b""


def main():
    recorder = Recorder(int(sys.argv[1]), holds_image=len(sys.argv) > 2)
    try:
        recorder.run()
    finally:
        # The exit of the last process of the namespace unmounts the image, which must not wait for this process.
        os.close(int(sys.argv[1]))
    pickle.dump(recorder.trace, sys.stdout.buffer)


if __name__ == "__main__":
    main()
