"""The states of a server under which the commands run.

A condition is entered after the data of a cell are loaded, and left before the results are collected.
"""

from testing.resp import info
from testing.server import COLD, UNFETCHED

BALLAST = b"ballast"  # The names of the keys that fill a cache begin with this.
BALLAST_DB = 15  # No command of a cell uses this database.


def config(name, value):
    return ("CONFIG", "SET", name, value)


class Condition:
    """The server is healthy and its client may do everything."""

    options = {}  # Both servers start with these options.
    kiwi_options = {}
    users = ["default"]  # The client of a cell logs in as one of these users.
    needs_one_slot = False
    holds_writes = False
    changes_role = False

    def install(self, side):
        """Prepares servers that have just started."""

    def after_load(self, side, scenario):
        """Changes the data of a cell before anybody listens."""

    def enter(self, side, scenario):
        pass

    def leave(self, side):
        pass


class RestrictedUser(Condition):
    RULES = {"patterns": "+@all ~?* resetchannels &new?", "reader": "+@all %R~* &*", "writer": "+@all %W~*",
             "some_keys": "+@all ~*[04r]", "selector": "+@all %R~* (+@write ~*[04r])",
             "few_commands": "+@connection +@transaction +@scripting ~*"}
    users = list(RULES)

    def install(self, side):
        for user, rules in self.RULES.items():
            plain, bracket, selector = rules.partition("(")
            side.write(("ACL", "SETUSER", user, "on", "nopass", "+client", *plain.split(),
                        *([bracket + selector] if bracket else [])))


class Switched(Condition):
    """The commands `on` and `off` switch a local option."""

    def __init__(self, on, off):
        self._on, self._off = on, off

    def enter(self, side, scenario):
        side.configure(self._on)

    def leave(self, side):
        side.configure(self._off)


class Full(Condition):
    def enter(self, side, scenario):
        side.control(config("maxmemory", 1))

    def leave(self, side):
        side.write(config("maxmemory", 0))  # The leader may apply a follower's setting later than the follower.
        side.control(config("maxmemory", 0))


class Paused(Condition):
    holds_writes = True

    def enter(self, side, scenario):
        side.operate(("CLIENT", "PAUSE", 600_000, "WRITE"))

    def leave(self, side):
        side.operate(("CLIENT", "UNPAUSE"))


class ReadOnly(Condition):
    """The reference is a replica whose master is down."""

    changes_role = True

    def install(self, side):
        if not side.is_kiwi:
            side.control(config("replica-read-only", "no"), ("REPLICAOF", "127.0.0.1", 1))

    def enter(self, side, scenario):
        side.configure(config("network.read-only" if side.is_kiwi else "replica-read-only", "yes"))

    def leave(self, side):
        side.configure(config("network.read-only" if side.is_kiwi else "replica-read-only", "no"))


class Evicting(Full):
    """Kiwi is just above its limit, and evicts ballast. The command must behave as in a Valkey that has room."""

    options = {"maxmemory-policy": "volatile-ttl", "maxmemory-samples": 64}

    def install(self, side):
        if side.is_kiwi:
            side.on_every_node("DEBUG", "PAUSE-CRON", 1)  # Otherwise the eviction may come before the command.

    def enter(self, side, scenario):
        if not side.is_kiwi:
            return
        length = (256 << 10) + 2 * scenario.size.amount * (64 if scenario.size.unit == "elements" else 1)
        keys = [b"%s%d" % (BALLAST, i) for i in range(6)]
        ballast = [command for key in keys for command in (("SETRANGE", key, length, "x"), ("EXPIRE", key, 1000))]
        side.control(("SELECT", BALLAST_DB), *ballast, ("SELECT", 0))
        used = int(info(side.admin, "memory")["used_memory_dataset"])
        side.control(config("maxmemory", used - (128 << 10)))


class Protected(Evicting):
    """The command's database is protected, and the ballast is a full cache whose policy would evict any key."""

    options = {"maxmemory-policy": "allkeys-random"}

    def install(self, side):
        super().install(side)
        if side.is_kiwi:
            side.write(config("maxmemory-evict-databases", BALLAST_DB))


class ClusterMode(Condition):
    options = {"cluster-enabled": "yes"}
    needs_one_slot = True


class Expired(Condition):
    """The time to live of most keys has passed, but nobody has removed them yet."""

    def install(self, side):
        side.on_every_node("DEBUG", "SET-ACTIVE-EXPIRE", 0)

    def after_load(self, side, scenario):
        side.control(*[("PEXPIRE", key, 1) for key in scenario.expiring])
        side.pass_time(2)


class EverythingCold(Condition):
    """Every value is in Kiwi's cold store when the command begins."""

    def __init__(self, kiwi_options):
        self.kiwi_options = kiwi_options


CONDITIONS = {
    "none": Condition(),
    "acl": RestrictedUser(),
    "evicting": Evicting(),
    "full": Full(),
    "read_only": ReadOnly(),
    "paused": Paused(),
    "few_replicas": Switched(config("min-replicas-to-write", 5), config("min-replicas-to-write", 0)),
    "cluster_mode": ClusterMode(),
    "expired": Expired(),
    "protected": Protected(),
    "everything_cold": EverythingCold(COLD),
    "unfetched": EverythingCold(UNFETCHED),
}
