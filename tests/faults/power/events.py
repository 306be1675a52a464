"""The events of a trace, and the content of a file.

Files and folders are named by their inode numbers. Each event has the monotonic `time` at which it took effect.
"""
from collections import namedtuple

BLOCK = 4096
ZEROS = bytes(BLOCK)
ROOT = 1

# `device` is the name of the top-level folder. Each of these stands for a disk of its own.
Create = namedtuple("Create", "time inode is_folder device")
Write = namedtuple("Write", "time inode offset data handle")
Resize = namedtuple("Resize", "time inode size")
# One atomic change of names: a list of (folder, name, inode). The inode None removes the name.
Rename = namedtuple("Rename", "time changes")
# A sync covers the first `covers` events. With a `handle`, it covers only the writes through that descriptor.
Sync = namedtuple("Sync", "time inode covers handle")
# A sync has failed. As in Linux, the dirty pages stay readable, but no later sync writes them.
FailedSync = namedtuple("FailedSync", "time inode")
# All earlier events are durable.
Settle = namedtuple("Settle", "time")


class Content:
    """A sparse file. Its blocks are immutable, so a copy is cheap."""

    def __init__(self, blocks=(), size=0):
        self.blocks, self.size = dict(blocks), size

    def copy(self):
        return Content(self.blocks, self.size)

    def apply(self, event):
        if isinstance(event, Write):
            self.write(event.offset, event.data)
        else:
            self.resize(event.size)

    def write(self, offset, data):
        self.size = max(self.size, offset + len(data))
        done = 0
        while done < len(data):
            number, at = divmod(offset + done, BLOCK)
            part = data[done:done + BLOCK - at]
            done += len(part)
            if len(part) < BLOCK:
                old = self.blocks.get(number, ZEROS)
                part = old[:at] + part + old[at + len(part):]
            if part == ZEROS:
                self.blocks.pop(number, None)
            else:
                self.blocks[number] = part

    def resize(self, size):
        if size < self.size:
            self.write(size, bytes(-size % BLOCK))
            self.blocks = {number: block for number, block in self.blocks.items() if number * BLOCK < size}
        self.size = size

    def read(self, offset, size):
        end = min(self.size, offset + size)
        first = offset // BLOCK
        data = b"".join(self.blocks.get(number, ZEROS) for number in range(first, -(-end // BLOCK)))
        return data[offset - first * BLOCK:max(end, offset) - first * BLOCK]


def describe(trace):
    """Returns one line for each event."""
    paths, lines = {ROOT: ""}, []
    for event in trace:
        words = [type(event).__name__]
        if isinstance(event, Rename):
            for folder, name, inode in event.changes:
                path = f"{paths[folder]}/{name.decode()}"
                words.append(("+" if inode else "-") + path)
                paths[inode] = path
        elif isinstance(event, Write):
            words += [paths[event.inode], f"{len(event.data)} bytes at {event.offset or 'the start'}"]
        elif not isinstance(event, (Create, Settle)):
            words.append(paths[event.inode] or "/")
        lines.append(" ".join(words))
    return lines
