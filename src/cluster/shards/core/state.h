// The replicated state of one shard, which changes only through the shard's log.
//
// It includes the directory, which lists the shards of the cluster, their nodes and their slots.
// The first shard keeps the original, and the others keep copies. The directory only serves to
// route clients and requests: each shard's own state decides which slots it serves.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

#include "cluster/shards/core/slots.h"
#include "raft/identity/view.h"

namespace kiwi::shards {

// Returns the number that follows `last`, which is a migration number, a slot epoch, a directory
// version or an ACL users version. Each recovery starts a new range of numbers, so the result also
// exceeds any number that was issued before the recovery and then lost.
inline uint64_t NextNumber(uint64_t last, uint64_t generation) {
  const uint64_t recoveries = std::max<uint64_t>(identity::GenerationNumber(generation), 1) - 1;
  return std::max(last, recoveries * 1'000'000'000) + 1;
}

struct NodeInfo {
  uint64_t id = 0;   // raft.node-id; unique only within a shard
  std::string name;  // 40 hexadecimal digits, as in CLUSTER MYID
  Address address;
  std::string client_host;
  int client_port = 0;      // 0: no plain port
  int client_tls_port = 0;  // 0: no TLS port
  bool voter = true;

  // Returns the port to which a client is sent, or 0. A TLS client is never sent to a plain port.
  int ClientPort(bool tls) const { return tls || client_port == 0 ? client_tls_port : client_port; }
  static auto Fields(auto& n) {
    return std::tie(n.id, n.name, n.address, n.client_host, n.client_port, n.client_tls_port,
                    n.voter);
  }
  bool operator==(const NodeInfo&) const = default;
};

struct ShardInfo {
  ShardId id = kNoShard;
  std::string name;  // 40 hexadecimal digits, as in CLUSTER MYSHARDID
  uint64_t generation = 0;
  uint64_t membership_index = 0;  // Log index of the membership that `nodes` describes.
  std::vector<NodeInfo> nodes;    // sorted by id
  bool draining = false;          // The shard must give up its slots.
  uint64_t users_version = 0;     // Lower bound on the shard's commands::SharedVersion.

  const NodeInfo* FindNode(uint64_t node_id) const {
    const auto node = std::ranges::find(nodes, node_id, &NodeInfo::id);
    return node == nodes.end() ? nullptr : &*node;
  }
  static auto Fields(auto& s) {
    return std::tie(s.id, s.name, s.generation, s.membership_index, s.nodes, s.draining,
                    s.users_version);
  }
  bool operator==(const ShardInfo&) const = default;
};

// A spare is an uninitialized node that may take the place of a member.
struct Spare {
  Address address;
  // The shard and id of the member that this spare is reserved to replace. Both are 0 while the
  // spare is free.
  ShardId shard = kNoShard;
  uint64_t replaces = 0;

  static auto Fields(auto& s) { return std::tie(s.address, s.shard, s.replaces); }
  bool operator==(const Spare&) const = default;
};

struct Directory {
  uint64_t version = 0;  // Shard 1 raises it with each change.
  ShardId last_id = kNoShard;
  std::vector<ShardInfo> shards;  // sorted by id
  // In a shard's copy, this map may be newer than `version`, because a shard learns of its own
  // migrations first.
  SlotMap slots;
  bool balancing = true;  // False while the balancer is switched off.
  std::vector<Spare> spares;

  // Adds or replaces the entry of a shard, but keeps its `draining` flag.
  void Put(ShardInfo shard);
  // Merges `other` into this directory. The higher version wins, except that slot epochs and shard
  // generations are taken from whichever side has the newer ones.
  void Merge(Directory other);
  const ShardInfo* Find(ShardId id) const {
    const auto shard = std::ranges::find(shards, id, &ShardInfo::id);
    return shard == shards.end() ? nullptr : &*shard;
  }
  static auto Fields(auto& d) {
    return std::tie(d.version, d.last_id, d.shards, d.slots, d.balancing, d.spares);
  }
  bool operator==(const Directory&) const = default;
};

// migration.h explains the phases.
enum class Phase : uint8_t {
  kQueued,
  kCopying,
  kFrozen,
  kCommitted,
  kAborting,
  kReady,
  kSucceeded,
  kFailed,
};

// The source and the target of a migration each keep this record of it.
struct Migration {
  ShardId source = kNoShard;
  uint64_t number = 0;  // increases with each migration of the source
  ShardId target = kNoShard;
  SlotSet slots;
  Phase phase = Phase::kQueued;
  uint64_t epoch = 0;           // the slots' epoch after the commit
  uint64_t chunks = 0;          // Number of chunks that the target has applied.
  uint64_t begun_index = 0;     // Index of the entry in this shard's log that created this record.
  int64_t created_unix_ms = 0;  // This time and the next are measured by this shard's clock.
  int64_t updated_unix_ms = 0;
  std::string error;       // why the migration was aborted
  bool cancelled = false;  // aborted by an operator

  bool ended() const { return phase >= Phase::kSucceeded; }
  static auto Fields(auto& m) {
    return std::tie(m.source, m.number, m.target, m.slots, m.phase, m.epoch, m.chunks,
                    m.begun_index, m.created_unix_ms, m.updated_unix_ms, m.error, m.cancelled);
  }
  bool operator==(const Migration&) const = default;
};

struct ShardState {
  ShardId id = kNoShard;  // kNoShard in a cluster without shards
  Directory directory;
  SlotSet owned;
  SlotSet garbage;  // unowned slots whose keys are being deleted
  // Migrations from and to this shard, oldest first. Both lists keep some migrations that have
  // ended.
  std::vector<Migration> exports;
  std::vector<Migration> imports;
  // True after a recovery, until SettleSlots has given the owned slots a new epoch.
  bool unsettled = false;

  bool sharded() const { return id != kNoShard; }
  // Returns the shard's generation, or 0 if it is not listed.
  uint64_t generation() const {
    const ShardInfo* const own = directory.Find(id);
    return own != nullptr ? own->generation : 0;
  }
  // Returns true if a migration from or to this shard is still unfinished.
  bool migrating() const;
  SlotSet Frozen() const;    // Owned slots whose export is in kFrozen.
  SlotSet Arriving() const;  // Slots whose import is in kReady.

  // Returns true if `map` reveals that this shard has lost a migration in which it was the source
  // or the target.
  bool HasForgotten(const SlotMap& map) const;

  // `id` must stay first, because commands/shared_state.cc decodes only that field.
  static auto Fields(auto& s) {
    return std::tie(s.id, s.directory, s.owned, s.garbage, s.exports, s.imports, s.unsettled);
  }
  bool operator==(const ShardState&) const = default;
};

// The reply to SHARD DUMP.
struct ShardDump {
  uint64_t cluster_id = 0;
  ShardState state;

  static auto Fields(auto& d) { return std::tie(d.cluster_id, d.state); }
};

}  // namespace kiwi::shards
