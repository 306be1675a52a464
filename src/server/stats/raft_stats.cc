#include "server/stats/raft_stats.h"

#include "server/stats/metrics_families.h"

namespace kiwi::server {
namespace {

constexpr Stat<raft::NodeStatus> kRaftRows[] = {
    {.info = "leader_id",
     .family = RaftFamily("kiwi_raft_leader"),
     .get = [](const raft::NodeStatus& s) { return D(s.leader); }},
    {.info = "term",
     .family = RaftFamily("kiwi_raft_term"),
     .get = [](const raft::NodeStatus& s) { return D(s.term); }},
    {.info = "first_index",
     .family = RaftFamily("kiwi_raft_log_first_index"),
     .get = [](const raft::NodeStatus& s) { return D(s.first_index); }},
    {.info = "last_index",
     .family = RaftFamily("kiwi_raft_log_last_index"),
     .get = [](const raft::NodeStatus& s) { return D(s.last_index); }},
    {.info = "commit_index",
     .family = RaftFamily("kiwi_raft_commit_index"),
     .get = [](const raft::NodeStatus& s) { return D(s.commit_index); }},
    {.info = "applied_index",
     .family = RaftFamily("kiwi_raft_applied_index"),
     .get = [](const raft::NodeStatus& s) { return D(s.applied_index); }},
    {.info = "snapshot_index",
     .family = RaftFamily("kiwi_raft_snapshot_index"),
     .get = [](const raft::NodeStatus& s) { return D(s.snapshot_index); }},
    {.info = "log_bytes",
     .family = RaftFamily("kiwi_raft_log_bytes"),
     .get = [](const raft::NodeStatus& s) { return D(s.log_bytes); }},
    {.info = "entries_proposed",
     .family = RaftFamily("kiwi_raft_entries_proposed_total"),
     .get = [](const raft::NodeStatus& s) { return D(s.entries_proposed); }},
    {.info = "log_writes",
     .family = RaftFamily("kiwi_raft_log_writes_total"),
     .get = [](const raft::NodeStatus& s) { return D(s.log_writes); }},
    {.info = "log_syncs",
     .family = RaftFamily("kiwi_raft_log_syncs_total"),
     .get = [](const raft::NodeStatus& s) { return D(s.log_syncs); }},
    {.info = "proposals_waiting",
     .family = RaftFamily("kiwi_raft_proposals_waiting"),
     .get = [](const raft::NodeStatus& s) { return D(s.proposals_waiting); }},
    {.family = RaftFamily("kiwi_raft_forwarded_bytes"),
     .get = [](const raft::NodeStatus& s) { return D(s.forwarded_bytes); }},
    {.info = "checkpoints",
     .family = RaftFamily("kiwi_raft_checkpoints_total"),
     .get = [](const raft::NodeStatus& s) { return D(s.checkpoints); }},
    {.family = RaftFamily("kiwi_raft_checkpoint_running"),
     .get = [](const raft::NodeStatus& s) { return D(s.checkpoint_running); }},
    {.family = RaftFamily("kiwi_raft_checkpoint_ok"),
     .get = [](const raft::NodeStatus& s) { return D(s.checkpoint_ok); }},
    {.family = RaftFamily("kiwi_raft_storage_ok"),
     .get = [](const raft::NodeStatus& s) { return D(s.storage_error.empty()); }},
    {.family = RaftFamily("kiwi_raft_log_diverged"),
     .get = [](const raft::NodeStatus& s) { return D(s.diverged); }},
    {.family = RaftFamily("kiwi_raft_stuck"),
     .get = [](const raft::NodeStatus& s) { return D(s.stuck); }},
    {.info = "repairing",
     .family = RaftFamily("kiwi_raft_repairing"),
     .get = [](const raft::NodeStatus& s) { return D(s.repairing); }},
    {.info = "damage_found",
     .family = RaftFamily("kiwi_raft_damage_found_total"),
     .get = [](const raft::NodeStatus& s) { return D(s.damage_found); }},
    {.info = "scrubs",
     .family = RaftFamily("kiwi_raft_scrubs_total"),
     .get = [](const raft::NodeStatus& s) { return D(s.scrubs); }},
};

}  // namespace

std::string_view RoleName(raft::Role role) {
  switch (role) {
    case raft::Role::kFollower:
      return "follower";
    case raft::Role::kPreCandidate:
      return "pre-candidate";
    case raft::Role::kCandidate:
      return "candidate";
    case raft::Role::kLeader:
      return "leader";
  }
  return "unknown";
}

std::span<const Stat<raft::NodeStatus>> RaftStats() { return kRaftRows; }

}  // namespace kiwi::server
