"""Controls the workers of a server."""
import contextlib
import socket

from testing.resp import encode, ok


@contextlib.contextmanager
def busy_worker(node):
    """Occupies the only worker with a MIGRATE whose target stays silent. Yields a client of the reserve worker."""
    operator, mover = node.client(), node.client()
    ok(operator.command("CLIENT", "PRIORITY", "high"))
    ok(mover.command("SET", "a", 1))
    with socket.create_server(("127.0.0.1", 0)) as target:
        target.settimeout(60)
        mover.send(encode("MIGRATE", *target.getsockname(), "a", 0, 600_000))
        connection = target.accept()[0]
    with connection:
        yield operator
    mover.read()
