#include "raft/node/node_options.h"

#include <spdlog/fmt/fmt.h>

#include "raft/node/proposal.h"

namespace kiwi::raft {

config::Rows NodeRows(NodeOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  constexpr int64_t kBatchBytesMax = 512 * kMiB;
  static_assert(kBatchBytesMax <= static_cast<int64_t>(kProposalBytesMax / 2));
  return {
      Enum("raft.fsync", &o.fsync, kFromField, "always|everysec|no", kBasic,
           "When an acknowledged write reaches the disk. always: before its reply; one sync serves "
           "many writes. everysec: a crash of the machine may lose the last second. no: a crash "
           "may lose more."),
      Enum("raft.read-mode", &o.read_mode, kFromField, "lease|readindex", kMutable,
           "How a leader confirms its leadership before it serves a read. lease: by its clock, "
           "which "
           "may drift by clock-drift-percent. readindex: by asking a majority for each batch of "
           "reads."),
      Bool("raft.follower-leases", &o.follower_leases, kFromField, kMutable,
           "Whether a follower that gets many reads serves them without asking the leader. They "
           "stay linearizable, because writes then wait for that follower too. The follower and "
           "the leader both need this, and raft.read-mode lease."),
      Int("raft.lease-backoff-ms", &o.lease_backoff_ms, kFromField, 0, 600000, kTestOnly,
          "Milliseconds for which a leader first refuses read leases to a follower that has "
          "delayed writes, or is distant."),
      Int("raft.clock-drift-percent", &o.core.clock_drift_percent, "10", 0, 50, 0,
          "Maximum percentage by which the clock of this node may run too fast or too slow."),
      Int("raft.leader-wait-ms", &o.leader_wait_ms, kFromField, 0, 600000, 0,
          "Milliseconds that requests wait for a leader before they fail. A write "
          "whose leader was lost waits twice as long for its outcome."),
      Enum("raft.fail-fast", &o.fail_fast, kFromField, "auto|yes|no", 0,
           "Whether requests are refused at once when a node has had no leader for "
           "raft.leader-wait-ms, so that an application can fall back to its database. Blocking "
           "commands still wait. auto: only with storage.backend memory."),
      Bytes("raft.checkpoint-bytes", &o.checkpoints.growth_bytes, kFromField, 64 * kKiB, kUnbounded,
            kMutable,
            "Write a checkpoint when the log has grown by at least this much. The log before the "
            "checkpoint is then deleted. A checkpoint is also due when a replay of the log would "
            "take 1.5 seconds; values above the default raise that time in proportion.")
          .AtMost("raft.log-max-bytes"),
      Int("raft.checkpoint-percent", &o.checkpoints.growth_percent, kFromField, 0, 10000, kMutable,
          "Write a checkpoint only when the log has grown by this percentage of the data's memory, "
          "or its replay would take this percentage of the checkpoint's duration. "
          "Higher values write less to the disk, but a restart after a crash takes longer."),
      Int("raft.checkpoint-entries", &o.checkpoints.entries, kFromField, 0, kUnbounded, kTestOnly,
          "Write a checkpoint after this many entries, whatever their size; 0: never."),
      Bytes("raft.log-max-bytes", &o.checkpoints.log_max_bytes, kFromField, kMiB, kUnbounded,
            kMutable,
            "Maximum size of the log, at least two entries and four times the growth that triggers "
            "a checkpoint. Writes slow down if a checkpoint would not finish before that size. "
            "They are refused at that size if checkpoints fail, because only a checkpoint shortens "
            "the log. While a member catches up, the log may reach twice that size if the disk has "
            "room. With storage.backend memory, a node keeps up to half of this size in scratch "
            "files for such a member, and the default follows maxmemory (docs/guides/cache.md)."),
      Bytes("raft.max-entry-bytes", &o.max_entry_bytes, kFromField, 4096, kBatchBytesMax, kTestOnly,
            "Maximum size of an entry that combines several commands. A larger command gets an "
            "entry of its own.")
          .AtMost("raft.log-max-bytes"),
      Int("raft.storage-retry-ms", &o.storage_retry_ms, kFromField, 10, 60000, kTestOnly,
          "Milliseconds between attempts to write the log again after its disk failed or was "
          "full."),
      Bytes("storage.checkpoint-bytes-per-second", &o.checkpoints.bytes_per_second, "64mb", 0,
            kUnbounded, kMutable,
            "Rate at which a checkpoint saves the data, so that the log can still use the disk; 0: "
            "no limit. A checkpoint goes faster while the log or its replay time grows quickly, "
            "and while SAVE or a shutdown waits for it."),
  };
}

config::Rows TimeoutRows(Timeouts& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("raft.heartbeat-ms", &o.heartbeat_ms, "100", 10, 60000, 0,
          "Milliseconds between a leader's heartbeats."),
      Int("raft.election-timeout-min-ms", &o.election_min_ms, "500", 20, 600000, 0,
          "Shortest time without a leader before a node starts an election, at least two "
          "heartbeats. Each node waits a random time, up to raft.election-timeout-max-ms; less if "
          "its connection to the leader broke."),
      Int("raft.election-timeout-max-ms", &o.election_max_ms, "0", 0, 1200000, 0,
          "Longest time without a leader before a node starts an election, at least one heartbeat "
          "above the shortest; 0: twice the shortest. A narrow range causes more split votes."),
  };
}

std::vector<config::Conflict> FindConflicts(const Timeouts& timeouts) {
  std::vector<config::Conflict> conflicts;
  const auto [heartbeat, min, max] = timeouts;
  if (min < 2 * heartbeat) {
    conflicts.push_back(
        {"raft.election-timeout-min-ms",
         fmt::format("must be at least two heartbeats (raft.heartbeat-ms {})", heartbeat),
         fmt::format("at least {}", 2 * heartbeat), "raft.heartbeat-ms"});
  }
  // Require a range of election timeouts. If all nodes used the same timeout, they would split the
  // vote again and again.
  if (max == 0 || max >= min + heartbeat) return conflicts;
  conflicts.push_back(
      {"raft.election-timeout-max-ms",
       fmt::format("must be at least one heartbeat above raft.election-timeout-min-ms, which is {}",
                   min),
       fmt::format("0, or at least {}", min + heartbeat), "raft.election-timeout-min-ms"});
  return conflicts;
}

void SetTicks(const Timeouts& timeouts, CoreOptions* core) {
  // Ticks are short, so that two nodes rarely draw the same election timeout.
  core->tick_ms = std::max<int64_t>(5, timeouts.heartbeat_ms / 5);
  core->heartbeat_ticks = static_cast<int>(timeouts.heartbeat_ms / core->tick_ms);
  core->election_ticks = static_cast<int>(timeouts.election_min_ms / core->tick_ms);
  core->election_ticks_max = static_cast<int>(timeouts.election_max_ms / core->tick_ms);
}

}  // namespace kiwi::raft
