"""Assigns each command to a family, and lists the most expensive forms that we know of each family.

When you add a command, ask how a client could make it take the most memory or time. Add that form, unless the family
has a worse one of the same kind. Then add the command's name to the family.

A family is a generator of Data and Form. It passes each size through `n`, which shrinks it for the check of the syntax.
"""
from testing.resp import encode

MB = 1 << 20
COPY = "%%%%"  # Each copy of a form has another number in this place.
FAMILIES = {}
MEMBERS = {}


class Data:
    """The calls that create `key`. They are repeated whenever a form has deleted or evicted it."""

    def __init__(self, key, *calls):
        self.key, self.calls = key, calls


class Form:
    """Calls that are sent together. They may write to the key "out", which is deleted afterwards.

    undo       a call that removes what else they have stored
    listeners  one call for each further connection, which never reads its messages
    error      the code of the error that even the shrunken form gets
    runaway    the form uses up the work budget
    unfinished the last call lacks its end
    """

    def __init__(self, name, *calls, undo=None, listeners=(), error=None, runaway=False, unfinished=False):
        self.name, self.calls = name, calls or [call(name)]
        self.undo, self.listeners, self.error = undo, listeners, error
        self.runaway, self.unfinished = runaway, unfinished


def family(names):
    """Registers a family. In `names`, "a|b,c" stands for the subcommands a|b and a|c."""
    def register(forms):
        FAMILIES[forms.__name__] = forms
        MEMBERS[forms.__name__] = [head + bar + tail for head, bar, tails in (n.partition("|") for n in names.split())
                                   for tail in tails.split(",")]
    return register


def call(words, *args):
    return encode(*words.split(), *args)


def numbered(words, count, first=0):
    """Repeats the words, with a number in the place of each #."""
    return "".join(" " + words.replace("#", str(number)) for number in range(first, first + count))


def collection(command, key, words, count):
    return Data(key, *(call(f"{command} {key}" + numbered(words, min(count, 5000), first))
                       for first in range(0, count, 5000)))


def string(key, size):
    return Data(key, *(call(f"SETRANGE {key} {end} x") for end in (size // 2, size)))


@family("""append decr decrby delex delifeq digest get getdel getex getrange getset incr incrby incrbyfloat increx lcs
        mget mset msetex msetnx psetex set setex setnx setrange strlen substr""")
def strings(n):
    yield from (string("large", n(16 * MB)), string("medium", n(15_000)), string("short", 0))
    yield Form("GET large")
    yield Form("MGET of one key that then changes", call("MGET" + " medium" * n(20_000)), call("SETRANGE medium 0 x"))
    yield Form("LCS short large IDX")
    yield Form(f"SETRANGE out {n(500 * MB)} x")
    yield Form("a write with a large reply", call("GETEX large EX 100000"))
    yield Form("APPEND", call("APPEND out", b"x" * n(4 * MB)))


@family("""bitcount bitfield bitfield_ro bitop bitpos getbit pfadd pfcount pfdebug pfmerge pfselftest setbit""")
def bitmaps(n):
    yield from (string("large", n(16 * MB)), collection("PFADD", "counter", "#", n(5000)))
    yield Form(f"SETBIT out {n(8 * 120 * MB)} 1")
    yield Form("BITOP NOT out large")
    yield Form("BITFIELD_RO of many fields", call("BITFIELD_RO large" + " GET i64 0" * n(50_000)))
    yield Form("PFCOUNT of one key", call("PFCOUNT" + " counter" * n(20_000)))


@family("""hdel hexists hexpire hexpireat hexpiretime hget hgetall hgetdel hgetex hincrby hincrbyfloat hkeys hlen hmget
        hmset hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield hscan hset hsetex hsetnx hstrlen httl hvals""")
def hashes(n):
    yield collection("HSET", "hash", "# " + "v" * 150, n(100_000))
    yield Data("wide", call("HSET wide f", "x" * n(15_000)))
    yield Form("HGETALL hash")
    yield Form("HSCAN hash 0 COUNT 90000")
    yield Form(f"HRANDFIELD wide -{n(25_000)} WITHVALUES")
    yield Form("HGETEX of one field", call(f"HGETEX wide EX 100000 FIELDS {n(25_000)}" + " f" * n(25_000)))


@family("""blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset
        ltrim rpop rpoplpush rpush rpushx sort sort_ro""")
def lists(n):
    yield collection("RPUSH", "ones", "1", n(3_000_000))
    yield from (collection("RPUSH", "list", "x" * 500, n(25_000)), string("value1", n(15_000)))
    yield Form("LRANGE list 0 -1")
    yield Form(f"LPOS ones 1 COUNT {n(500_000)}")
    yield Form("SORT_RO ones LIMIT 0 1")
    yield Form("SORT_RO ones BY value* ALPHA")
    yield Form(f"SORT ones BY nosort LIMIT 0 {n(25_000)} GET value*")
    yield Form("SORT ones LIMIT 0 1 STORE out")
    yield Data("few", call("RPUSH few", *[1] * 6))
    yield string("wide1", n(MB))
    yield Form(f"SORT few GET wide* STORE out{COPY}", undo=call(f"DEL out{COPY}"))
    yield Form("BLPOP of many keys", call("BLPOP" + numbered(f"{COPY}:#", n(20_000)), 0.01))


@family("""sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers smismember smove spop
        srandmember srem sscan sunion sunionstore""")
def sets(n):
    yield collection("SADD", "set", "#" + "x" * 1000, n(25_000))
    yield Form("SUNION set set")
    yield Form("SDIFF set set none")
    yield Form(f"SRANDMEMBER set -{n(400_000)}")
    yield Form("SUNIONSTORE out set out")


@family("""bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount
        zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex
        zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
        zunionstore""")
def sorted_sets(n):
    yield collection("ZADD", "zset", "# #" + "x" * 1000, n(25_000))
    yield Form("ZUNION 2 zset zset WITHSCORES")
    yield Form(f"ZRANDMEMBER zset -{n(400_000)} WITHSCORES")
    yield Form("ZRANGESTORE out zset 0 -1")
    yield Form("ZUNIONSTORE out 2 zset out")


@family("""geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch
        geosearchstore""")
def places(n):
    yield collection("GEOADD", "places", "1.# 1.# #" + "x" * 1000, n(25_000))
    yield Form("GEOSEARCH places FROMLONLAT 1 1 BYRADIUS 500 km ASC WITHCOORD WITHDIST WITHHASH")
    yield Form("GEOSEARCHSTORE out places FROMLONLAT 1 1 BYRADIUS 500 km")


@family("""events|add,del,help,list,reset xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex
        xgroup|create,createconsumer,delconsumer,destroy,help,setid xidmprecord xinfo|consumers,groups,help,stream xlen
        xnack xpending xrange xread xreadgroup xrevrange xsetid xtrim""")
def streams(n):
    yield Data("stream", *[call("XADD stream * f", "x" * 4000)] * n(5000), call("XGROUP CREATE stream group 0"))
    yield Form("XREAD of one key", call("XREAD STREAMS" + " stream" * 12 + " 0" * 12))
    yield Form("XINFO STREAM stream FULL COUNT 0")
    yield Form("XREADGROUP and XPENDING with a long name", call("XGROUP SETID stream group 0"),
               call(f"XREADGROUP GROUP group {'c' * n(60_000)} STREAMS stream >"),
               call("XPENDING stream group - + 5000"))
    yield Data("fanout", *[call("XADD fanout * f 1")] * n(5000),
               *(call(f"XGROUP CREATE fanout {i} 0") for i in range(n(1000))))
    yield Form("XREADGROUP of many groups", call("CLIENT REPLY OFF"),
               *(call(f"XREADGROUP GROUP {i} c STREAMS fanout >") for i in range(n(1000))), call("CLIENT REPLY ON"),
               undo=call("DEL fanout"))


@family("""clusterscan copy dbsize del dump exists expire expireat expiretime flushall flushdb
        import|append,attach,begin,end,help,status keys migrate move object|encoding,freq,help,idletime,refcount once
        persist pexpire pexpireat pexpiretime pttl randomkey rename renamenx restore restore-asking scan swapdb touch
        ttl type unlink wait waitaof""")
def keys(n):
    yield string("large", n(20 * MB))
    yield Data("names", *(call(f"SET {i}{'k' * 10_000} 1") for i in range(n(1500))), call("SET names 1"))
    yield Form("KEYS *")
    yield Form("SCAN 0 COUNT 1000000000")
    yield Form("DUMP large")
    yield Form("MIGRATE of one key", call("MIGRATE 127.0.0.1 0", "", 0, 1000, "COPY", "KEYS", *["large"] * 6),
               error="IOERR")
    yield Form(f"COPY large out{COPY}", undo=call(f"DEL out{COPY}"))
    yield Form(f"ONCE out{COPY} 100 GETEX large EX 100000", undo=call(f"DEL out{COPY}"))
    yield string("medium", n(60_000))
    yield Form("many receipts", *(call(f"ONCE {COPY}:{i} 100 GETEX medium EX 100000") for i in range(n(60))),
               undo=call("DEL" + numbered(f"{COPY}:#", n(60))))


@family("""json.arrappend json.arrindex json.arrinsert json.arrlen json.arrpop json.arrtrim json.clear
        json.debug|help,memory json.del json.forget json.get json.merge json.mget json.mset json.numincrby
        json.nummultby json.objkeys json.objlen json.resp json.set json.strappend json.strlen json.toggle json.type""")
def documents(n):
    yield Data("deep", call("JSON.SET deep $", "[" * n(100) + "1" + "]" * n(100)))
    yield Data("text", call("JSON.SET text $ []"), *[call("JSON.ARRAPPEND text $", '"' + "x" * n(MB) + '"')] * 8)
    yield Data("ones", call("JSON.SET ones $", [1] * n(10_000)))
    yield Form("JSON.GET text")
    yield Form("JSON.GET with a large pattern", call("JSON.GET text", '$[?@=~"' + "x{0,999}" * n(1000) + '"]'))
    yield Form("JSON.TYPE deep $..*..*..*..*..*")
    yield Form("JSON.GET with a long INDENT", call("JSON.GET deep INDENT", " " * n(40_000)))
    yield Form("JSON.RESP of one element", call("JSON.RESP text", f"${[0] * n(300)}"))
    yield Form("JSON.SET of many values", call("JSON.SET out $", [[]] * n(500_000)))
    yield Form("JSON.SET of many matches", call("COPY ones out REPLACE"),
               call("JSON.SET out $[*]", '"' + "x" * n(6000) + '"'))
    yield Form("JSON.DEL deep $" + "..[?@" * 8 + ".x" + "]" * 8, runaway=True)


@family("""ft._list ft.aggregate ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.config ft.create ft.cursor
        ft.dropindex ft.explain ft.hybrid ft.info ft.search ft.tagvals""")
def search(n):
    yield Data("doc:0", call("FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC t TEXT"),
               *(call(f"HSET doc:{i} n {i} t word{i} body", "x" * 6000) for i in range(n(5000))))
    yield Form("FT.SEARCH docs * LIMIT 0 10000")
    yield Form("FT.AGGREGATE docs * LOAD 1 @body GROUPBY 1 @n REDUCE TOLIST 1 @body")
    yield Form("FT.AGGREGATE docs * LOAD * WITHCURSOR COUNT 1 MAXIDLE 500")
    yield Form("a query of many terms", call("FT.SEARCH docs", numbered("a#|b#", n(50_000))))
    yield Form("many indexes of one field",
               call(f"FT.CREATE index{COPY} PREFIX 1 out SCHEMA" + numbered("t AS f# TAG", n(100))),
               call("HSET out t", "x" * n(80_000)), call(f"FT.SEARCH index{COPY} * LIMIT 0 0"),
               undo=call(f"FT.DROPINDEX index{COPY}"))


@family("""eval eval_ro evalsha evalsha_ro fcall fcall_ro function|delete,dump,flush,help,kill,list,load,restore,stats
        script|debug,exists,flush,help,kill,load,show""")
def scripts(n):
    def script(command, text):
        return call(command, text, 0)

    write = "redis.call('SET', 'out', 1) "
    hoard = f"local t, s = {{}}, string.rep('x', 100000) for i = 1, {n(4000)} do t[i] = s .. i end"
    yield string("large", n(8 * MB))
    yield Form("a reading script hoards strings", script("EVAL_RO", hoard))
    yield Form("a writing script hoards strings", script("EVAL", write + hoard))
    yield Form("a script returns one string many times",
               script("EVAL_RO", "local s = redis.call('GET', 'large') return {" + "s," * 50 + "}"))
    yield Form("a script grows a value",
               script("EVAL", f"for i = 1, 50 do redis.call('SETRANGE', 'out', i * {n(8 * MB)}, 'x') end"))
    store = "redis.call('SETRANGE', KEYS[1], ARGV[1], 'x')"
    yield Data("modest", call("EVAL", store, 1, "modest", 1))
    yield Form("a modest script suddenly stores much", *(call("EVAL", store, 1, i, n(MB)) for i in range(n(300))),
               undo=call("DEL" + numbered("#", n(300))))
    yield Form("SCRIPT LOAD", call("SCRIPT LOAD", f"return '{COPY}{'x' * n(3 * MB)}'"), undo=call("SCRIPT FLUSH"))
    yield Form("an endless script", script("EVAL", write + f"for i = 1, {n(10 ** 12)} do end"), runaway=True)


@family("""psubscribe publish pubsub|channels,help,numpat,numsub,shardchannels,shardnumsub punsubscribe spublish
        ssubscribe subscribe sunsubscribe unsubscribe""")
def messages(n):
    yield Form("SUBSCRIBE to many channels", call("SUBSCRIBE" + numbered(f"{COPY}:#", n(30_000))))
    yield Form("PSUBSCRIBE to a long pattern", call("PSUBSCRIBE", COPY + "?" * n(4 * MB)))
    yield Form("PUBLISH to stalled clients", call("PUBLISH news", "x" * n(MB)), listeners=[call("SUBSCRIBE news")] * 10)
    yield Form("PUBLISH to many patterns", call("PUBLISH news", "x" * n(10_000)),
               listeners=[call("PSUBSCRIBE" + numbered("[n#]ews", n(1000)))] * 10)


@family("""discard exec multi unwatch watch""")
def transactions(n):
    yield Form("a queue of large commands", call("MULTI"), *[call("SET out", "x" * 60_000)] * n(400))
    yield Form("a queue of small commands", call("MULTI"), *[call("GET out")] * n(50_000))
    yield Form("WATCH of many keys", call("WATCH" + numbered(f"{COPY}:#", n(30_000))))
    yield Form("WATCH of a long key", call("WATCH", COPY + "k" * n(4 * MB)))


@family("""client|caching,capa,consistency,getname,getredir,help,id,import-source,info,kill,list,no-evict,no-touch
        client|pause,priority,reply,setinfo,setname,trace,tracking,trackinginfo,unblock,unpause echo hello ping quit
        reset select""")
def connections(n):
    yield Form("a huge argument", call("ECHO", b"x" * n(300 * MB)))
    yield Form("an unfinished argument", call("SET out", b"x" * n(20 * MB)), unfinished=True)
    yield Form("an unfinished list of arguments", call("EXISTS" + " k" * n(1_000_000)), unfinished=True)
    yield Form("long names", call("CLIENT SETNAME", "x" * n(3 * MB)), call("CLIENT SETINFO LIB-NAME", "x" * n(3 * MB)),
               call("CLIENT LIST"))
    yield Form("tracking of long keys", call("HELLO 3"), call("CLIENT TRACKING ON"),
               call("MGET" + numbered(f"{COPY}:#" + "k" * 4000, n(1000))))
    yield Form("tracking of a long prefix", call("HELLO 3"),
               call("CLIENT TRACKING ON BCAST PREFIX", COPY + "k" * n(4 * MB)))


@family("""acl|cat,deluser,dryrun,genpass,getuser,help,list,load,log,save,setuser,users,whoami auth""")
def users(n):
    yield Form("AUTH with a long name", call("AUTH", COPY + "u" * n(4 * MB), "password"), call("ACL LOG"),
               error="WRONGPASS")
    yield Form("users with long patterns", call(f"ACL SETUSER user{COPY}" + numbered("~#" + "k" * 10_000, n(50))),
               call("ACL LIST"), undo=call(f"ACL DELUSER user{COPY}"))


@family("""asking bgrewriteaof bgsave
        cluster|addslots,addslotsrange,bumpepoch,cancelslotmigrations,count-failure-reports,countkeysinslot
        cluster|delslots,delslotsrange,failover,flushslots,forget,getkeysinslot,getslotmigrations,help,info
        cluster|keyslot,links,meet,migrateslots,myid,myshardid,nodes,replicas,replicate,reset,saveconfig
        cluster|set-config-epoch,setslot,shards,slaves,slot-stats,slots commandlog|get,help,len,reset
        command|count,docs,getkeys,getkeysandflags,help,info,list config|get,help,resetstat,rewrite,set debug failover
        fault.clear fault.disk fault.inject fault.list fault.log hotkeys|get,help,reset,start,stop info lastsave
        latency|doctor,graph,help,histogram,history,latest,reset lolwut
        memory|doctor,help,malloc-stats,purge,stats,usage module|help,list,load,loadex,unload monitor psync
        raft.archive|fetch,forget,help,report raft.call raft.checkpoint raft.cluster|help,init,join
        raft.divergence|accept,help,repair raft.fetch_backup raft.node|add,address,help,promote,remove,replace
        raft.rotate_key raft.skip_poison raft.status raft.top raft.trace raft.transfer_leader raft.unban readonly
        readwrite replconf replicaof role save
        sentinel|ckquorum,get-master-addr-by-name,help,master,masters,myid,replicas,sentinels,slaves
        shard|add,balancer,drain,dump,health,help,hold,plan,remove,spare,status shutdown slaveof
        slowlog|get,help,len,reset sync time""")
def administration(n):
    yield Form("COMMAND DOCS of one command", call("COMMAND DOCS" + " cluster" * n(10_000)))
    yield Form("COMMAND INFO of one command", call("COMMAND INFO" + " cluster" * n(10_000)))
    yield Form("stalled monitors", call("EXISTS", b"\0" * n(MB)), listeners=[call("MONITOR")] * 10)
    yield Form("a stalled replica", call("SET out", b"x" * n(MB)), listeners=[call("SYNC")])
    yield Form("RAFT.FETCH_BACKUP 0")
