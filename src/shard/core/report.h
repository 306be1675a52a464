// Each node reports to the first shard's leader once a second, and at once after a change. Reports keep the
// directory up to date, tell who leads each shard, and give the balancer its facts. report_exchange.h has
// the rules.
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

// A leader says this about each other member of its shard.
struct FollowerVitals {
  uint64_t node = 0;
  bool heard = false;  // The follower has answered within the last seconds.
  bool caught_up = false;
  uint64_t lag_ms = 0;  // This is the age of the oldest entry that it lacks.

  static auto Fields(auto& f) { return std::tie(f.node, f.heard, f.caught_up, f.lag_ms); }
};

// The facts from which a node's health is judged, and by which the data are balanced.
struct Vitals {
  std::string host;      // It names the machine.
  std::string zone;      // It may be empty.
  std::string fault;     // It says why the node accepts no writes, or is empty.
  uint64_t sync_us = 0;  // This is the mean of the log's recent syncs, or 0 if there were none.
  uint64_t load_percent = 0;  // This is the machine's load average for each core.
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
  bool serves = false;  // Others learn nothing from a node that has not checked in.
  uint64_t node = 0;
  uint64_t term = 0;
  uint64_t leader = 0;            // It is 0 if the node knows no leader of this term.
  uint64_t directory_digest = 0;  // It covers the slots too, which can be ahead of the version.
  uint64_t table_digest = 0;      // The reply leaves out a table that has this digest.
  std::vector<uint64_t> failed;   // These members of the shard look failed to the node.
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

// Sums up the last report of a shard's leader.
struct ShardSummary {
  ShardId id = kNoShard;
  uint64_t term = 0;
  uint64_t leader = 0;  // It is 0 if no leader has reported yet.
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
  std::optional<Directory> directory;  // Only a leader gets it, and only if it may learn from it.
  std::vector<ShardSummary> table;     // It is empty if the reporting node has the same table.

  static auto Fields(auto& r) { return std::tie(r.directory_digest, r.directory, r.table); }
};

// The first shard's leader keeps the last report of each node in memory.
struct ReceivedReport {
  Report report;
  int64_t age_ms = 0;
};

}  // namespace kiwi::shard
