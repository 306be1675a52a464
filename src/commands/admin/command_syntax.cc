#include "commands/admin/command_syntax.h"

#include <algorithm>
#include <utility>

namespace kiwi::commands {
namespace {

struct SyntaxRow {
  std::string_view commands;  // Spaces separate the names.
  // Words in lower case are values, and all others are literal. Brackets enclose what is optional,
  // parentheses group, "|" separates alternatives, and "..." repeats what it follows.
  std::string_view syntax;
};

constexpr SyntaxRow kSyntaxRows[] = {
    // Any key
    {"decr digest dump expiretime get getdel hgetall hkeys hlen hvals incr llen", "key"},
    {"persist pexpiretime pttl scard smembers strlen ttl type xlen zcard", "key"},
    {"object|encoding object|freq object|idletime object|refcount xinfo|groups", "key"},
    {"del exists mget pfcount sdiff sinter sunion touch unlink watch", "key..."},
    {"copy", "source destination [DB db] [REPLACE]"},
    {"expire", "key seconds [NX | XX | GT | LT]"},
    {"expireat", "key unix-time-seconds [NX | XX | GT | LT]"},
    {"pexpire", "key milliseconds [NX | XX | GT | LT]"},
    {"pexpireat", "key unix-time-milliseconds [NX | XX | GT | LT]"},
    {"keys", "pattern"},
    {"memory|usage", "key [SAMPLES count]"},
    {"migrate",
     "host port key db timeout-ms [COPY] [REPLACE] [AUTH password | AUTH2 username password] [KEYS "
     "key...]"},
    {"move", "key db"},
    {"once", "receipt-key seconds command [arg...]"},
    {"rename renamenx", "key newkey"},
    {"restore restore-asking",
     "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"},
    {"scan", "cursor [MATCH pattern] [COUNT count] [TYPE type]"},
    {"sort",
     "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC | DESC] [ALPHA] [STORE "
     "destination]"},
    {"sort_ro", "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC | DESC] [ALPHA]"},
    // Strings and bits
    {"append getset setnx delifeq", "key value"},
    {"decrby", "key decrement"},
    {"incrby", "key increment"},
    {"incrbyfloat", "key amount"},
    {"delex", "key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]"},
    {"getex",
     "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | "
     "PERSIST]"},
    {"getrange substr", "key start end"},
    {"lcs", "key1 key2 [LEN] [IDX] [MINMATCHLEN count] [WITHMATCHLEN]"},
    {"mset msetnx", "(key value)..."},
    {"msetex",
     "numkeys (key value)... [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | "
     "PXAT unix-time-milliseconds | KEEPTTL]"},
    {"psetex", "key milliseconds value"},
    {"set",
     "key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX "
     "seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]"},
    {"setex", "key seconds value"},
    {"setrange", "key offset value"},
    {"bitcount", "key [start [end [BYTE | BIT]]]"},
    {"bitfield",
     "key [GET encoding offset | SET encoding offset value | INCRBY encoding offset increment | "
     "OVERFLOW (WRAP | SAT | FAIL)]..."},
    {"bitfield_ro", "key [GET encoding offset]..."},
    {"bitop", "(AND | OR | XOR | NOT) destination key..."},
    {"bitpos", "key bit [start [end [BYTE | BIT]]]"},
    {"getbit", "key offset"},
    {"setbit", "key offset bit"},
    {"pfadd", "key [element...]"},
    {"pfdebug", "subcommand key"},
    {"pfmerge", "destination [source...]"},
    // Hashes
    {"hdel hmget", "key field..."},
    {"hexists hget hstrlen", "key field"},
    {"hincrby", "key field increment"},
    {"hincrbyfloat", "key field amount"},
    {"hmset hset", "key (field value)..."},
    {"hrandfield", "key [count [WITHVALUES]]"},
    {"hscan", "key cursor [MATCH pattern] [COUNT count] [NOVALUES]"},
    {"hsetnx", "key field value"},
    {"hexpire", "key seconds [NX | XX | GT | LT] FIELDS numfields field..."},
    {"hexpireat", "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field..."},
    {"hpexpire", "key milliseconds [NX | XX | GT | LT] FIELDS numfields field..."},
    {"hpexpireat", "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field..."},
    {"hexpiretime hgetdel hpersist hpexpiretime hpttl httl", "key FIELDS numfields field..."},
    {"hgetex",
     "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | "
     "PERSIST] FIELDS numfields field..."},
    {"hsetex",
     "key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
     "unix-time-milliseconds | KEEPTTL] FIELDS numfields (field value)..."},
    // Lists
    {"blmove", "source destination (LEFT | RIGHT) (LEFT | RIGHT) timeout"},
    {"blmpop", "timeout numkeys key... (LEFT | RIGHT) [COUNT count]"},
    {"blpop brpop bzpopmax bzpopmin", "key... timeout"},
    {"brpoplpush", "source destination timeout"},
    {"lindex", "key index"},
    {"linsert", "key (BEFORE | AFTER) pivot element"},
    {"lmove", "source destination (LEFT | RIGHT) (LEFT | RIGHT)"},
    {"lmpop", "numkeys key... (LEFT | RIGHT) [COUNT count]"},
    {"lpop rpop spop srandmember zpopmax zpopmin", "key [count]"},
    {"lpos", "key element [RANK rank] [COUNT count] [MAXLEN length]"},
    {"lpush lpushx rpush rpushx", "key element..."},
    {"lrange ltrim zremrangebyrank", "key start stop"},
    {"lrem", "key count element"},
    {"lset", "key index element"},
    {"rpoplpush", "source destination"},
    // Sets and sorted sets
    {"sadd smismember srem zmscore zrem", "key member..."},
    {"sdiffstore sinterstore sunionstore", "destination key..."},
    {"sintercard zintercard", "numkeys key... [LIMIT count]"},
    {"sismember zscore", "key member"},
    {"smove", "source destination member"},
    {"sscan", "key cursor [MATCH pattern] [COUNT count]"},
    {"bzmpop", "timeout numkeys key... (MIN | MAX) [COUNT count]"},
    {"zadd", "key [NX | XX] [GT | LT] [CH] [INCR] (score member)..."},
    {"zcount zlexcount zremrangebylex zremrangebyscore", "key min max"},
    {"zdiff", "numkeys key... [WITHSCORES]"},
    {"zdiffstore", "destination numkeys key..."},
    {"zincrby", "key amount member"},
    {"zinter zunion",
     "numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM | MIN | MAX)] [WITHSCORES]"},
    {"zinterstore zunionstore",
     "destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM | MIN | MAX)]"},
    {"zmpop", "numkeys key... (MIN | MAX) [COUNT count]"},
    {"zrandmember", "key [count [WITHSCORES]]"},
    {"zrange", "key min max [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]"},
    {"zrangebylex", "key min max [LIMIT offset count]"},
    {"zrangebyscore", "key min max [WITHSCORES] [LIMIT offset count]"},
    {"zrangestore", "destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]"},
    {"zrank zrevrank", "key member [WITHSCORE]"},
    {"zrevrange", "key start stop [WITHSCORES]"},
    {"zrevrangebylex", "key max min [LIMIT offset count]"},
    {"zrevrangebyscore", "key max min [WITHSCORES] [LIMIT offset count]"},
    {"zscan", "key cursor [MATCH pattern] [COUNT count] [NOSCORES]"},
    // Places
    {"geoadd", "key [NX | XX] [CH] (longitude latitude member)..."},
    {"geodist", "key member1 member2 [M | KM | FT | MI]"},
    {"geohash geopos", "key [member...]"},
    {"georadius",
     "key longitude latitude radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT "
     "count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]"},
    {"georadius_ro",
     "key longitude latitude radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT "
     "count [ANY]] [ASC | DESC]"},
    {"georadiusbymember",
     "key member radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] "
     "[ASC | DESC] [STORE key | STOREDIST key]"},
    {"georadiusbymember_ro",
     "key member radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] "
     "[ASC | DESC]"},
    {"geosearch",
     "key ((FROMMEMBER member | FROMLONLAT longitude latitude) (BYRADIUS radius (M | KM | FT | MI) "
     "| BYBOX width height (M | KM | FT | MI)) | BYPOLYGON count longitude latitude longitude "
     "latitude (longitude latitude)...) [COUNT count [ANY]] [ASC | DESC] [WITHCOORD] [WITHDIST] "
     "[WITHHASH]"},
    {"geosearchstore",
     "destination source ((FROMMEMBER member | FROMLONLAT longitude latitude) (BYRADIUS radius (M "
     "| KM | FT | MI) | BYBOX width height (M | KM | FT | MI)) | BYPOLYGON count longitude "
     "latitude longitude latitude (longitude latitude)...) [COUNT count [ANY]] [ASC | DESC] "
     "[STOREDIST]"},
    // Streams
    {"xack", "key group id..."},
    {"xackdel", "key group [KEEPREF | DELREF | ACKED] IDS numids id..."},
    {"xadd",
     "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [(MAXLEN | MINID) [= | ~] threshold [LIMIT "
     "count]] (* | id) (field value)..."},
    {"xautoclaim", "key group consumer min-idle-time start-id [COUNT count] [JUSTID]"},
    {"xclaim",
     "key group consumer min-idle-time id... [IDLE milliseconds] [TIME unix-time-milliseconds] "
     "[RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]"},
    {"xdel", "key id..."},
    {"xdelex", "key [KEEPREF | DELREF | ACKED] IDS numids id..."},
    {"xgroup|create", "key group (id | $) [MKSTREAM] [ENTRIESREAD count]"},
    {"xgroup|createconsumer xgroup|delconsumer", "key group consumer"},
    {"xgroup|destroy xinfo|consumers", "key group"},
    {"xgroup|setid", "key group (id | $) [ENTRIESREAD count]"},
    {"xinfo|stream", "key [FULL [COUNT count]]"},
    {"xpending", "key group [[IDLE min-idle-time] start-id end-id count [consumer]]"},
    {"xrange", "key start-id end-id [COUNT count]"},
    {"xread", "[COUNT count] [BLOCK milliseconds] STREAMS key... id..."},
    {"xreadgroup",
     "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key... id..."},
    {"xrevrange", "key end-id start-id [COUNT count]"},
    {"xsetid", "key last-id [ENTRIESADDED count] [MAXDELETEDID id]"},
    {"xtrim", "key (MAXLEN | MINID) [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]"},
    // Scripts and messages
    {"eval eval_ro", "script numkeys [key...] [arg...]"},
    {"evalsha evalsha_ro", "sha1 numkeys [key...] [arg...]"},
    {"fcall fcall_ro", "function numkeys [key...] [arg...]"},
    {"flushall flushdb function|flush script|flush", "[ASYNC | SYNC]"},
    {"function|delete", "library"},
    {"function|list", "[LIBRARYNAME pattern] [WITHCODE]"},
    {"function|load", "[REPLACE] code"},
    {"function|restore", "serialized-value [FLUSH | APPEND | REPLACE]"},
    {"script|debug", "(YES | SYNC | NO) [engine]"},
    {"script|exists", "sha1..."},
    {"script|load", "script"},
    {"script|show", "sha1"},
    {"psubscribe", "pattern..."},
    {"publish spublish", "channel message"},
    {"pubsub|channels pubsub|shardchannels", "[pattern]"},
    {"pubsub|numsub pubsub|shardnumsub sunsubscribe unsubscribe", "[channel...]"},
    {"punsubscribe", "[pattern...]"},
    {"ssubscribe subscribe", "channel..."},
    // Connections
    {"auth", "[username] password"},
    {"client|caching", "(YES | NO)"},
    {"client|capa", "capability..."},
    {"client|consistency", "[LINEARIZABLE | BOUNDED max-staleness-ms | ANY]"},
    {"client|kill",
     "(ip:port | [ID client-id...] [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [USER username] "
     "[ADDR ip:port] [LADDR ip:port] [IP ip] [SKIPME (YES | NO)] [MAXAGE seconds] [IDLE seconds] "
     "[FLAGS flags] [NAME name] [LIB-NAME name] [LIB-VER version] [DB db] [CAPA capabilities])"},
    {"client|list",
     "[ID client-id...] [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [USER username] [ADDR ip:port] "
     "[LADDR ip:port] [IP ip] [SKIPME (YES | NO)] [MAXAGE seconds] [IDLE seconds] [FLAGS flags] "
     "[NAME name] [LIB-NAME name] [LIB-VER version] [DB db] [CAPA capabilities]"},
    {"client|import-source client|no-evict client|no-touch", "(ON | OFF)"},
    {"client|pause", "timeout-ms [WRITE | ALL]"},
    {"client|priority", "[HIGH | NORMAL | LOW]"},
    {"client|reply", "(ON | OFF | SKIP)"},
    {"client|setinfo", "(LIB-NAME name | LIB-VER version)"},
    {"client|setname", "name"},
    {"client|trace", "[ON | OFF | trace-id]"},
    {"client|tracking",
     "(ON | OFF) [REDIRECT client-id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"},
    {"client|unblock", "client-id [TIMEOUT | ERROR]"},
    {"echo", "message"},
    {"hello", "[protover [AUTH username password] [SETNAME name]]"},
    {"ping", "[message]"},
    {"select", "db"},
    {"wait", "numreplicas timeout-ms"},
    {"waitaof", "numlocal numreplicas timeout-ms"},
    // The server
    {"acl|cat", "[category]"},
    {"acl|deluser", "username..."},
    {"acl|dryrun", "username command [arg...]"},
    {"acl|genpass", "[bits]"},
    {"acl|getuser", "username"},
    {"acl|log", "[count | RESET]"},
    {"acl|setuser", "username [rule...]"},
    {"bgsave", "[SCHEDULE]"},
    {"command|docs command|info latency|histogram", "[command...]"},
    {"command|getkeys command|getkeysandflags", "command [arg...]"},
    {"command|list", "[FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)]"},
    {"commandlog|get", "count (SLOW | LARGE-REQUEST | LARGE-REPLY)"},
    {"commandlog|len commandlog|reset", "(SLOW | LARGE-REQUEST | LARGE-REPLY)"},
    {"config|get", "parameter..."},
    {"config|set", "(parameter value)..."},
    {"debug", "subcommand [arg...]"},
    {"info", "[section...]"},
    {"latency|graph latency|history", "event"},
    {"latency|reset", "[event...]"},
    {"lolwut", "[VERSION version]"},
    {"module|load module|loadex", "path [arg...]"},
    {"module|unload", "name"},
    {"shutdown", "[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]"},
    {"slowlog|get", "[count]"},
    {"swapdb", "db1 db2"},
    // The cluster
    {"clusterscan", "cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]"},
    {"cluster|addslots cluster|delslots", "slot..."},
    {"cluster|addslotsrange cluster|delslotsrange", "(start end)..."},
    {"cluster|count-failure-reports cluster|forget cluster|replicas cluster|replicate "
     "cluster|slaves",
     "node-id"},
    {"cluster|countkeysinslot", "slot"},
    {"cluster|failover", "[FORCE | TAKEOVER]"},
    {"cluster|getkeysinslot", "slot count"},
    {"cluster|keyslot", "name"},
    {"cluster|meet", "ip port [bus-port]"},
    {"cluster|migrateslots", "(SLOTSRANGE (start end)... NODE node-id)..."},
    {"cluster|reset", "[HARD | SOFT]"},
    {"cluster|set-config-epoch", "epoch"},
    {"cluster|slot-stats",
     "(SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC])"},
    {"cluster|setslot", "slot (IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE)"},
    {"failover", "[TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]"},
    {"fault.clear", "[id | ALL]"},
    {"fault.disk",
     "(FAIL-SYNC | FAIL-ALL-SYNCS | LIE-SYNC | LIE-ALL-SYNCS | SPACE-LEFT | SLOW-SYNC-MS | "
     "FLIP-READS | PATHS | CLEAR) value"},
    {"fault.inject", "fault [amount] [FROM id] [TO id] [PROBABILITY p]"},
    {"fault.log", "[count]"},
    {"psync", "replication-id offset"},
    {"raft.archive|fetch raft.archive|mark", "generation-id index"},
    {"raft.backup", "file-name [STALE]"},
    {"raft.call", "request"},
    {"raft.cluster|init", "[host:port...]"},
    {"raft.cluster|join", "host:port..."},
    {"raft.fetch_backup", "offset [STALE]"},
    {"raft.node|add", "id host:port [client-host:port]"},
    {"raft.node|address", "id host:port"},
    {"raft.node|promote raft.node|remove", "id [FORCE]"},
    {"raft.node|replace", "id [host:port]"},
    {"raft.status", "[TEXT | HISTORY]"},
    {"raft.trace", "trace-id"},
    {"raft.transfer_leader", "[id]"},
    {"raft.unban raft.void", "index:record"},
    {"replconf", "[option value]..."},
    {"replicaof slaveof", "(host port | NO ONE)"},
    {"sentinel|ckquorum sentinel|get-master-addr-by-name sentinel|master", "master-name"},
    {"sentinel|replicas sentinel|sentinels sentinel|slaves", "master-name"},
    {"shard|add", "host:port [host:port ...]"},
    {"shard|balancer", "(ON | OFF)"},
    {"shard|drain", "id [CANCEL]"},
    {"shard|hold", "id milliseconds"},
    {"shard|plan", "[SLOTS]"},
    {"shard|remove", "id [FORCE]"},
    {"shard|spare", "(ADD host:port | REMOVE host:port | LIST)"},
};

// The name of a value decides its type. All other names are strings.
constexpr std::pair<std::string_view, std::string_view> kNamesByType[] = {
    {"key", "destination key key1 key2 newkey receipt-key source"},
    {"integer",
     "bit bits bus-port client-id count cursor db db1 db2 decrement end epoch frequency increment "
     "index length max-staleness-ms milliseconds min-idle-time numfields numids numkeys numlocal "
     "numreplicas offset port protover rank seconds slot start stop timeout-ms ttl"},
    {"double", "amount height latitude longitude p radius score timeout weight width"},
    {"unix-time", "unix-time-milliseconds unix-time-seconds"},
    {"pattern", "pattern"},
};
constexpr std::string_view kPureToken = "pure-token";

bool ListsWord(std::string_view words, std::string_view word) {
  for (size_t at = 0; at < words.size();) {
    const size_t end = std::min(words.find(' ', at), words.size());
    if (words.substr(at, end - at) == word) return true;
    at = end + 1;
  }
  return false;
}

ArgumentDoc DocOfWord(std::string_view word) {
  if (word.front() < 'a' || word.front() > 'z') {
    return {.name = word, .type = kPureToken, .token = word};
  }
  for (const auto& [type, names] : kNamesByType) {
    if (ListsWord(names, word)) return {.name = word, .type = type};
  }
  return {.name = word, .type = "string"};
}

// Returns the only part, or else a block or a oneof of all parts.
ArgumentDoc Combined(std::string_view type, std::vector<ArgumentDoc> parts) {
  if (parts.size() == 1) return std::move(parts.front());
  const std::string_view name = parts.front().name;
  return {.name = name, .type = type, .parts = std::move(parts)};
}

// Parses the syntax of a row, which must be well formed.
class SyntaxParser {
 public:
  explicit SyntaxParser(std::string_view syntax) : rest_(syntax) {}

  // Reads arguments up to the end of an alternative.
  std::vector<ArgumentDoc> Sequence() {
    std::vector<ArgumentDoc> arguments;
    while (!rest_.empty() && rest_.find_first_of("|])") != 0) {
      ArgumentDoc next = Argument();
      // A literal word and the value behind it are one argument.
      if (!arguments.empty() && arguments.back().type == kPureToken && !arguments.back().optional &&
          next.token.empty() && !next.optional) {
        next.token = arguments.back().token;
        arguments.pop_back();
      }
      arguments.push_back(std::move(next));
      Skip(" ");
    }
    return arguments;
  }

 private:
  bool Skip(std::string_view text) {
    const bool found = rest_.starts_with(text);
    if (found) rest_.remove_prefix(text.size());
    return found;
  }

  ArgumentDoc Argument() {
    ArgumentDoc argument;
    const bool optional = Skip("[");
    if (optional || Skip("(")) {
      std::vector<ArgumentDoc> alternatives;
      do {
        alternatives.push_back(Combined("block", Sequence()));
      } while (Skip("| "));
      Skip(optional ? "]" : ")");
      argument = Combined("oneof", std::move(alternatives));
      argument.optional |= optional;
    } else {
      const std::string_view word = rest_.substr(0, rest_.find_first_of(" .])"));
      rest_.remove_prefix(word.size());
      argument = DocOfWord(word);
    }
    if (Skip("...")) {
      argument.multiple = true;
      argument.multiple_token = !argument.token.empty();
    }
    return argument;
  }

  std::string_view rest_;
};

}  // namespace

std::vector<ArgumentDoc> ArgumentDocs(std::string_view full_name) {
  for (const SyntaxRow& row : kSyntaxRows) {
    if (ListsWord(row.commands, full_name)) return SyntaxParser(row.syntax).Sequence();
  }
  return {};
}

}  // namespace kiwi::commands
