// Counters of the situations that runs have reached, each with a floor per million events. A
// simulator that stops reaching a situation proves nothing about it.
#pragma once

#include <array>
#include <cstdint>
#include <string>

namespace kiwi::sim {

// X(name, floor per million events)
#define KIWI_SIM_COUNTERS(X)        \
  X(events, 900000)                 \
  X(messages, 100000)               \
  X(messages_lost, 3000)            \
  X(messages_duplicated, 1000)      \
  X(messages_encoded, 10000)        \
  X(elections_won, 500)             \
  X(entries_applied, 20000)         \
  X(truncations, 30)                \
  X(appends_rejected, 200)          \
  X(crashes, 500)                   \
  X(crash_before_write, 20)         \
  X(crash_before_sync, 20)          \
  X(crash_after_sync, 20)           \
  X(crash_in_apply, 20)             \
  X(crash_in_checkpoint, 5)         \
  X(crash_all, 10)                  \
  X(unsynced_lost, 50)              \
  X(acknowledged_lost, 10)          \
  X(log_became_complete, 10)        \
  X(suffixes_lost, 10)              \
  X(votes_lost, 5)                  \
  X(logs_lost, 5)                   \
  X(votes_recovered, 10)            \
  X(losses_unnoticed, 3)            \
  X(torn_writes, 30)                \
  X(bit_flips_found, 1)             \
  X(disks_emptied, 20)              \
  X(emptied_back, 10)               \
  X(fsync_failures, 20)             \
  X(full_disks, 20)                 \
  X(slow_disks, 50)                 \
  X(late_persist_answers, 500)      \
  X(pauses, 100)                    \
  X(partitions, 100)                \
  X(one_way_partitions, 50)         \
  X(chains, 20)                     \
  X(clogged_links, 50)              \
  X(flapping_links, 50)             \
  X(leader_connections_broken, 500) \
  X(skewed_clocks, 300)             \
  X(checkpoints, 500)               \
  X(checkpoints_delayed, 20)        \
  X(applied_before_durable, 500)    \
  X(compactions, 300)               \
  X(log_fetches, 300)               \
  X(snapshots_sent, 50)             \
  X(snapshots_failed, 5)            \
  X(snapshots_installed, 30)        \
  X(conf_changes_applied, 100)      \
  X(joint_configurations, 20)       \
  X(leaders_removed, 3)             \
  X(nodes_joined, 50)               \
  X(transfers, 50)                  \
  X(transfers_done, 10)             \
  X(writes_acknowledged, 1000)      \
  X(writes_unknown, 50)             \
  X(writes_failed, 2000)            \
  X(writes_retried, 1000)           \
  X(entries_of_many_writes, 500)    \
  X(acknowledged_after_doubt, 300)  \
  X(committed_after_deposal, 20)    \
  X(appended_lost, 20)              \
  X(appended_under_snapshot, 5)     \
  X(forwards, 4000)                 \
  X(forwards_lost, 100)             \
  X(forwards_resent, 500)           \
  X(forwards_duplicate, 100)        \
  X(forwards_on_old_connection, 70) \
  X(forwards_to_reelected, 30)      \
  X(forwards_outlived_term, 5)      \
  X(forwards_of_laggards, 40)       \
  X(forwards_under_snapshot, 40)    \
  X(forwarding_broken, 1000)        \
  X(refusals_believed, 1000)        \
  X(refusals_ignored, 200)          \
  X(deadlines_passed, 200)          \
  X(reads_by_index, 300)            \
  X(reads_by_lease, 100)            \
  X(reads_by_follower, 50)          \
  X(reads_by_holder, 1000)          \
  X(crash_after_receipt, 20)        \
  X(holder_reads_marked, 10000)     \
  X(commits_held, 50)               \
  X(clogged_types, 20)              \
  X(reads_dropped, 50)              \
  X(stepped_down_without_quorum, 20)

struct Report {
#define KIWI_SIM_COUNTER(name, floor) uint64_t name = 0;
  KIWI_SIM_COUNTERS(KIWI_SIM_COUNTER)
#undef KIWI_SIM_COUNTER
  uint64_t simulated_us = 0;
  uint64_t liveness_ticks_max = 0;

  bool operator==(const Report&) const = default;
  void Add(const Report& other);
  // Returns a line for each counter, with its floor for this many events. With `floors`, marks the
  // counters below their floor, and sets *met to false.
  std::string Format(bool floors, bool* met) const;
};

}  // namespace kiwi::sim
