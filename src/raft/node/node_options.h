// Options of a Node and its parts.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "config/option.h"
#include "raft/core/core.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/poison_tracker.h"

namespace kiwi::raft {

enum class FsyncMode : uint8_t { kAlways, kEverysec, kNo };
// How a leader confirms that it is still the leader before a read: by its lease, which requires
// bounded clock drift, or by asking a quorum.
enum class ReadMode : uint8_t { kLease, kReadIndex };
enum class FailFast : uint8_t { kAuto, kYes, kNo };

// When checkpoints are written, and how fast. Changed at run time by
// CheckpointScheduler::SetPolicy.
struct CheckpointPolicy {
  // A checkpoint is due once the log has grown by both growth_bytes and growth_percent of the
  // state's size. The two also scale the limit on the replay time (ReplayLimit).
  uint64_t growth_bytes = 48ULL << 20;
  uint64_t growth_percent = 100;
  uint64_t entries = 0;  // A checkpoint is also due after this many entries; 0: never.
  // When the log exceeds this size, proposals wait for it to shrink, or fail if the last checkpoint
  // failed.
  uint64_t log_max_bytes = 500ULL << 20;
  // Rate limit for writing a checkpoint; 0: unlimited. A checkpoint exceeds the limit if the log
  // or its replay time grows too fast.
  uint64_t bytes_per_second = 0;
};

struct NodeOptions {
  CoreOptions core;
  FsyncMode fsync = FsyncMode::kAlways;
  // False in the cache mode. No entry then counts as synced, the log drops entries once they are
  // applied and replicated, and a checkpoint is written only on request, and dropped after its use.
  bool log_on_disk = true;
  // If false, an entry has only its envelope, and the state machine applies the proposals instead.
  // Requires that nobody can ever read the log: no restart, no peer and no archiver.
  bool log_records = true;
  // Without log_on_disk: the memory for applied entries that an absent member may still need.
  uint64_t log_tail_bytes = 4 << 20;
  size_t max_entry_bytes = 1 << 20;  // limit on the records batched into one entry
  CheckpointPolicy checkpoints;
  int64_t storage_retry_ms = 200;      // retry interval of a failed log
  int64_t checkpoint_retry_ms = 1000;  // minimum pause after a failed checkpoint
  EntryTime clock;                     // the state machine's replicated clock at start
  ApplyMark last_run;  // Where the previous process crashed or hung, if it did (poison_tracker.h).
  ReadMode read_mode = ReadMode::kLease;
  bool follower_leases = true;
  int64_t lease_backoff_ms = 10'000;  // See HoldMonitor.
  // How long reads and writes wait for a leader. If the leader is lost while a write is in flight,
  // the write waits twice this long to learn its outcome.
  int64_t leader_wait_ms = 1500;
  FailFast fail_fast =
      FailFast::kAuto;  // See RaftDriver::fails_fast. kAuto: only without log_on_disk
  size_t forward_window_bytes = 32 << 20;      // limit on forwarded writes in flight
  uint64_t disk_id = 0;                        // the log's InitialState::disk_id
  uint64_t feature_level = kBaseFeatureLevel;  // highest level that the state machine supports

  int64_t tick_ns() const { return core.tick_ms * 1'000'000; }
  int64_t leader_wait_ns() const { return leader_wait_ms * 1'000'000; }
  int64_t outcome_wait_ns() const { return 2 * leader_wait_ns(); }
  // Returns how long a node must be without a leader to count as isolated. A shorter gap may be a
  // normal election.
  int64_t isolated_after_ns() const {
    return std::max(outcome_wait_ns(), 2 * tick_ns() * core.election_ticks_end());
  }
};

config::Rows NodeRows(NodeOptions& o);

// The timeouts in milliseconds. CoreOptions counts them in ticks.
struct Timeouts {
  int64_t heartbeat_ms = 0;
  int64_t election_min_ms = 0;
  int64_t election_max_ms = 0;  // 0 means twice the minimum.
};

config::Rows TimeoutRows(Timeouts& o);
std::vector<config::Conflict> FindConflicts(const Timeouts& timeouts);
// Chooses the length of a tick, and converts the timeouts.
void SetTicks(const Timeouts& timeouts, CoreOptions* core);

}  // namespace kiwi::raft
