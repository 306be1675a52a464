"""The commands of the data types, as redis-benchmark sends them, on small and large collections."""
SIZES = (100, 1_000_000)  # members at the start

# __rand_int__ is below the number of members. What reads does not depend on fsync.
READS = {
    "LRANGE 100": ("LRANGE", "list", "0", "99"),
    "SISMEMBER": ("SISMEMBER", "set", "member:__rand_int__"),
    "ZRANGE 100": ("ZRANGE", "zset", "0", "99"),
    "ZRANGEBYSCORE": ("ZRANGEBYSCORE", "zset", "__rand_int__", "+inf", "LIMIT", "0", "10"),
    "ZRANK": ("ZRANK", "zset", "member:__rand_int__"),
    "GEOSEARCH": ("GEOSEARCH", "places", "FROMLONLAT", "14", "38", "BYRADIUS", "1", "km"),
}
WRITES = {
    "LPUSH": ("LPUSH", "list", "element:__rand_int__"),
    "RPOP": ("RPOP", "list"),
    "SADD": ("SADD", "set", "member:__rand_int__"),
    "SPOP": ("SPOP", "pool"),
    "ZADD": ("ZADD", "zset", "__rand_int__", "member:__rand_int__"),
    "ZINCRBY": ("ZINCRBY", "zset", "1", "member:__rand_int__"),
    "HSET": ("HSET", "hash", "field:__rand_int__", "value:__rand_int__"),
    "XADD": ("XADD", "stream", "*", "field", "value:__rand_int__"),
    "XREADGROUP": ("XREADGROUP", "GROUP", "group", "consumer", "COUNT", "1", "STREAMS", "stream", ">"),
    "XACK": ("XACK", "pending", "group", "__rand_int__-1"),
    "MSET 10": ("MSET", *("key:__rand_int__", "value") * 10),
    "PFADD": ("PFADD", "hll", "member:__rand_int__"),
    "SETBIT": ("SETBIT", "bits:__rand_int__", "100", "1"),
    "GEOADD": ("GEOADD", "places", "15.5", "38", "member:__rand_int__"),  # last: it gathers the members in one place
}
LARGE_ONLY = ("SPOP",)  # a small set would soon be empty


def fill(server, members):
    with server.client(60) as client:
        client.command("XGROUP", "CREATE", "stream", "group", "0", "MKSTREAM")
        client.command("XGROUP", "CREATE", "pending", "group", "0", "MKSTREAM")
        for start in range(0, members, 1000):
            numbers = range(start, min(start + 1000, members))
            client.pipeline([("SADD", "set", *(f"member:{i:012}" for i in numbers)),
                             ("SADD", "pool", *(f"member:{i:012}" for i in numbers)),
                             ("ZADD", "zset", *(word for i in numbers for word in (i, f"member:{i:012}"))),
                             ("HSET", "hash", *(word for i in numbers for word in (f"field:{i:012}", "value"))),
                             ("GEOADD", "places", *(word for i in numbers for word in place_of(i))),
                             ("RPUSH", "list", *(f"element:{i:012}" for i in numbers)),
                             *(("XADD", "pending", f"{i}-1", "field", "value") for i in numbers),
                             ("XREADGROUP", "GROUP", "group", "consumer", "STREAMS", "pending", ">")])


def place_of(i):
    """On a square of two degrees: a million members are 25 a square kilometre."""
    return f"{13 + i * 7919 % 1000 / 500:.6f}", f"{37 + i * 104729 % 1009 / 504.5:.6f}", f"member:{i:012}"
