#include "membership/membership_admin.h"

#include <algorithm>
#include <chrono>
#include <thread>
#include <utility>

#include "base/log.h"

namespace kiwi::membership {
namespace {

constexpr int64_t kChangeMs = 10'000;
constexpr int64_t kTransferMs = 5'000;

bool Contains(const std::vector<raft::NodeId>& ids, raft::NodeId id) {
  return std::binary_search(ids.begin(), ids.end(), id);
}

std::string ParticipationOf(const raft::NodeStatus& status, bool removed) {
  const raft::Membership& conf = status.membership;
  if (removed) return "removed";
  if (!status.log_identity_verified) return "waiting";
  if (status.diverged) return "log_diverged";
  if (status.log_maybe_truncated) return "log_maybe_truncated";
  if (Contains(conf.voters, status.id) || Contains(conf.voters_outgoing, status.id)) return "voter";
  if (Contains(conf.learners, status.id)) return "learner";
  return conf.voters.empty() ? "joining" : "removed";
}

}  // namespace

MembershipAdmin::MembershipAdmin(const LocalNode& local, const HealthCheck* health,
                                 std::function<void()> request_restart)
    : local_(local),
      health_(health),
      request_restart_(std::move(request_restart)),
      joiner_(local, request_restart_) {}

// --- reports ---

commands::ClusterReport MembershipAdmin::Report(bool tls) {
  const raft::NodeStatus status = local_.node().GetStatus();
  Cluster* const cluster = local_.cluster;
  commands::ClusterReport report;
  report.cluster_id = status.membership.cluster_id;
  report.node_id = status.id;
  report.leader_id = status.leader;
  report.part = ParticipationOf(status, cluster != nullptr && cluster->removed());
  report.write_fault = health_->FindLocalFault();
  DescribeMembers(status, tls, &report);
  if (cluster == nullptr) return report;
  for (const raft::SnapshotProgress& snapshot : cluster->transfer().progress()) {
    report.snapshots.push_back(
        {.peer = snapshot.peer,
         .sending = snapshot.direction == raft::SnapshotProgress::Direction::kSending,
         .bytes_done = snapshot.bytes_done,
         .bytes_estimated = snapshot.estimated_bytes,
         .started_unix_ms = snapshot.started_unix_ms});
  }
  return report;
}

void MembershipAdmin::DescribeMembers(const raft::NodeStatus& status, bool tls,
                                      commands::ClusterReport* report) {
  Cluster* const cluster = local_.cluster;
  const int64_t link_now_ms =
      SystemClock().MonotonicNs() / 1'000'000;  // The transport uses this clock.
  std::vector<raft::PeerLinkStats> links;
  if (cluster != nullptr) links = cluster->transport().stats();
  for (const raft::Member& known : status.membership.members) {
    commands::MemberReport member{.id = known.id,
                                  .raft = {known.raft_host, known.raft_port},
                                  .client = {known.client_host, known.ClientPort(tls)}};
    if (known.id == status.leader) report->leader_client = member.client;
    const bool voter = Contains(status.membership.voters, known.id);
    member.role = known.id == status.leader ? "leader" : voter ? "voter" : "learner";
    for (const raft::PeerLinkStats& link : links) {
      if (link.id != known.id) continue;
      member.connected = link.connected;
      if (link.last_contact_ms >= 0) {
        member.last_contact_ms = std::max<int64_t>(0, link_now_ms - link.last_contact_ms);
      }
    }
    if (known.id == status.id) {
      member.connected = true;
      member.last_contact_ms = 0;
    }
    for (const raft::Core::PeerProgress& peer : status.peers) {
      if (peer.id != known.id) continue;
      member.state = peer.state;
      member.match = static_cast<int64_t>(peer.match);
      const PeerLag lag = cluster != nullptr ? cluster->LagOf(peer, status.last_index) : PeerLag();
      member.lag_entries = lag.entries;
      member.lag_ms = lag.ms;
    }
    report->members.push_back(std::move(member));
  }
}

// --- changes ---

Status MembershipAdmin::TransferLeader(uint64_t id) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  raft::Node& node = local_.node();
  if (!node.is_leader()) return cluster->manager().NotLeader();
  if (id == node.id()) return {};
  const Status begun = node.handover().Transfer(id);
  if (begun.code() == StatusCode::kNotLeader) return cluster->manager().NotLeader();
  KIWI_RETURN_IF_ERROR(begun);
  const int64_t deadline_ns = local_.clock->MonotonicNs() + kTransferMs * 1'000'000;
  while (node.is_leader() || node.leader() == raft::kNoNode) {
    if (local_.draining() || local_.clock->MonotonicNs() > deadline_ns) {
      return {StatusCode::kAborted, "no other node took over the leadership in time"};
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  return {};
}

Status MembershipAdmin::AddNode(uint64_t id, const commands::HostPort& raft,
                                const commands::HostPort& client) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().AddNode({.id = id,
                                     .raft_host = raft.host,
                                     .raft_port = raft.port,
                                     .client_host = client.host,
                                     .client_port = client.port},
                                    kChangeMs);
}

Status MembershipAdmin::PromoteNode(uint64_t id, bool force) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().PromoteNode(id, force, kChangeMs);
}

Status MembershipAdmin::RemoveNode(uint64_t id, bool force) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  KIWI_LOG(kInfo, "removing a node id={} force={}", id, force);
  return cluster->manager().RemoveNode(id, force, kChangeMs);
}

Status MembershipAdmin::SetAddress(uint64_t id, const commands::HostPort& raft) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().SetAddress(id, raft.host, raft.port, kChangeMs);
}

Status MembershipAdmin::AcceptLoss() {
  Cluster* const cluster = local_.cluster;
  const bool forming = cluster != nullptr && !local_.node().log_identity().verified();
  return forming ? cluster->verifier().FormWithoutMissing() : local_.engine->AcceptLoss();
}

Status MembershipAdmin::Void(std::string_view position) {
  const std::optional<raft::RecordPosition> parsed = raft::RecordPosition::Parse(position);
  if (!parsed) return {StatusCode::kInvalidArgument, "a position has the form INDEX:RECORD"};
  KIWI_RETURN_IF_ERROR(local_.node().poison().Void(*parsed));
  // A node without a cluster takes its users and settings from its file, which it could not at this start.
  if (local_.node().membership().members.size() <= 1) request_restart_();
  return {};
}

}  // namespace kiwi::membership
