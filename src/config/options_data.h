// The sections about data.
#pragma once

#include "config/option.h"
#include "storage/kv/backend_names.h"

namespace kiwi::config {

inline constexpr OptionSpec kRaftOptions[] = {
    // [raft]
    Int("node-id", "1", 1, kNoLimit, kOwn,
        "Number of this node in its cluster, above 0. Never give it to another node later."),
    Enum("fsync", "always", "always|everysec|no", kOwn,
         "When an acknowledged write reaches the disk. always: before its reply; one sync serves "
         "many writes. everysec: a crash of the machine may lose the last second. no: it may lose "
         "more."),
    Text("log-dir", "", kOwn,
         "Folder of the Raft log, for example on another disk; empty: log under storage.dir. The "
         "server refuses to start if existing data have no log there."),
    Int("heartbeat-ms", "100", 10, 60000, kOwn, "Milliseconds between a leader's heartbeats."),
    Int("election-timeout-min-ms", "500", 20, 600000, kOwn,
        "Shortest time without a leader before a node starts an election, at least two heartbeats. "
        "Each node waits a random time, up to raft.election-timeout-max-ms; less if its connection "
        "to the leader broke."),
    Int("election-timeout-max-ms", "0", 0, 1200000, kOwn,
        "Longest time without a leader before a node starts an election, at least one heartbeat "
        "above the shortest; 0: twice the shortest. A narrow range causes more split votes."),
    Bytes("snapshot-bytes", "48mb", 64 * kKiB, kNoLimit, kOwn | kMutable,
          "Write a checkpoint when the log has grown by at least this much. The log before the "
          "checkpoint is then deleted."),
    Int("snapshot-percent", "100", 0, 10000, kOwn | kMutable,
        "Write a checkpoint only when the log has grown by this percentage of the data's memory. "
        "Higher values write less to the disk, but a restart after a crash takes longer."),
    Int("snapshot-entries", "0", 0, kNoLimit, kOwn,
        "Write a checkpoint after this many entries, whatever their size; 0: never. For tests."),
    Bytes("log-max-bytes", "500mb", kMiB, kNoLimit, kOwn | kMutable,
          "Maximum size of the log, at least two entries and four times the growth that triggers a "
          "checkpoint. Writes slow down if a checkpoint would not finish before that size. They "
          "are refused at that size if checkpoints fail, because only a checkpoint shortens the "
          "log."),
    Bytes("max-entry-bytes", "1mb", 4096, 512 * kMiB, kOwn,
          "Maximum size of an entry that combines several commands. A larger command gets an entry "
          "of its own."),
    Bytes("max-uncommitted-bytes", "256mb", kMiB, kNoLimit, kOwn,
          "Maximum size of proposed writes that are not committed yet. Further writes wait."),
    Bytes("log-cache-bytes", "4mb", 64 * kKiB, kNoLimit, kOwn,
          "Memory for the newest entries of the log."),
    Bytes("log-write-buffer-bytes", "64mb", kMiB, kNoLimit, kOwn,
          "Memory that the log engines rocksdb and leveldb use to buffer writes."),
    Int("storage-retry-ms", "200", 10, 60000, kOwn,
        "Milliseconds between attempts to write the log again after its disk failed or was full."),
    Text("bind", "127.0.0.1", kOwn,
         "Address that the other nodes of the cluster connect to. An address that other machines "
         "can reach needs a secret."),
    Int("port", "0", 0, 65535, kOwn,
        "TCP port for the other nodes of the cluster; 0: this node stays alone."),
    Of(OptionType::kWords, "secret", "", kOwn | kSecret,
       "Shared secret by which the nodes of a cluster recognise each other. Use the same random "
       "value on all nodes (openssl rand -hex 32); it needs 32 characters if other machines can "
       "reach raft.bind. It is never sent, and CONFIG GET never shows "
       "it. To change it node by node, list several: all are accepted, and the first one is used."),
    Bool("insecure", "no", kOwn,
         "yes: allow raft.bind to be reachable from other machines without a secret, or with a "
         "short one. Anyone who reaches it may then read and change all data."),
    Text("initial-members", "", kOwn,
         "Nodes that this one asks while it is blank, and this node itself: "
         "1@host:port,2@host:port,… with the raft.port of each. List the same nodes in every file; "
         "the addresses may differ if nodes reach each other differently. Their cluster admits "
         "this node in place of the member at its address. The line is right for the whole life of "
         "a node."),
    Enum("bootstrap", "auto", "auto|yes|no", kOwn,
         "yes: if all listed nodes are blank, the one with the lowest id founds a new, empty "
         "cluster. no: they wait for kiwi-ctl create, which shards need. auto: yes if "
         "raft.initial-members lists other nodes."),
    Text("join", "", kOwn,
         "Nodes that this one asks while it is blank: host:port,… with their raft.port. Their "
         "cluster admits it as a new member, or in place of the member at its address."),
    Text("host-pattern", "", kOwn,
         "Host of every node, with * for its number, as in kiwi-*.example.com. With it, all nodes "
         "share one configuration and differ only in raft.announce-host. A blank node asks the "
         "others, as with raft.join. It replaces node-id, initial-members and join."),
    Text(
        "size-file", "", kOwn,
        "File with the number of nodes of raft.host-pattern, at least 3. The server reads it every "
        "second. The leader admits no node with this number or a higher one, and removes such "
        "members once they have stopped."),
    Int("feature-level-max", "0", 0, kNoLimit, kOwn,
        "This node acts as a build that supports only this feature level, so that the cluster can "
        "return to the older version after an upgrade. 0: the level of this build."),
    Int("checksum-interval-ms", "1000", 0, 3'600'000, kOwn | kMutable,
        "While this node leads, it logs its checksum this long after a write, and all nodes "
        "compare it "
        "with their own. 0: it logs none, and nodes compare only while nobody writes."),
    Bool("auto-repair-divergence", "no", kOwn | kMutable,
         "yes: when this node finds that its data differ from those of a majority, it replaces "
         "them with "
         "the leader's. no: it refuses clients until it receives RAFT.DIVERGENCE REPAIR."),
    Int("replication-factor", "0", 0, 1000, kOwn,
        "Number of nodes that vote; 0: all. Every node has all data. Nodes beyond this number stay "
        "learners, and replace voters that are removed."),
    Text("announce-host", "", kOwn,
         "Host under which other nodes reach this node; empty: raft.bind, or the name by which the "
         "cluster knows it. Clients get it too, unless a cluster-announce option names a host."),
    Int("announce-raft-port", "0", 0, 65535, kOwn,
        "Port at which other nodes reach this node; 0: raft.port."),
    Enum(
        "read-mode", "lease", "lease|readindex", kOwn | kMutable,
        "How a leader makes sure before a read that it still leads. lease: by its clock, which may "
        "drift by clock-drift-percent. readindex: by asking a majority for each batch of reads."),
    Enum("read-consistency", "linearizable", "linearizable|bounded|any", kOwn | kMutable,
         "Consistency of reads on connections that have not set CLIENT CONSISTENCY. linearizable: "
         "reads see all writes acknowledged before them. bounded: they may miss the last "
         "read-max-staleness-ms. any: they see what this node has, even without a leader."),
    Int("read-max-staleness-ms", "1000", 1, 86400000, kOwn | kMutable,
        "Maximum age of the data that a bounded read sees, in milliseconds. A node that cannot "
        "guarantee it waits for leader-wait-ms and then answers -MASTERDOWN."),
    Int("clock-drift-percent", "10", 0, 50, kOwn,
        "Maximum percentage by which the clock of this node runs too fast or too slow."),
    Int("leader-wait-ms", "1500", 0, 600000, kOwn,
        "Milliseconds that requests wait for a leader before they are answered -LOADING. A write "
        "whose leader was lost waits twice as long for its outcome."),
    Bytes("snapshot-bytes-per-second", "64mb", 0, kNoLimit, kOwn | kMutable,
          "Maximum rate at which snapshots are sent to other nodes; 0: no limit."),
    Bool("cluster-enabled", "no", 0,
         "yes: redirect clients to the leader (-MOVED), as Redis Cluster does. no: every node "
         "accepts every command, and there are 16 databases."),
};

inline constexpr OptionSpec kShardOptions[] = {
    // [shard]
    Text("host", "", kOwn | kMutable,
         "Name of the machine that this node runs on; empty: its host name. The balancer spreads "
         "replicas and leaders over machines, and replicas over each node's availability-zone."),
    Int("replace-after-ms", "600000", 1000, 2592000000, kOwn | kMutable,
        "Milliseconds for which a member must be dead before the balancer replaces it by a spare. "
        "Only the value on the first shard's leader counts."),
    Int("ill-after-ms", "30000", 100, 86400000, kOwn | kMutable,
        "Milliseconds for which a leader's health score must be below 50 before the balancer moves "
        "its leadership. Only the value on the first shard's leader counts."),
    Int("rest-ms", "10000", 100, 86400000, kOwn | kMutable,
        "Milliseconds for which the balancer leaves a shard alone after an action. Each failure "
        "doubles it, up to 64 times. Only the value on the first shard's leader counts."),
    Bytes("migration-bytes", "1gb", 64 * kKiB, kNoLimit, kOwn | kMutable,
          "Maximum size of a migration that the balancer plans, unless it has only one slot. Only "
          "the value on the first shard's leader counts."),
};

inline constexpr OptionSpec kStorageOptions[] = {
    // [storage]
    Text("dir", "./data", 0,
         "Folder of all data. It is created if missing, and locked against a second server."),
    Enum(
        "backend", "segments", "segments", kOwn,
        "Engine that stores the Raft log and the checkpoints. segments: files of Kiwi's own, with "
        "the fastest durable writes. With every engine, all data must fit in memory. Existing data "
        "can only be opened with the engine that wrote them. memory stores nothing, for tests.",
        "raft.log-engine", storage::BackendNames),
    Text("backup-dir", "", kOwn, "Folder for the files of RAFT.BACKUP; empty: backups under dir."),
    Text("encryption-key-file", "", kOwn,
         "File with the master keys that encrypt the log, checkpoints and backups, one on each "
         "line (kiwi-ctl key create). The first encrypts, and all decrypt. The line none stands "
         "for unencrypted data. kiwi-ctl rotate-key makes the server use a changed file."),
    Text("encryption-key-command", "", kOwn | kSecret,
         "Shell command that prints the master keys instead, for example from a key management "
         "service. CONFIG GET never shows it."),
    Int("encryption-key-timeout-ms", "10000", 1, 600000, kOwn,
        "Milliseconds after which the key command is killed and counts as failed."),
    Int("databases", "16", 1, 1024, kMutable,
        "Number of databases for SELECT. It cannot be lowered below a database that holds keys. "
        "Equal on all nodes."),
    Bytes("maxmemory", "0", 0, kNoLimit, kMutable,
          "Memory limit: above it, commands that need more memory are refused; 0: no limit. Equal "
          "on all nodes."),
    Enum("maxmemory-policy", "noeviction",
         "volatile-lru|volatile-lfu|volatile-random|volatile-ttl|allkeys-lru|allkeys-lfu|allkeys-"
         "random|noeviction|volatile-lrfu|allkeys-lrfu|volatile-lrm|allkeys-lrm",
         kMutable,
         "Keys that are evicted to keep maxmemory: of all keys or of those with a time to live, "
         "the least recently used (lru), the least frequently used (lfu), by both (lrfu, which "
         "misses least), the least recently modified (lrm), any, or those that expire soonest. "
         "noeviction: none. Equal on all nodes."),
    Int("maxmemory-samples", "5", 1, 1000, kMutable,
        "Number of keys compared to find one to remove. Higher values choose better and cost more. "
        "Equal on all nodes."),
    Int("lfu-log-factor", "10", 0, kIntMax, kMutable,
        "Accesses that raise a key's frequency, for the lfu policies: higher values tell busy keys "
        "apart. Equal on all nodes."),
    Int("lfu-decay-time", "1", 0, kIntMax, kMutable,
        "Minutes without access that lower a key's frequency by one; 0: it never falls. Equal on "
        "all nodes."),
    Bool("activedefrag", "no", kMutable,
         "Moves keys and small values out of sparse pages, so that memory goes back to the system "
         "after deletions."),
    Bytes("active-defrag-ignore-bytes", "100mb", 1, kNoLimit, kMutable,
          "Wasted memory below which activedefrag does nothing."),
    Int("active-defrag-threshold-lower", "10", 0, 1000, kMutable,
        "Wasted memory, in percent of the used one, at which activedefrag begins."),
    Int("active-defrag-threshold-upper", "100", 0, 1000, kMutable,
        "Wasted memory, in percent of the used one, at which activedefrag works hardest."),
    Int("active-defrag-cycle-min", "1", 1, 99, kMutable,
        "Percent of a core that activedefrag takes at the lower threshold."),
    Int("active-defrag-cycle-max", "25", 1, 99, kMutable,
        "Percent of a core that activedefrag takes at the upper threshold."),
    Int("apply-work-limit", "1000000000", 1000, int64_t{1} << 60, kOwn | kMutable,
        "Work that one script or transaction may do, or a single command beyond reading its keys. "
        "One unit is a Lua instruction; the default lasts 3 to 25 seconds. Equal on all nodes."),
    Bytes("apply-growth-limit", "0", 0, int64_t{1} << 60, kOwn | kMutable,
          "Bytes of values that one script, transaction or command may add beyond its arguments; "
          "0: maxmemory but at least 64mb, or 512mb without maxmemory. Equal on all nodes."),
    Of(OptionType::kEvents, "notify-keyspace-events", "", kMutable,
       "Changes of keys that are published: K and E choose the channels (__keyspace@0__:key, "
       "__keyevent@0__:event), S, T, I and V those that name fields of hashes, the other letters "
       "the classes of events, A nearly all of them; "
       "empty: "
       "none. Equal on all nodes."),
    Int("hash-max-listpack-entries", "512", 0, kUint32Max, kMutable,
        "Maximum number of fields of a hash that is stored packed in one block. Equal on all "
        "nodes.",
        "hash-max-ziplist-entries"),
    Bytes("hash-max-listpack-value", "64", 0, kUint32Max, kMutable,
          "Maximum length of a field or value of a packed hash, in bytes. Equal on all nodes.",
          "hash-max-ziplist-value"),
    Int("set-max-intset-entries", "512", 0, kUint32Max, kMutable,
        "Maximum number of members of a set of integers that is stored packed. Equal on all "
        "nodes."),
    Int("set-max-listpack-entries", "128", 0, kUint32Max, kMutable,
        "Maximum number of members of any other set that is stored packed. Equal on all nodes."),
    Bytes("set-max-listpack-value", "64", 0, kUint32Max, kMutable,
          "Maximum length of a member of a packed set, in bytes. Equal on all nodes."),
    Int("zset-max-listpack-entries", "128", 0, kUint32Max, kMutable,
        "Maximum number of members of a sorted set that is stored packed. Equal on all nodes.",
        "zset-max-ziplist-entries"),
    Bytes("zset-max-listpack-value", "64", 0, kUint32Max, kMutable,
          "Maximum length of a member of a packed sorted set, in bytes. Equal on all nodes.",
          "zset-max-ziplist-value"),
    Bytes("hll-sparse-max-bytes", "3000", 0, kNoLimit, kMutable,
          "Maximum size of a HyperLogLog that is stored sparse. Equal on all nodes."),
    Bytes("stream-node-max-bytes", "4096", 0, kNoLimit, kMutable,
          "Maximum size of a block of a stream; 0: no limit. Equal on all nodes."),
    Int("stream-node-max-entries", "100", 0, kNoLimit, kMutable,
        "Maximum number of entries in a block of a stream; 0: no limit. Equal on all nodes."),
    Int("stream-idmp-duration", "100", 1, 86400, kMutable,
        "Seconds for which XADD IDMP recognises a duplicate, unless XCFGSET says otherwise. Equal "
        "on all nodes."),
    Int("stream-idmp-maxsize", "100", 1, 10000, kMutable,
        "Number of messages of each producer that XADD IDMP remembers, unless XCFGSET says "
        "otherwise. Equal on all nodes."),
    Bytes("checkpoint-bytes-per-second", "64mb", 0, kNoLimit, kOwn | kMutable,
          "Rate at which a checkpoint saves the data, so that the log can still use the disk; 0: "
          "no limit. A checkpoint goes faster while the log grows quickly."),
    Bytes("scrub-bytes-per-second", "4mb", 0, kNoLimit, kOwn,
          "Rate at which the log and the checkpoint are read in the background to find damage; "
          "0: never."),
    Int("scrub-interval-ms", "60000", 100, 2592000000, kOwn,
        "Milliseconds between the end of one such pass and the start of the next."),
    Int("max-open-files", "256", 16, 1048576, kOwn,
        "Maximum number of files that the log engines rocksdb and leveldb keep open. Reduced if "
        "'ulimit -n' is low."),
    Int("background-threads", "2", 1, 64, kOwn,
        "Number of threads of the log engine rocksdb for flushing and compaction."),
};

}  // namespace kiwi::config
