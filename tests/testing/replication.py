"""Fills servers with random data, and compares a copy with its source."""
from testing import redis_diff
from testing.command_generator import Generator
from testing.resp import as_dict, encode, info, ok, unanswered
from testing.server import start_redis_sentinel
from testing.wait import wait_until

NO_DELAY = {"repl-diskless-sync-delay": 0}
LIBRARY = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)"
PRODUCER_FIELDS = (b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked", b"iids-added",
                   b"iids-duplicates")


class ReplicatedGenerator(Generator):
    """Generates only commands whose effects Redis sends to its replicas."""

    def command(self):
        """Leaves out hexadecimal numbers, which only servers before Valkey 9 take as scores."""
        command = super().command()
        return None if any(word.lower().lstrip(b"(+-").startswith(b"0x") for word in command or ()) else command

    def field_operations(self, may_write):
        """If all writes of a BITFIELD fail, Redis and Valkey lengthen the string but propagate nothing."""
        return [b"SAT" if word == b"FAIL" else word for word in super().field_operations(may_write)]


def without_fields(parts, *unwanted):
    """Leaves out these fields at every level of a reply to XINFO STREAM FULL."""
    if not isinstance(parts, list):
        return parts
    names = {i for i in range(0, len(parts), 2) if parts[i] in unwanted}
    return [without_fields(part, *unwanted) for i, part in enumerate(parts) if i - i % 2 not in names]


def without_redis_8(stream):
    """Reduces a reply to XINFO STREAM FULL to what a replica gets. There, the consumer "" has the released entries."""
    def reduced(group):
        group = dict(zip(group[::2], group[1::2]))
        group[b"consumers"] = [consumer for consumer in group[b"consumers"] if consumer[1] != b""]
        group[b"pending"] = [[entry, name, ms if name else 0, count] for entry, name, ms, count in group[b"pending"]]
        return [part for pair in group.items() for part in pair]
    return without_fields([*stream[:-1], list(map(reduced, stream[-1]))], b"nacked-count", *PRODUCER_FIELDS)


def replicated_part(held):
    """Returns what a copy must share with its source. Servers print the same score with different digits."""
    kind, *rest = held
    if kind == "+stream":
        return kind, without_fields(without_redis_8(rest[0]), b"active-time"), *rest[1:]
    if kind == "+zset":
        return kind, (rest[0][::2], [float(score) for score in rest[0][1::2]]), *rest[1:]
    return held


def first_difference(ours, theirs, *path):
    """Returns the first place at which two nested values differ."""
    if type(ours) is type(theirs) and isinstance(ours, (dict, list, tuple)) and len(ours) == len(theirs):
        for key in ours if isinstance(ours, dict) else range(len(ours)):
            theirs_there = theirs.get(key) if isinstance(theirs, dict) else theirs[key]
            if ours[key] != theirs_there:
                return first_difference(ours[key], theirs_there, *path, key)
    return *path, redis_diff.shorten(ours), redis_diff.shorten(theirs)


def differences(kiwi, redis):
    """Returns the differences between two servers' data. Times to live may differ by the clocks' error."""
    ours, theirs = ({place: replicated_part(held) for place, held in redis_diff.contents(client).items()}
                    for client in (kiwi, redis))
    places = [place for place in set(ours) | set(theirs)
              if place not in ours or place not in theirs or ours[place][:2] != theirs[place][:2] or
              not redis_diff.close(ours[place][2], theirs[place][2], 5)]
    return [first_difference(ours.get(place), theirs.get(place), place) for place in places[:5]]


def random_commands(client, generator, count):
    """Sends random commands, except those that cannot be pipelined or that delete all data."""
    commands = [generator.command() for _ in range(count)]
    commands = [c for c in commands if c and c[0].lower() not in (b"flushall", b"flushdb")]
    client.send(commands)
    for _ in commands:
        client.read()


def follow(redis, server):
    redis.command("REPLICAOF", "127.0.0.1", server.port)
    wait_until("the replica has the data",
               lambda: info(redis, "replication")["master_link_status"] == "up", 60)


def source_url(server):
    return f"{'rediss' if server.tls else 'redis'}://127.0.0.1:{server.port}"


def holds_writes(server):
    """Sends a write, and returns true if a pause keeps it waiting."""
    def blocked():
        return int(info(server, "clients")["blocked_clients"])

    before = blocked()
    with server.client() as writer:
        writer.send(encode("SET", "held", 1))
        wait_until("the write waits or is answered", lambda: blocked() > before or not unanswered(writer))
        return unanswered(writer)


def start_sentinels(master, count, down_after):
    """Returns Sentinels that know each other and all replicas. `down_after` is in milliseconds."""
    sentinels = [start_redis_sentinel(master.port, f"sentinel down-after-milliseconds mymaster {down_after}")
                 for _ in range(count)]
    wanted = {"num-slaves": info(master, "replication")["connected_slaves"], "num-other-sentinels": str(count - 1),
              "runid": info(master, "server")["run_id"]}
    for sentinel in sentinels:
        ok(sentinel.command("SENTINEL", "SET", "mymaster", "quorum", count // 2 + 1))
        wait_until("it knows the others",
                   lambda s=sentinel: wanted.items() <= as_dict(s.command("SENTINEL", "MASTER", "mymaster")).items())
    return sentinels


def down_after_ms(sentinel, name="mymaster"):
    return int(as_dict(sentinel.command("SENTINEL", "MASTER", name))["down-after-milliseconds"])
