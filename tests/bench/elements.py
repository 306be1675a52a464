"""Bytes an element takes in collections of several sizes, by what the server frees when they go."""
from testing.resp import info
from testing.wait import wait_until

ELEMENTS = 1_000_000
SIZES = (10, 100, 1000, ELEMENTS)
AT_ONCE = 1000  # elements a pipeline, and at most so many a command


def hash_command(key, numbers):
    return ("HSET", key, *(word for i in numbers for word in (f"field:{i}", f"value:{i}")))


def set_command(key, numbers):
    return ("SADD", key, *(f"member:{i}" for i in numbers))


def zset_command(key, numbers):
    return ("ZADD", key, *(word for i in numbers for word in (i, f"member:{i}")))


def list_command(key, numbers):
    return ("RPUSH", key, *(f"element:{i}" for i in numbers))


KINDS = {"hash": hash_command, "set": set_command, "zset": zset_command, "list": list_command}


def fill(client, make, size):
    for begin in range(0, ELEMENTS, AT_ONCE):
        commands = []
        for start in range(begin, begin + AT_ONCE, min(size, AT_ONCE)):
            key, first = divmod(start, size)
            commands.append(make(f"key:{key}", range(first, first + min(size, AT_ONCE))))
        replies = client.pipeline(commands)
        assert all(isinstance(reply, int) for reply in replies), replies


def fill_streams(client, size):
    """They take one entry a command."""
    for begin in range(0, ELEMENTS, AT_ONCE):
        client.pipeline([("XADD", f"key:{i // size}", f"{i + 1}-0", "field", f"value:{i}")
                         for i in range(begin, begin + AT_ONCE)])


def bytes_each(server, kind, size):
    """What the server frees with FLUSHALL, by element: buffers and caches that stay do not count."""
    with server.client(120) as client:
        client.command("FLUSHALL")
        fill_streams(client, size) if kind == "stream" else fill(client, KINDS[kind], size)

        def used():
            return int(info(client, "memory")["used_memory"])
        full = used()
        client.command("FLUSHALL")
        wait_until("all is freed", lambda: info(client, "memory").get("lazyfree_pending_objects") == "0", 60)
        return (full - used()) / ELEMENTS
