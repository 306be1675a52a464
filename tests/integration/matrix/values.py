"""The values that a command finds at its keys. The name of a key decides its type, as in the command generator."""
import functools
import json

from testing import command_generator as names
from testing.resp import ok
from testing.server import NO_DISK, Server

FEW = 8  # A small collection has this many elements.
KEYS = {"string": names.STRING_KEYS, "bitmap": names.STRING_KEYS, "hash": names.HASH_KEYS, "set": names.SET_KEYS,
        "sorted-set": names.ZSET_KEYS, "lexical": names.LEX_KEYS, "list": names.LIST_KEYS,
        "stream": names.STREAM_KEYS, "hyperloglog": names.HLL_KEYS + names.COUNTED_KEYS, "geo": names.GEO_KEYS,
        "json": names.JSON_KEYS}
NEW_GROUPS = [("XGROUP", "CREATE", "value", group, 0, "MKSTREAM") for group in ("g0", "g1")]


def keys_of_group(group):
    return KEYS.get(group, names.STRING_KEYS)


def kind_of(key):
    """Returns the kind of a key's value, and 0 or 1 so that the keys of one kind differ."""
    return next(((kind, keys.index(key) % 2) for kind, keys in KEYS.items() if key in keys), ("string", 1))


def build(kind, variant, count, long_bytes):
    """Returns commands that make the key "value" with `count` elements, one of which may be long.

    Variant 0 holds numbers where the type allows, so that it can be sorted, incremented and stored as an intset.
    """
    numbers = [b"%d" % i for i in range(count)]
    fields = [b"f%d" % (i + variant) for i in range(count)]
    members = numbers[:count // 2] + fields[:count - count // 2] if variant else list(numbers)
    long = b"L" * long_bytes
    if long:
        members[0] = numbers[0] = long
    if kind == "string":
        return [("SET", "value", long or (b"some text" if variant else b"10"))]
    if kind == "json":
        document = {f"f{i + variant}": i for i in range(count)} | {"t": True, "s": "", "a": list(range(count)), "o": {}}
        return [("JSON.SET", "value", "$", json.dumps(document)), ("JSON.SET", "value", "$.s", b'"%s"' % long)]
    if kind == "hash":
        return [("HSET", "value", *(part for pair in zip(fields, numbers) for part in pair))]
    if kind in ("set", "list", "hyperloglog"):
        return [({"set": "SADD", "list": "RPUSH", "hyperloglog": "PFADD"}[kind], "value", *members)]
    if kind == "stream":
        entries = [("XADD", "value", f"{i + 1}-1", "f", number) for i, number in enumerate(numbers)]
        return NEW_GROUPS + entries + [("XREADGROUP", "GROUP", "g0", "c0", "COUNT", 3, "STREAMS", "value", ">")]
    fields[-1] = long or fields[-1]
    if kind == "geo":
        return [("GEOADD", "value", 13 + i % 67 / 31, 37 + i / 1999, field) for i, field in enumerate(fields)]
    return [("ZADD", "value", *(part for i, field in enumerate(fields) for part in (i * (kind != "lexical"), field)))]


class Values:
    """Makes each value once, on a scratch Valkey, as a payload for RESTORE. A scratch Kiwi makes the documents."""

    def __init__(self, scratch):
        self.port = scratch.port
        self._client = scratch.client()
        self._dump = functools.cache(self._dump)

    def payload(self, key, size):
        return self._dump(kind_of(key), size.of("elements", FEW), size.of("value_bytes"))

    def empty_stream(self):
        return self._dump(("stream", 0), 0, 0)

    @functools.cached_property
    def _kiwi(self):
        return Server(NO_DISK).start().client()

    def _dump(self, kind, count, long_bytes):
        commands = [("DEL", "value"), *build(*kind, count, long_bytes), ("DUMP", "value")]
        client = self._kiwi if kind[0] == "json" else self._client
        return list(map(ok, client.pipeline(commands)))[-1]
