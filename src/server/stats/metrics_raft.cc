// /metrics/raft and /metrics/storage.

#include <algorithm>
#include <map>
#include <string>

#include "server/components.h"
#include "server/stats/metrics_families.h"
#include "server/stats/metrics_service.h"
#include "server/stats/raft_stats.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

using metrics::Scrape;

void AddGroup(const raft::ClusterStats& stats, std::string_view node, Scrape* out) {
  out->Add(RaftFamily("kiwi_raft_elections_total"), {{"node", node}}, D(stats.elections_begun));
  out->Add(RaftFamily("kiwi_raft_elections_won_total"), {{"node", node}}, D(stats.elections_won));
  out->Add(RaftFamily("kiwi_raft_leader_changes_total"), {{"node", node}}, D(stats.leader_changes));
  out->Add(RaftFamily("kiwi_raft_leaderless_seconds"), {{"node", node}}, stats.leaderless);
  out->Add(RaftFamily("kiwi_raft_log_sync_seconds"), {{"node", node}}, stats.sync);
  out->Add(RaftFamily("kiwi_raft_commit_seconds"), {{"node", node}}, stats.commit);
  out->Add(RaftFamily("kiwi_raft_apply_seconds"), {{"node", node}}, stats.apply);
  const size_t votes = RaftFamily("kiwi_raft_votes_total");
  out->Add(votes, {{"node", node}, {"answer", "granted"}}, D(stats.votes_granted));
  out->Add(votes, {{"node", node}, {"answer", "refused"}}, D(stats.votes_refused));
  const size_t received = RaftFamily("kiwi_raft_votes_received_total");
  out->Add(received, {{"node", node}, {"answer", "granted"}}, D(stats.votes_received));
  out->Add(received, {{"node", node}, {"answer", "refused"}}, D(stats.refusals_received));
  for (const auto& [id, times] : stats.replication) {
    const std::string peer = std::to_string(id);
    out->Add(RaftFamily("kiwi_raft_peer_replication_seconds"), {{"node", node}, {"peer", peer}},
             times);
  }
  const size_t messages = RaftFamily("kiwi_raft_messages_total");
  for (size_t i = 1; i < raft::kMessageTypes; ++i) {
    const std::string_view type = raft::MessageTypeName(static_cast<raft::MessageType>(i));
    if (stats.sent[i] > 0) {
      out->Add(messages, {{"node", node}, {"type", type}, {"direction", "out"}}, D(stats.sent[i]));
    }
    if (stats.received[i] > 0) {
      out->Add(messages, {{"node", node}, {"type", type}, {"direction", "in"}},
               D(stats.received[i]));
    }
  }
}

void AddReads(Components& parts, std::string_view node, Scrape* out) {
  const request::StageStats::Reads reads = parts.stages.SumReads();
  for (size_t i = 0; i < request::kReadKinds; ++i) {
    out->Add(RaftFamily("kiwi_read_seconds"),
             {{"node", node}, {"level", request::kReadKindNames[i]}}, reads[i]);
  }
  out->Add(RaftFamily("kiwi_reads_stale_refused_total"), {{"node", node}},
           D(parts.stats.SinceStart(request::Counter::kStaleReadsRefused)));
}

void AddIdentity(Components& parts, const raft::Membership& group, std::string_view node,
                 Scrape* out) {
  using identity::State;
  for (const State state :
       {State::kServing, State::kWaiting, State::kBlank, State::kBehind, State::kBarred}) {
    out->Add(RaftFamily("kiwi_node_state"), {{"node", node}, {"state", identity::NameOf(state)}},
             state == parts.client_gate.state() ? 1.0 : 0.0);
  }
  const std::string cluster_id = std::to_string(group.cluster_id);
  const std::string shard = std::to_string(group.shard);
  out->Add(RaftFamily("kiwi_raft_generation"),
           {{"node", node}, {"cluster_id", cluster_id}, {"shard", shard}},
           D(identity::GenerationNumber(group.generation)));
}

void AddMembers(const raft::Membership& membership, std::string_view node, Scrape* out) {
  // During a change of the voters, a member may be in both of their lists.
  std::map<raft::NodeId, std::string_view> roles;
  for (const raft::NodeId id : membership.learners) roles[id] = "learner";
  for (const raft::NodeId id : membership.voters_outgoing) roles[id] = "voter";
  for (const raft::NodeId id : membership.voters) roles[id] = "voter";
  for (const auto& [id, role] : roles) {
    const raft::Member* const record = membership.Find(id);
    const std::string address = record == nullptr || record->raft_port == 0
                                    ? ""
                                    : record->raft_host + ":" + std::to_string(record->raft_port);
    const std::string member = std::to_string(id);
    out->Add(RaftFamily("kiwi_raft_member"),
             {{"node", node}, {"member", member}, {"role", role}, {"address", address}}, 1.0);
  }
}

// What the leader knows of the others.
void AddPeers(Components& parts, const raft::NodeStatus& status, std::string_view node,
              Scrape* out) {
  for (const auto& progress : status.peers) {
    if (progress.id == status.id || parts.cluster == nullptr) continue;
    const std::string peer = std::to_string(progress.id);
    const metrics::Label labels[] = {{"node", node}, {"peer", peer}};
    const membership::PeerLag lag = parts.cluster->LagOf(progress, status.last_index);
    out->Add(RaftFamily("kiwi_raft_peer_match_index"), labels, D(progress.match));
    if (lag.entries >= 0)
      out->Add(RaftFamily("kiwi_raft_peer_lag_entries"), labels, D(lag.entries));
    out->Add(RaftFamily("kiwi_raft_peer_lag_seconds"), labels, D(lag.ms) / 1000);
  }
}

void AddLink(const raft::PeerLinkStats& link, std::string_view node, Scrape* out) {
  const std::string peer = std::to_string(link.id);
  const auto add = [&](size_t family, double value) {
    out->Add(family, {{"node", node}, {"peer", peer}}, value);
  };
  add(RaftFamily("kiwi_raft_link_up"), D(link.connected));
  if (link.rtt_us >= 0) add(RaftFamily("kiwi_raft_link_rtt_seconds"), D(link.rtt_us) / 1e6);
  if (link.last_contact_ms >= 0)
    add(RaftFamily("kiwi_raft_link_silence_seconds"), D(link.SilentMs()) / 1000);
  const size_t bytes = RaftFamily("kiwi_raft_link_bytes_total");
  out->Add(bytes, {{"node", node}, {"peer", peer}, {"direction", "out"}}, D(link.bytes_sent));
  out->Add(bytes, {{"node", node}, {"peer", peer}, {"direction", "in"}}, D(link.bytes_received));
  add(RaftFamily("kiwi_raft_link_queued_bytes"), D(link.bytes_queued));
  add(RaftFamily("kiwi_raft_link_dropped_total"), D(link.messages_dropped));
  add(RaftFamily("kiwi_raft_link_reconnects_total"), D(link.reconnects));
  add(RaftFamily("kiwi_raft_link_breaker"), D(static_cast<int>(link.breaker)));
  for (size_t i = 0; i < raft::kLinkErrors; ++i) {
    const std::string_view error = raft::LinkErrorName(static_cast<raft::LinkError>(i));
    out->Add(RaftFamily("kiwi_raft_link_errors_total"),
             {{"node", node}, {"peer", peer}, {"error", error}}, D(link.errors[i]));
  }
}

void AddStore(std::string_view backend, std::string_view store, const storage::Stats& stats,
              Scrape* out) {
  const auto add = [&](size_t family, const auto& value) {
    out->Add(family, {{"backend", backend}, {"store", store}}, value);
  };
  add(StorageFamily("kiwi_storage_disk_bytes"), D(stats.disk_bytes));
  add(StorageFamily("kiwi_storage_wal_bytes"), D(stats.wal_bytes));
  add(StorageFamily("kiwi_storage_memory_bytes"), D(stats.memory_bytes));
  add(StorageFamily("kiwi_storage_written_bytes_total"), D(stats.bytes_written));
  add(StorageFamily("kiwi_storage_writes_total"), D(stats.writes));
  add(StorageFamily("kiwi_storage_sync_seconds"), stats.syncs);
  add(StorageFamily("kiwi_storage_errors_total"), D(stats.errors));
}

void AddDisk(std::string_view folder, const std::string& path, Scrape* out) {
  const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(path);
  if (!disk.ok()) return;  // the memory backend has no folder
  out->Add(StorageFamily("kiwi_disk_free_bytes"), {{"folder", folder}}, D(disk->free_bytes));
  out->Add(StorageFamily("kiwi_disk_size_bytes"), {{"folder", folder}}, D(disk->total_bytes));
}

}  // namespace

std::vector<prometheus::MetricFamily> CollectRaftMetrics(Components& parts) {
  Scrape out(kRaftFamilies);
  const raft::NodeStatus status = parts.engine->node().GetStatus();
  const std::string node = std::to_string(status.id);
  constexpr raft::Role kRoles[] = {raft::Role::kFollower, raft::Role::kPreCandidate,
                                   raft::Role::kCandidate, raft::Role::kLeader};
  for (const raft::Role role : kRoles) {
    out.Add(RaftFamily("kiwi_raft_role"), {{"node", node}, {"role", RoleName(role)}},
            D(role == status.role));
  }
  out.Add(RaftFamily("kiwi_raft_log_sync_age_seconds"), {{"node", node}},
          D(parts.engine->node().log_writer().sync_age_ns()) / 1e9);
  const metrics::Label labels[] = {{"node", node}};
  AddToScrape(RaftStats(), status, labels, &out);
  out.Add(RaftFamily("kiwi_raft_divergence"), {{"node", node}},
          D(static_cast<int>(parts.membership.divergence_watch.outcome())));
  out.Add(RaftFamily("kiwi_raft_voided_records"), {{"node", node}},
          D(parts.engine->applier().bans().voided()));
  AddGroup(parts.engine->node().GetStats(), node, &out);
  AddReads(parts, node, &out);
  AddIdentity(parts, status.membership, node, &out);
  AddMembers(status.membership, node, &out);
  AddPeers(parts, status, node, &out);
  if (membership::Cluster* const cluster = parts.cluster.get(); cluster != nullptr) {
    for (const raft::PeerLinkStats& link : cluster->transport().stats()) {
      AddLink(link, node, &out);
    }
    const auto refused = cluster->transport().refused();
    for (size_t i = 0; i < refused.size(); ++i) {
      const std::string_view error = raft::LinkErrorName(static_cast<raft::LinkError>(i));
      out.Add(RaftFamily("kiwi_raft_refused_total"), {{"node", node}, {"error", error}},
              D(refused[i]));
    }
  }
  return out.Take();
}

std::vector<prometheus::MetricFamily> CollectStorageMetrics(Components& parts) {
  Scrape out(kStorageFamilies);
  request::Engine& engine = *parts.engine;
  AddStore(engine.log().EngineName(), "log", engine.log().GetStats(), &out);
  out.Add(StorageFamily("kiwi_checkpoint_bytes"), {}, D(engine.snapshots().disk_bytes()));
  if (const int64_t ms = engine.checkpointer().progress().duration_ms; ms >= 0) {
    out.Add(StorageFamily("kiwi_checkpoint_seconds"), {}, D(ms) / 1000);
  }
  out.Add(StorageFamily("kiwi_last_backup_timestamp_seconds"), {},
          D(parts.backups.archive.last_backup_unix_s()));
  out.Add(StorageFamily("kiwi_archive_lag_entries"), {}, D(parts.backups.archive.lag_entries()));
  for (const storage::KeyId key : engine.needed_keys()) {
    const std::string name = storage::KeyName(key);
    out.Add(StorageFamily("kiwi_encryption_key"),
            {{"key", name}, {"current", key == engine.keys().current() ? "yes" : "no"}}, 1.0);
  }
  out.Add(StorageFamily("kiwi_encryption_key_source_failed"), {},
          D(!parts.backups.key_watch.fault().empty()));
  AddDisk("data", engine.dir(), &out);
  AddDisk("log", request::PlaceOf(parts.options.engine).log_path, &out);
  return out.Take();
}

}  // namespace kiwi::server
