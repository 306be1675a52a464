"""Reads all data of a server in a form that can be compared between Kiwi and Valkey, without parsing large values."""
import functools

from matrix.conditions import BALLAST_DB
from testing import redis_diff
from testing.command_generator import DISTANCES
from testing.resp import info, ok

JSON_DOCUMENT = 7  # The scratch Valkey does not know these three types of payload.
HASH_WITH_EXPIRING_FIELDS = 22
STREAM_OF_REDIS_8 = 27


def comparable_stream(reply):
    return redis_diff.without_lag(redis_diff.without_times(reply))


class DataReader:
    """Restores each dumped value on a scratch Valkey, whose digest does not depend on encodings or on order."""

    def __init__(self, scratch):
        self._scratch = redis_diff.Client(scratch.port, 2)
        self._digest = functools.lru_cache(64)(self._digest)

    def read(self, client, ignored_key):
        """Returns {(database, key): (digest, time of expiry)}."""
        data = {}
        for db in {int(name[2:]) for name in info(client, "keyspace")} - {BALLAST_DB}:
            keys = [key for key in client.pipeline([("SELECT", db), ("KEYS", "*")])[1] if key != ignored_key]
            *replies, _ = client.pipeline([(name, key) for key in keys for name in ("DUMP", "PEXPIRETIME")] +
                                          [("SELECT", 0)])
            for key, payload, expiry in zip(keys, replies[::2], replies[1::2]):
                if ok(payload)[0] == STREAM_OF_REDIS_8:
                    reads = [("SELECT", db), ("XINFO", "STREAM", key, "FULL", "COUNT", 10), ("SELECT", 0)]
                    data[db, key] = (("+stream", comparable_stream(client.pipeline(reads)[1]), None), expiry)
                else:
                    data[db, key] = (self._digest(payload, key.endswith(DISTANCES)), expiry)
        return data

    def _digest(self, payload, has_distances):
        if payload[0] == HASH_WITH_EXPIRING_FIELDS:
            return "+hash", payload
        if payload[0] == JSON_DOCUMENT:
            return "+ReJSON-RL", payload
        call = self._scratch.call
        assert call("RESTORE", "value", 0, payload, "REPLACE") == "+OK"
        kind = call("TYPE", "value")
        if kind == "+string" and call("GETRANGE", "value", 0, 3) == b"HYLL":
            call("SETRANGE", "value", 8, bytes(8))  # Only Valkey stores the result of PFCOUNT there.
        if kind == "+zset" and has_distances:
            return kind, redis_diff.rounded_scores(call("ZRANGE", "value", 0, -1, "WITHSCORES")[1::2])
        digest = call("DEBUG", "DIGEST-VALUE", "value")
        if kind == "+stream":  # The digest leaves out the groups.
            stream = comparable_stream(call("XINFO", "STREAM", "value", "FULL", "COUNT", 10))
            return kind, stream, digest
        return kind, digest
