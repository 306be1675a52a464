"""Hands out loopback ports that no other test process uses."""
import fcntl
import functools
import itertools
import os
import pathlib
import random
import socket
import tempfile

# All ports lie below the kernel's ephemeral range.
CTL_PORTS = range(22000, 22700)  # `kiwi-ctl cluster create` also uses the ports 9000 and 10000 above these.
PORTS = tuple(port for port in range(20000, 31000) if port not in CTL_PORTS)
BLOCK_SIZE = 200
CTL_BLOCK_SIZE = 20


@functools.cache
def _own_ports(ports, size):
    """Reserves a block of `size` of the `ports` until this process exits, and returns an endless iterator over it."""
    folder = pathlib.Path(tempfile.gettempdir()) / f"kiwi-test-ports-{os.getuid()}"
    folder.mkdir(exist_ok=True)
    starts = list(range(0, len(ports) - size, size))
    random.SystemRandom().shuffle(starts)
    for start in starts:
        lock = os.open(folder / str(ports[start]), os.O_CREAT | os.O_RDWR, 0o644)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return itertools.cycle(ports[start:start + size])
        except BlockingIOError:
            os.close(lock)
    raise RuntimeError("more test processes are running than there are blocks of ports")


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
            return True
        except OSError:
            return False


def free_port():
    """Returns an unused port. The same port comes again only after all others of the block."""
    for port in itertools.islice(_own_ports(PORTS, BLOCK_SIZE), BLOCK_SIZE):
        if is_free(port):
            return port
    raise RuntimeError("no free port")


def free_ctl_ports(count):
    """Returns client ports for `kiwi-ctl cluster create`, whose ports for metrics and Raft are unused too."""
    block = itertools.islice(_own_ports(CTL_PORTS, CTL_BLOCK_SIZE), CTL_BLOCK_SIZE)
    free = (port for port in block if all(is_free(port + above) for above in (0, 9_000, 10_000)))
    ports = list(itertools.islice(free, count))
    if len(ports) < count:
        raise RuntimeError("too few free ports")
    return ports
