// Options of a node, for Node and its parts.
#pragma once

#include <cstddef>
#include <cstdint>

#include "raft/core/core.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

enum class FsyncMode : uint8_t { kAlways, kEverysec, kNo };
// How a leader makes sure that nobody else leads: by its lease (bounded clock drift), or by asking a
// quorum for each read.
enum class ReadMode : uint8_t { kLease, kReadIndex };

struct NodeOptions {
  CoreOptions core;
  FsyncMode fsync = FsyncMode::kAlways;
  bool log_on_disk = true;           // false: no entry ever counts as synced
  size_t max_entry_bytes = 1 << 20;  // of records batched into one entry
  // A checkpoint is due after so many bytes of log, and this share of the state's size …
  uint64_t snapshot_bytes = 48ULL << 20;
  uint64_t snapshot_percent = 25;
  uint64_t snapshot_entries = 0;  // … or after so many entries, whatever their size; 0: never
  // Beyond it, batching waits for the log to shrink, or refuses if the last checkpoint failed.
  uint64_t log_max_bytes = 500ULL << 20;
  int64_t storage_retry_ms = 200;      // how often a failed log is tried anew
  int64_t checkpoint_retry_ms = 1000;  // how soon a failed checkpoint is, at the earliest
  // While syncs take less than this, whoever proposed writes and syncs the log by itself: handing
  // over to the log thread and back costs more than such a wait (sync_policy.h). 0: never.
  int64_t inline_sync_us = 300;
  int64_t tick_ms = 100;
  EntryTime clock;  // the replicated clock of what the state machine already holds
  ReadMode read_mode = ReadMode::kLease;
  // Reads and writes wait so long for a leader before they are refused.
  int64_t leader_wait_ms = 1500;
  size_t forward_window_bytes = 32 << 20;      // of writes on their way to the leader
  uint64_t incarnation = 0;                    // of the log, InitialState::incarnation
  uint64_t feature_level = kBaseFeatureLevel;  // the highest that the state machine supports
};

}  // namespace kiwi::raft
