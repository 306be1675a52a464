"""The commands that fill the golden files, and the reads that verify them.

A released build writes its data directories, backup and archive once, into tests/golden/<version>/. A later build must
find the same data in them (golden_test.py). A new version may add commands: each expected.json keeps
what its own version saw.
"""
import hashlib
import struct

from testing.command_generator import Generator
from testing.resp import ok

ACCOUNT = "runtime.memory-account-max"
FAR_FUTURE_MS = 4102444800000  # 2100-01-01: an expiry that no test run will see pass
QUERIES = (("hashes", "@tags:{All} @cost:[2 4]"), ("hashes", "ismissing(@cost) | @tags:{all}"),
           ("hashes", "@text:haus @place:[1 50 100 km]"), ("documents", "@tags:{t4} @n:[0 9]"),
           ("hashes", "*=>[KNN 2 @vector $v]"))
LIBRARY = "#!lua name=golden\nredis.register_function('length', function(keys) return redis.call('LLEN', keys[1]) end)"
SCRIPT = "return redis.call('SCARD', KEYS[1])"
# Runs a command in database 5, and folds its reply into a key of database 0. Of an error, only the code counts.
FOLD = """redis.call('SELECT', 5)
          local reply = redis.pcall(unpack(ARGV))
          if type(reply) == 'table' and reply.err then reply = string.match(reply.err, '%S*') end
          redis.call('SELECT', 0)
          redis.call('SET', 'replies', redis.sha1hex(cmsgpack.pack(redis.call('GET', 'replies'), reply)))"""
# A replay has no subscribers, so it must take these counts from the checkpoint and the log.
COUNT_RECEIVERS = ("EVAL", """for _, channel in ipairs({'early:1', 'early:20', 'late:1', 'late:20', 'none'}) do
                                redis.call('RPUSH', 'receivers', redis.call('PUBLISH', channel, ''))
                              end""", 0)


def subscriptions(prefix):
    """Yields so many that the next script has them stored, instead of logging them with its call."""
    yield from (("SUBSCRIBE", f"{prefix}:{i}") for i in range(2000))
    yield ("PSUBSCRIBE", f"{prefix}:2*")


def before_checkpoint():
    yield ("SET", "string:int", "12345")
    yield ("SET", "string:embedded", "short")
    yield ("SET", "string:raw", b"r" * 1000)
    yield ("SET", "string:binary", bytes(range(256)))
    yield ("SET", "string:empty", "")
    yield ("SET", "string:large", b"L" * 20000)
    yield ("SET", "string:expiring", "later", "PXAT", FAR_FUTURE_MS)
    yield ("SET", "string:{tag}:1", "slot by tag")
    yield ("HSET", "hash:small", "field", "value", "number", "17", "empty", "")
    yield ("HSET", "hash:wide", "field", b"w" * 300)
    yield ("HSET", "hash:expiring", "f", "v")
    yield ("PEXPIREAT", "hash:expiring", FAR_FUTURE_MS + 1)
    yield ("HSET", "hash:fields", "kept", "k", "early", "e", "late", "l")
    yield ("HPEXPIREAT", "hash:fields", FAR_FUTURE_MS + 2, "FIELDS", 1, "early")
    for i in range(600):
        yield ("HSET", "hash:large", f"field:{i}", f"value:{i}")
    yield ("SADD", "set:ints", *range(-5, 300000, 1000))
    yield ("SADD", "set:small", "a", "b", "17", "")
    yield ("SADD", "set:large", *(f"member:{i}" for i in range(600)))
    yield ("EXPIREAT", "set:small", FAR_FUTURE_MS // 1000)
    yield ("ZADD", "zset:small", 1, "one", -2.5, "two and a half", "inf", "last")
    yield ("ZADD", "zset:large", *(x for i in range(600) for x in (i * 7 % 100, f"member:{i}")))
    yield ("RPUSH", "list:small", "a", 17, "", -70000, "b" * 300)
    yield ("RPUSH", "list:large", *(f"element:{i}" for i in range(2000)))
    yield ("LPUSH", "list:large", b"l" * 20000)
    for i in range(1, 251):
        yield ("XADD", "stream", f"{i}-{i % 3}", "field", f"value:{i}", "number", i)
    yield ("XGROUP", "CREATE", "stream", "group", "5-0")
    yield ("XREADGROUP", "GROUP", "group", "anna", "COUNT", 150, "STREAMS", "stream", ">")
    yield ("XGROUP", "CREATECONSUMER", "stream", "group", "inactive")
    yield ("XADD", "stream:idempotent", "IDMP", "producer", "first", "*", "field", "value")
    yield ("XNACK", "stream", "group", "FAIL", "IDS", 1, "9-0")
    for i in range(500):
        yield ("SET", f"many:{i}", f"value of {i}")
    yield ("SELECT", 3)
    yield ("SET", "other:db", "three")
    yield ("SELECT", 0)


def documents_before_checkpoint():
    """Yields what Redis and Valkey without modules would refuse."""
    yield ("FT.CREATE", "hashes", "PREFIX", 2, "item:", "other:", "LANGUAGE", "german", "STOPWORDS", 1, "und", "SCHEMA",
           "tags", "TAG", "SEPARATOR", ";", "CASESENSITIVE", "price", "AS", "cost", "NUMERIC", "SORTABLE",
           "INDEXMISSING", "text", "TEXT", "WEIGHT", 2, "place", "GEO",
           "vector", "VECTOR", "HNSW", 8, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "COSINE", "M", 8)
    yield ("FT.CREATE", "dropped", "SCHEMA", "field", "TAG")
    for i in range(1, 6):
        yield ("HSET", f"item:{i}", "tags", f"All;only {i}", "price", i, "text", "Häuser und Gärten",
               "place", f"{i},50", "vector", struct.pack("<2f", i, 1))
        yield ("JSON.SET", f"json:{i}", "$", f'{{"n":{i},"tags":["all","t{i}"],"o":{{"x":0.5,"s":"é"}}}}')
    yield ("FT.ALIASADD", "items", "hashes")
    yield ("FT.ALTER", "hashes", "SCHEMA", "ADD", "colour", "TAG")
    yield ("HSET", "item:1", "colour", "green")
    yield ("EVENTS", "ADD", "changes", "PREFIX", "string:", "ON", "*", "MAXLEN", 100, "VALUES")
    for stream in ("lossy", "reset"):  # A string takes the key of each stream, so its events are lost.
        yield ("EVENTS", "ADD", stream, "PREFIX", "event:", "ON", "set", "MAXLEN", 10)
        yield ("SET", stream, "no stream")
    yield ("SET", "event:1", "lost")


def shared_state():
    """Yields the users, functions, scripts and settings."""
    yield ("ACL", "SETUSER", "app", "on", ">secret", "~string:*", "&news", "+@read", "-strlen", "(~hash:* +hset)")
    yield ("ACL", "SETUSER", "retired", "off", ">old")
    yield ("ACL", "SETUSER", "batch", "on", ">job", "~*", "+@all", "priority=low")
    yield ("ACL", "SETUSER", "limited", "on", ">few", "~*", "+@all", "maxclients=7", "apply-work-limit=5000000")
    yield ("ACL", "SETUSER", "urgent", "on", ">first", "~*", "+@all", "priority=high", "maxclients=3")
    yield ("FUNCTION", "LOAD", LIBRARY)
    yield ("SCRIPT", "LOAD", SCRIPT)
    yield ("CONFIG", "SET", "hash-max-listpack-entries", 99)
    yield ("CONFIG", "SET", "maxmemory-evict-databases", 3, "maxmemory-protected-percent", 40)
    yield ("CONFIG", "SET", "maxmemory-per-database", "3:100mb,4:2gb")


def after_checkpoint():
    """Yields the commands that are only in the log if the server is killed."""
    yield ("APPEND", "string:embedded", " and longer")
    yield ("INCRBY", "string:int", 5)
    yield ("DEL", "many:7", "many:8")
    yield ("HDEL", "hash:large", "field:1", "field:2")
    yield ("HINCRBY", "hash:small", "number", 25)
    yield ("HPEXPIREAT", "hash:fields", FAR_FUTURE_MS + 3, "FIELDS", 1, "late")
    yield ("SPOP", "set:large", 7)
    yield ("ZINCRBY", "zset:large", 1.5, "member:7")
    yield ("ZREMRANGEBYRANK", "zset:large", 10, 20)
    yield ("LTRIM", "list:large", 10, -300)
    yield ("LINSERT", "list:large", "AFTER", "element:700", "between")
    yield ("RPOPLPUSH", "list:large", "list:small")
    yield ("SETBIT", "bits", 100000, 1)
    yield ("BITFIELD", "bits", "INCRBY", "i33", "#7", -12345)
    yield ("BITOP", "NOT", "bits:not", "bits")
    yield ("PFADD", "hll:sparse", "a", "b", "c")
    yield ("PFADD", "hll:dense", *range(5000))
    yield ("XDEL", "stream", "7-1", "250-1")
    yield ("XACK", "stream", "group", "6-0", "7-1", "8-2")
    yield ("XREADGROUP", "GROUP", "group", "berta", "COUNT", 10, "STREAMS", "stream", ">")
    yield ("XADD", "stream:idempotent", "IDMPAUTO", "producer", "*", "field", "second")
    yield ("XTRIM", "stream", "MAXLEN", "~", 180)
    yield ("JSON.SET", "json:small", "$", '{"n":-1,"x":0.1,"s":"\\u00e9\\n","a":[true,false,null,{}]}')
    yield ("JSON.SET", "json:large", "$", str(list(range(0, 10 ** 7, 1000))))
    yield ("JSON.NUMINCRBY", "json:small", "$.*", 2 ** 63)
    yield ("JSON.MERGE", "json:small", "$", '{"n":null,"o":{"p":1}}')
    yield ("JSON.DEL", "json:large", "$[?@ > 9000000]")
    yield ("FT.CREATE", "documents", "ON", "JSON", "PREFIX", 1, "json:", "SCHEMA", "$.n", "AS", "n", "NUMERIC",
           "$.tags[*]", "AS", "tags", "TAG")
    yield ("FT.DROPINDEX", "dropped")
    yield ("HDEL", "item:2", "price")
    yield ("JSON.ARRAPPEND", "json:3", "$.tags", '"t4"')
    yield ("SUNIONSTORE", "set:union", "set:ints", "set:small")
    yield ("MULTI",)
    yield ("SET", "multi:a", "1")
    yield ("SET", "multi:b", "1")
    yield ("EXEC",)
    yield ("EXPIREAT", "multi:a", FAR_FUTURE_MS // 1000)
    yield ("RENAME", "many:9", "renamed")
    yield ("SETRANGE", "string:raw", 10, "patched")
    yield ("PERSIST", "hash:expiring")
    yield ("EVENTS", "RESET", "reset")
    yield ("SET", "event:2", "lost")


def random_commands():
    """Yields commands whose replies all reach one key, so that a replay shows whether any of them has changed."""
    generator = Generator(0)
    for _ in range(3000):
        command = generator.command()
        if command[0].lower() not in (b"flushall", b"swapdb", b"move", b"copy"):
            yield ("EVAL", FOLD, 0, *command)
    yield ("EVAL", FOLD, 0, "FLUSHDB")  # Their keys would expire.


def overdrafts():
    """Yields scripts that write until their growth budget stops them, so that a replay shows any change of a price."""
    each = "for i = 1, 400 do redis.call(ARGV[1], 'priced:' .. ARGV[1] .. i, unpack(ARGV, 2)) end"
    for first, second in [(("APPEND", "x" * 2000), ("APPEND", "y" * 60)), (("SADD", *range(512)), ("SADD", "x")),
                          (("XADD", "*", "a", "b"),) * 2]:
        yield ("CONFIG", "SET", "storage.apply-growth-limit", "64mb", ACCOUNT, 0)
        yield ("EVAL", each, 0, *first)
        yield ("CONFIG", "SET", "storage.apply-growth-limit", "64kb", ACCOUNT, "2mb")
        yield from (("MULTI",), ("EVAL", each, 0, *second), ("EXEC",))  # The error does not fail EXEC.
    yield ("CONFIG", "SET", "storage.apply-growth-limit", 0, ACCOUNT, 0)


def first_commands():
    return (*before_checkpoint(), *documents_before_checkpoint(), *shared_state())


def send(client, commands):
    for command in commands:
        ok(client.command(*command))


def digest_of(reply):
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def observe(client):
    """Returns a client's view of the data, which is small enough to commit but shows any change."""
    seen = {"digest": digest_of(client.command("DEBUG", "DIGEST"))}
    for db in (0, 3):
        client.command("SELECT", db)
        seen[f"dbsize {db}"] = client.command("DBSIZE")
    client.command("SELECT", 0)
    for key in ("string:int", "string:embedded", "string:empty", "string:{tag}:1", "multi:a", "renamed"):
        value = client.command("GET", key)
        seen[f"GET {key}"] = value.decode() if isinstance(value, bytes) else value
    for key in ("string:raw", "string:binary", "string:large"):
        seen[f"STRLEN {key}"] = client.command("STRLEN", key)
    for key in ("hash:small", "hash:wide", "hash:large"):
        seen[f"HLEN {key}"] = client.command("HLEN", key)
    for key in ("string:expiring", "hash:expiring", "multi:a", "multi:b"):
        seen[f"PEXPIRETIME {key}"] = client.command("PEXPIRETIME", key)
    seen["HGET hash:small number"] = client.command("HGET", "hash:small", "number").decode()
    seen["HPEXPIRETIME hash:fields"] = client.command(
        "HPEXPIRETIME", "hash:fields", "FIELDS", 3, "kept", "early", "late")
    seen["JSON.GET json:3"] = (client.command("JSON.GET", "json:3") or b"").decode()
    seen["ACL LIST"] = sorted(line.decode() for line in client.command("ACL", "LIST"))
    seen["FCALL length"] = str(client.command("FCALL", "length", 1, "list:large"))
    seen["EVALSHA"] = str(client.command("EVALSHA", hashlib.sha1(SCRIPT.encode()).hexdigest(), 1, "set:large"))
    seen["CONFIG GET"] = client.command("CONFIG", "GET", "hash-max-listpack-entries")[1].decode()
    seen["FT._LIST"] = sorted(name.decode() for name in client.command("FT._LIST"))
    for index, query in QUERIES if seen["FT._LIST"] else ():
        _, *keys = ok(client.command("FT.SEARCH", index, query, "NOCONTENT", "PARAMS", 2, "v", struct.pack("<2f", 1, 0),
                                     "DIALECT", 2))
        seen[f"FT.SEARCH {index} {query}"] = sorted(key.decode() for key in keys)
    if rules := ok(client.command("EVENTS", "LIST")):
        seen["EVENTS LIST"] = str([rule[:10] for rule in rules])  # These fields define the rule.
        seen["XLEN changes"] = client.command("XLEN", "changes")
        seen["FT.SEARCH items"] = str(ok(client.command("FT.SEARCH", "items", "@colour:{green}", "NOCONTENT")))
    if client.command("EXISTS", "lossy"):
        seen["lost events"] = [rule[rule.index(b"lost") + 1] for rule in rules]
        for name in ("maxmemory-evict-databases", "maxmemory-protected-percent"):
            seen[f"CONFIG GET {name}"] = client.command("CONFIG", "GET", name)[1].decode()
    if client.command("ACL", "GETUSER", "limited"):
        seen["authors of events"] = [rule[rule.index(b"author") + 1].decode() for rule in rules]
        seen["limits of databases"] = client.command("CONFIG", "GET", "maxmemory-per-database")[1].decode()
    if counts := client.command("LRANGE", "receivers", 0, -1):
        seen["receivers"] = b" ".join(counts).decode()
    return seen
