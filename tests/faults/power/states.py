"""Turns a trace into the files that a power cut may leave. README.md describes the models.

A tree maps each path to its Content, or to None for a folder. A folder comes before its entries.
"""
import collections
import itertools
import os
import re

from faults.power.events import BLOCK, ROOT, Content, Create, FailedSync, Rename, Resize, Settle, Sync, Write, describe

SECTOR = 512
MODELS = ("synced", "random", "journal", "names")
# Random names, temporary suffixes and numbers, except those of nodes.
VARIABLE_PARTS = re.compile(r"[0-9a-f]{16}|\.(?!new|copy|segm|part|dbtmp)\w{6}\b|(?<!node)\d+")


class Replay:
    """Follows a trace, and keeps what is durable apart from what is not."""

    def __init__(self, trace, image=False):
        """In an `image`, the first block is never torn: ext4 needs fsck after a torn superblock."""
        self._trace, self._position, self._image = trace, 0, image
        self._files, self._folders = {}, {ROOT: {}}  # The durable state, by inode.
        self._unsynced_data = collections.defaultdict(list)  # Positions in the trace, by inode.
        self._unsynced_names = []  # Positions in the trace.
        self._devices = {ROOT: b""}
        self._last_sync = collections.defaultdict(int)  # Positions in the trace, by device.

    def advance(self, end):
        """Plays the events before the position `end`."""
        while self._position < end:
            self._play(self._trace[self._position])
            self._position += 1

    def cut(self, model, chance):
        """Returns the tree that a cut at the current position leaves."""
        folders = {inode: dict(names) for inode, names in self._folders.items()}
        for position in self._surviving_names(model, chance):
            rename(folders, self._trace[position])

        def walk(folder, prefix):
            for name, inode in folders[folder].items():
                path = prefix + name.decode()
                if inode in folders:
                    yield path, None
                    yield from walk(inode, path + "/")
                else:
                    yield path, self._surviving_content(inode, model, chance)
        return dict(walk(ROOT, ""))

    def _play(self, event):
        if isinstance(event, Create):
            self._devices[event.inode] = event.device
            if event.is_folder:
                self._folders[event.inode] = {}
            else:
                self._files[event.inode] = Content()
        elif isinstance(event, (Write, Resize)):
            self._unsynced_data[event.inode].append(self._position)
        elif isinstance(event, Rename):
            self._unsynced_names.append(self._position)
        elif isinstance(event, FailedSync):
            unsynced = self._unsynced_data[event.inode]
            unsynced[:] = [position for position in unsynced if isinstance(self._trace[position], Resize)]
        elif isinstance(event, Sync):
            self._sync(event)
        else:
            for inode in self._devices:
                self._sync(Sync(event.time, inode, self._position, None))

    def _sync(self, sync):
        if sync.handle is None:
            device = self._devices[sync.inode]
            self._last_sync[device] = max(sync.covers, self._last_sync[device])
        if sync.inode in self._files:
            self._sync_file(sync)
        else:
            self._sync_folder(sync)

    def _sync_file(self, sync):
        """A write with O_DSYNC takes the earlier writes to the same blocks along."""
        unsynced, synced, ranges = self._unsynced_data[sync.inode], set(), []
        for position in reversed([position for position in unsynced if position < sync.covers]):
            event = self._trace[position]
            if sync.handle is None or isinstance(event, Resize):
                synced.add(position)
                continue
            begin, end = event.offset // BLOCK, (event.offset + len(event.data) - 1) // BLOCK
            if event.handle == sync.handle or any(begin <= last and first <= end for first, last in ranges):
                synced.add(position)
                ranges.append((begin, end))
        for position in sorted(synced):
            self._files[sync.inode].apply(self._trace[position])
        unsynced[:] = [position for position in unsynced if position not in synced]

    def _sync_folder(self, sync):
        """A change takes the earlier changes of the same names along."""
        synced, touched = [], set()
        for position in reversed(self._unsynced_names):
            names = {(folder, name) for folder, name, _ in self._trace[position].changes}
            if position < sync.covers and (names & touched or any(folder == sync.inode for folder, _ in names)):
                synced.append(position)
                touched |= names
        for position in reversed(synced):
            rename(self._folders, self._trace[position])
            self._unsynced_names.remove(position)

    def _surviving_names(self, model, chance):
        if model == "random":
            return [position for position in self._unsynced_names if chance.random() < 0.5]
        if model == "journal":
            end = chance.choice([*self._unsynced_names, self._position])
            return [position for position in self._unsynced_names
                    if position < max(end, self._last_sync[self._device_of(self._trace[position])])]
        return self._unsynced_names if model == "names" else []

    def _device_of(self, event):
        folder, name, _ = event.changes[0]
        return self._devices[folder] or name

    def _surviving_content(self, inode, model, chance):
        content = self._files[inode].copy()
        if model in ("synced", "names"):
            return content
        share, unit = chance.choice((0.1, 0.5, 0.9, 0.99)), chance.choice((SECTOR, BLOCK))
        for position in self._unsynced_data[inode]:
            event = self._trace[position]
            superblock = self._image and isinstance(event, Write) and event.offset < BLOCK
            for piece in split(event, BLOCK if superblock else unit):
                if chance.random() < share:
                    content.apply(piece)
        return content


def split(event, unit):
    """Returns the parts of an event that reach the disk independently."""
    if isinstance(event, Resize):
        return [event]
    return [event._replace(offset=event.offset + max(at, 0), data=event.data[max(at, 0):at + unit])
            for at in range(-(event.offset % unit), len(event.data), unit)]


def rename(folders, event):
    for folder, name, inode in event.changes:
        folders[folder].pop(name, None)
        if inode:
            folders[folder][name] = inode


def store(tree, root):
    """Writes a tree into the folder `root`."""
    for path, content in tree.items():
        if content is None:
            (root / path).mkdir()
            continue
        descriptor = os.open(root / path, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            for number, block in content.blocks.items():
                os.pwrite(descriptor, block, number * BLOCK)
            os.ftruncate(descriptor, content.size)
        finally:
            os.close(descriptor)


def choose_cuts(trace, count, chance):
    """Returns `count` sorted positions after the last Settle. A cut comes before the event at its position.

    The end of the trace is always among them. Positions are grouped by the two events around them, and the groups take
    turns, so that a rare step is cut as often as a common one. Positions repeat if the trace is too short.
    """
    shapes = [VARIABLE_PARTS.sub("#", line) for line in describe(trace)]
    begin = 1 + max(position for position, event in enumerate(trace) if isinstance(event, Settle))
    groups = collections.defaultdict(list)
    for position in range(begin, len(trace)):
        if not isinstance(trace[position], Create):
            groups[shapes[position - 1], shapes[position]].append(position)
    ranked = sorted((rank, chance.random(), position) for group in groups.values()
                    for rank, position in enumerate(chance.sample(group, len(group))))
    return sorted(itertools.islice(itertools.cycle([len(trace), *(position for _, _, position in ranked)]), count))
