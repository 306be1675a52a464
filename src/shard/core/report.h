// Reports between shards, and the rules for exchanging them, without I/O.
//
// Each node reports to the hub once a second, and at once after a change. It gets the hub's table
// of leaders in return. Reports keep the directory up to date, tell who leads each shard, and give
// the balancer its facts.
//
// The hub is the first shard's leader. While that does not answer, it is the leader of the lowest
// shard that does, so nodes keep learning of new leaders and moved slots at the same cost.
//
// Two leaders exchange their directories only while the digests differ. The first shard's leader
// sends its directory unasked, which also lets the others find it at new addresses.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

// The size of a node's memory or disk. Both numbers are 0 if it is unknown.
struct Space {
  uint64_t total_bytes = 0;
  uint64_t free_bytes = 0;

  static auto Fields(auto& s) { return std::tie(s.total_bytes, s.free_bytes); }
};

// A leader's view of another member of its shard.
struct FollowerVitals {
  uint64_t node = 0;
  bool heard = false;  // It has responded within the last seconds.
  bool caught_up = false;
  uint64_t lag_ms = 0;  // age of the oldest entry that it lacks

  static auto Fields(auto& f) { return std::tie(f.node, f.heard, f.caught_up, f.lag_ms); }
};

// The facts by which a node's health is judged, and the data are balanced.
struct Vitals {
  std::string host;  // identifies the machine
  std::string zone;  // may be empty
  std::string fault;  // why the node accepts no writes, or empty
  uint64_t sync_us = 0;  // mean of the log's recent syncs, or 0 without any
  uint64_t load_percent = 0;  // the machine's load average per core
  Space memory;
  Space disk;
  Space maxmemory;
  bool evicts = false;  // The node evicts keys to stay under maxmemory.
  // Only a leader sends the following fields. The last three cover the slots that its shard owns.
  std::vector<FollowerVitals> followers;
  uint64_t slots = 0;
  uint64_t data_bytes = 0;
  uint64_t largest_slot_bytes = 0;

  static auto Fields(auto& v) {
    return std::tie(v.host, v.zone, v.fault, v.sync_us, v.load_percent, v.memory, v.disk,
                    v.maxmemory, v.followers, v.slots, v.data_bytes, v.largest_slot_bytes,
                    v.evicts);
  }
};

struct Report {
  ShardId shard = kNoShard;
  bool serves = false;  // Reports of a node that has not checked in are ignored.
  uint64_t node = 0;
  uint64_t term = 0;
  uint64_t leader = 0;  // 0 if the node knows no leader of this term
  uint64_t directory_digest = 0;  // includes the slots, which may be ahead of the version
  uint64_t table_digest = 0;  // The reply omits a table with this digest.
  std::vector<uint64_t> failed;  // members of the shard that look failed to the node
  uint64_t keys = 0;
  uint64_t bytes = 0;
  bool migrating = false;
  // A leader sends its directory, with its slot map, while the receiver has a different one.
  std::optional<Directory> directory;
  Vitals vitals;

  bool leads() const { return leader != 0 && leader == node; }
  static auto Fields(auto& r) {
    return std::tie(r.shard, r.serves, r.node, r.term, r.leader, r.directory_digest, r.table_digest,
                    r.failed, r.keys, r.bytes, r.migrating, r.directory, r.vitals);
  }
};

// A summary of the last report of a shard's leader.
struct ShardSummary {
  ShardId id = kNoShard;
  uint64_t term = 0;
  uint64_t leader = 0;  // 0 if no leader has reported yet
  bool ok = false;      // The leader has reported recently.
  std::vector<uint64_t> failed;
  bool migrating = false;
  uint64_t keys = 0;
  uint64_t bytes = 0;

  static auto Fields(auto& s) {
    return std::tie(s.id, s.term, s.leader, s.ok, s.failed, s.migrating, s.keys, s.bytes);
  }
};

struct ReportReply {
  uint64_t directory_digest = 0;
  std::optional<Directory> directory;  // only for a leader that may learn from it
  std::vector<ShardSummary> table;  // empty if the reporting node has the same table

  static auto Fields(auto& r) { return std::tie(r.directory_digest, r.directory, r.table); }
};

// A node's last report, as the first shard's leader keeps it in memory.
struct ReceivedReport {
  Report report;
  int64_t age_ms = 0;
};

}  // namespace kiwi::shard
