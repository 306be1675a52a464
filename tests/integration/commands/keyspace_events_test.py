"""notify-keyspace-events: the events that redis-server raises for the same commands, on every node."""
import time

import pytest

from testing.resp import RespError
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

COMMANDS = """
SET s 1 | SET s 1 EX 100 | SET s 2 KEEPTTL | SETEX s 10 v | PSETEX s 10000 v | SETNX n 1 | SETNX n 1
GETSET s 1 | GETEX s EX 10 | GETEX s PERSIST | GETEX s | GETDEL s | GETDEL s | MSET a 1 b 2 | MSETNX c 1 d 2
INCR i | INCRBY i 2 | DECR i | DECRBY i 2 | INCRBYFLOAT i 1.5 | APPEND a x | SETRANGE a 1 y | SETRANGE a 1 ""
SETBIT bits 1 1 | BITFIELD bits SET u8 0 5 | BITFIELD bits GET u8 0 | BITOP NOT dst bits | BITOP NOT dst none
PFADD h1 a b | PFADD h1 a | PFADD h2 c | PFMERGE h3 h1 h2 | PFCOUNT h3
EXPIRE a 100 | EXPIRE none 100 | PERSIST a | PERSIST a | PEXPIREAT a 1 | EXPIRE b -1 | EXPIREAT c 99999999999
RENAME c c2 | RENAME c2 c2 | RENAMENX c2 d | RENAMENX c2 e | COPY e f | COPY e f | COPY e f REPLACE
SET old 1 | RENAME f old | COPY old f | MOVE e 5 | DEL d f none | UNLINK i
LPUSH l a b c d e | RPUSH l f | LPUSHX l g | RPUSHX none g | LINSERT l BEFORE a x | LINSERT l BEFORE zz x
LSET l 0 y | LREM l 1 y | LREM l 1 zz | LTRIM l 0 3 | LPOP l | RPOP l 1 | LMOVE l l2 LEFT RIGHT
LMOVE l l LEFT RIGHT | RPOPLPUSH l l2 | LMPOP 2 l l2 RIGHT | BLPOP l2 1 | RPUSH l a b | LTRIM l 5 9
RPUSH l a b | BRPOP l 1 | BLMOVE l l2 LEFT LEFT 1 | BLMPOP 1 1 l2 LEFT COUNT 2 | LPOP l2
SADD t a b c 5 | SADD t a | SREM t a zz | SREM t zz | SMOVE t u b | SMOVE t u zz | SPOP u | SADD u 5 c
SINTERSTORE v t u | SUNIONSTORE v t u | SDIFFSTORE v t u | SDIFFSTORE v none | SPOP t 5
HSET h a 1 b 2 | HSET h a 1 | HMSET h c 1 | HSETNX h a 1 | HSETNX h z 1 | HINCRBY h a 1 | HINCRBYFLOAT h a 1.5
HDEL h a none | HDEL h none | HDEL h b c z
ZADD z 1 a 2 b 3 c 4 d 5 e 6 f | ZADD z 1 a | ZADD z INCR 1 a | ZINCRBY z 1 a | ZREM z a | ZREM z none
ZPOPMIN z | ZPOPMAX z | ZMPOP 1 z MIN | BZPOPMIN z 1 | ZREMRANGEBYSCORE z 0 100 | ZREMRANGEBYSCORE z 0 100
ZADD z 1 a 2 b 3 c | ZADD y 1 a | ZREMRANGEBYRANK z 0 0 | ZREMRANGEBYLEX z [x [y | ZUNIONSTORE x 2 z y
ZINTERSTORE x 2 z y | ZDIFFSTORE x 2 z y | ZRANGESTORE w x 0 -1 | ZRANGESTORE w x 9 9
GEOADD g 13.36 38.11 P 15.08 37.5 C | GEOSEARCHSTORE g2 g FROMMEMBER P BYRADIUS 200 km
GEORADIUS g 15 37 200 km STORE g3 | GEOSEARCHSTORE g2 g FROMLONLAT 1 1 BYRADIUS 1 km
XADD x1 1-1 a b | XADD x1 2-1 a b | XDEL x1 1-1 | XDEL x1 9-9 | XTRIM x1 MAXLEN 100 | XTRIM x1 MAXLEN 0 | XSETID x1 9-9
XADD x1 10-1 a b | XGROUP CREATE x1 grp 0 | XGROUP CREATECONSUMER x1 grp me | XGROUP SETID x1 grp 0
XREADGROUP GROUP grp me STREAMS x1 > | XREADGROUP GROUP grp you STREAMS x1 0 | XADD x1 MAXLEN 1 11-1 a b
XCLAIM x1 grp new 0 10-1 | XAUTOCLAIM x1 grp newer 0 0 | XACK x1 grp 10-1
XADD x2 1-1 a b | XGROUP CREATE x2 grp 0 | XADD x2 2-1 a b
XTRIM x2 MAXLEN ~ 1 | XADD x1 12-1 a b | XREADGROUP GROUP grp both STREAMS x1 x2 > >
XGROUP DELCONSUMER x1 grp me | XGROUP DESTROY x1 grp
RPUSH nums 3 1 2 | SORT nums STORE sorted | SORT none STORE sorted | SORT nums
MULTI | SET s 1 | LPUSH l 1 | LPOP l | EXEC | SWAPDB 0 1 | FLUSHALL
CONFIG SET notify-keyspace-events KEm | GET none | MGET none s none2 | LRANGE none 0 -1
EXISTS none s none2 | TTL none | PTTL none | EXPIRETIME none | PEXPIRETIME none | TYPE none | TOUCH none
STRLEN none | GETRANGE none 0 1 | LCS none none2 | GETBIT none 1
BITCOUNT none | BITPOS none 1 | BITFIELD_RO none GET u8 0
PFCOUNT none | PFCOUNT none none2 | DUMP none | OBJECT ENCODING none | MEMORY USAGE none | SORT_RO none | KEYS none
LLEN none | LINDEX none 0 | LPOS none a | SCARD none | SISMEMBER none a
SMISMEMBER none a | SMEMBERS none | SRANDMEMBER none
SINTER none none2 | SUNION none none2 | SDIFF none none2 | SINTERCARD 2 none none2 | SSCAN none 0
HGET none f | HMGET none f | HGETALL none | HLEN none | HEXISTS none f | HRANDFIELD none | HSCAN none 0 | HSTRLEN none f
ZCARD none | ZSCORE none a | ZMSCORE none a | ZRANK none a | ZRANGE none 0 1 | ZCOUNT none 0 1 | ZLEXCOUNT none - +
ZRANDMEMBER none | ZSCAN none 0 | ZUNION 2 none none2 | ZINTER 2 none none2
ZDIFF 2 none none2 | ZINTERCARD 2 none none2
GEOPOS none a | GEODIST none a b | GEOHASH none a | GEOSEARCH none FROMLONLAT 1 1 BYRADIUS 1 km
XLEN none | XRANGE none - + | XINFO STREAM none | XPENDING none grp
EXPIRE none 1 | DEL none | SETNX none3 v | INCR none4 | APPEND none5 x
LPOP none | SADD none6 a | PERSIST none | RENAME none x
"""


def commands():
    for line in COMMANDS.split("\n"):
        for text in filter(None, (part.strip() for part in line.split("|"))):
            yield [b"" if word == '""' else word.encode() for word in text.split()]


def listener(server):
    client = server.client()
    assert client.command("PSUBSCRIBE", "__key*", "end")[1] == b"__key*"
    client.read()
    return client


def events_of(client, heard, command):
    """Returns the channel and text of each event that one command raises. A transaction raises all at EXEC."""
    if client.command(*command) == "QUEUED" or command == [b"MULTI"]:
        return []
    client.command("PUBLISH", "end", "x")
    events = []
    while (got := heard.read())[2] != b"end":
        events.append((got[2], got[3]))
    return events


def test_events_match_redis(node, reference):
    wrong = []
    theirs, ours = reference.client(), node.client()
    for client in (theirs, ours):
        assert client.command("CONFIG", "SET", "notify-keyspace-events", "KEA") == "OK"
        assert client.command("CONFIG", "GET", "notify-keyspace-events")[1] == b"AKE"
        assert client.command("CONFIG", "SET", "notify-keyspace-events", "KEAn") == "OK"
    heard = listener(reference), listener(node)
    for command in commands():
        expected, got = events_of(theirs, heard[0], command), events_of(ours, heard[1], command)
        if got != expected:
            wrong.append(f"{b' '.join(command).decode()}: {got} instead of {expected}")
    assert not wrong, "\n" + "\n".join(wrong)


def test_an_expired_key_raises_one_event(start_node):
    node = start_node({"notify-keyspace-events": "Ex"})
    client = node.client()
    heard = listener(node)

    def expired():
        client.command("PUBLISH", "end", "x")
        keys = []
        while (got := heard.read())[2] != b"end":
            assert got[2] == b"__keyevent@0__:expired", got
            keys.append(got[3])
        return keys

    for i in range(50):
        client.command("SET", f"k{i}", "v", "PX", 1 + i)
        if i % 3 == 0:
            time.sleep(0.005)
            client.command("GET", f"k{i}")
    wait_until("all have expired", lambda: client.command("DBSIZE") == 0)
    assert sorted(expired()) == sorted(b"k%d" % i for i in range(50))
    client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    client.command("SET", "k", "v", "PX", 1)
    time.sleep(0.01)
    client.command("SET", "k", "v")  # No read has seen it expire yet.
    assert expired() == [b"k"]


def test_each_node_notifies_its_own_clients(cluster):
    heard = [listener(s) for s in cluster.servers]
    with cluster.followers()[0].client() as client:
        assert client.command("CONFIG", "SET", "notify-keyspace-events", "K$") == "OK"
        for i in range(100):
            assert client.command("SET", "k", i) == "OK"
        for each in heard:
            for i in range(100):
                assert each.read() == [b"pmessage", b"__key*", b"__keyspace@0__:k", b"set"]
    for server in cluster.servers:
        with server.client() as client:
            wait_until("the setting is in force on all nodes", lambda c=client: c.command(
                "CONFIG", "GET", "notify-keyspace-events") == [b"notify-keyspace-events", b"$K"])
            reply = client.command("CONFIG", "SET", "notify-keyspace-events", "KQ")
            assert isinstance(reply, RespError), reply
