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
PORTS = [port for port in range(20000, 31000) if port not in CTL_PORTS]
BLOCK_SIZE = 200


@functools.cache
def _own_ports():
    """Reserves a block of ports until this process exits, and returns an endless iterator over it."""
    folder = pathlib.Path(tempfile.gettempdir()) / f"kiwi-test-ports-{os.getuid()}"
    folder.mkdir(exist_ok=True)
    starts = list(range(0, len(PORTS) - BLOCK_SIZE, BLOCK_SIZE))
    random.SystemRandom().shuffle(starts)
    for start in starts:
        lock = os.open(folder / str(PORTS[start]), os.O_CREAT | os.O_RDWR, 0o644)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return itertools.cycle(PORTS[start:start + BLOCK_SIZE])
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
    for port in itertools.islice(_own_ports(), BLOCK_SIZE):
        if is_free(port):
            return port
    raise RuntimeError("no free port")


def free_ctl_ports(count):
    """Returns client ports for `kiwi-ctl cluster create`, whose ports for metrics and Raft are unused too."""
    free = [port for port in CTL_PORTS if all(is_free(port + above) for above in (0, 9_000, 10_000))]
    return random.SystemRandom().sample(free, count)
