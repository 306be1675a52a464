#include "cluster/membership/membership_admin.h"

#include <utility>

#include "base/log.h"
#include "cluster/membership/impl.h"
#include "engine/engine.h"
#include "raft/core/quorum.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

std::string ParticipationOf(const raft::NodeStatus& status, bool fenced) {
  const raft::Membership& conf = status.membership;
  if (fenced) return "removed";
  if (status.diverged) return "log_diverged";
  if (status.log_maybe_truncated) return "log_maybe_truncated";
  if (raft::IsVoter(conf, status.id)) return "voter";
  if (raft::Contains(conf.learners, status.id)) return "learner";
  return conf.voters.empty() ? "joining" : "removed";
}

}  // namespace

MembershipAdmin::MembershipAdmin(const LocalNode& local, const HealthCheck* health,
                                 IdentityService* identity, std::function<void()> request_restart)
    : local_(local),
      health_(health),
      identity_(identity),
      request_restart_(std::move(request_restart)) {}

// --- Reports ---

ClusterReport MembershipAdmin::Report(bool tls) {
  const raft::NodeStatus status = local_.node().GetStatus();
  Cluster* const cluster = local_.cluster;
  ClusterReport report;
  const raft::Membership& group = status.membership.cluster_id != 0
                                      ? status.membership
                                      : local_.engine->disk().remembered_membership();
  report.cluster_id = group.cluster_id;
  report.shard = group.shard;
  report.generation = identity::GenerationNumber(group.generation);
  report.generation_id = group.generation;
  report.state = local_.gate->StateName();
  report.raft = {identity_->self().raft_host, identity_->self().raft_port};
  report.node_id = status.id;
  report.leader_id = status.leader;
  report.part = ParticipationOf(status, local_.gate->fenced());
  report.node_fault = health_->node_fault();
  DescribeMembers(status, tls, &report);
  if (cluster == nullptr) return report;
  for (const raft::SnapshotProgress& snapshot : cluster->transfer().progress()) {
    report.snapshots.push_back(
        {.peer = snapshot.peer,
         .sending = snapshot.direction == raft::SnapshotProgress::Direction::kSending,
         .bytes_done = snapshot.bytes_done,
         .bytes_estimated = snapshot.estimated_bytes,
         .started_unix_ms = snapshot.started_unix_ms,
         .progressed_unix_ms = snapshot.progressed_unix_ms});
  }
  return report;
}

void MembershipAdmin::DescribeMembers(const raft::NodeStatus& status, bool tls,
                                      ClusterReport* report) {
  Cluster* const cluster = local_.cluster;
  std::vector<raft::PeerLinkStats> links;
  if (cluster != nullptr) links = cluster->transport().stats();
  for (const raft::Member& known : status.membership.members) {
    MemberReport member{.id = known.id,
                        .raft = {known.raft_host, known.raft_port},
                        .client = {known.client_host, known.ClientPort(tls)},
                        .health = health_->HealthOf(known.id)};
    if (known.id == status.leader) report->leader_client = member.client;
    member.standby = known.standby;
    const bool voter = raft::Contains(status.membership.voters, known.id);
    member.role = known.id == status.leader ? "leader" : voter ? "voter" : "learner";
    for (const raft::PeerLinkStats& link : links) {
      if (link.id != known.id) continue;
      member.connected = link.connected;
      member.last_contact_ms = link.SilentMs();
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

// --- Changes ---

Status MembershipAdmin::TransferLeader(uint64_t id) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  if (!local_.node().is_leader()) return cluster->manager().NotLeader();
  return cluster->manager().HandOver(id);
}

Status MembershipAdmin::FailOver(uint64_t id) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().HandOver(id);
}

Status MembershipAdmin::AddNode(uint64_t id, const Address& raft, const Address& client) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().AddNode({.id = id,
                                     .raft_host = raft.host,
                                     .raft_port = raft.port,
                                     .client_host = client.host,
                                     .client_port = client.port});
}

Status MembershipAdmin::PromoteNode(uint64_t id, bool force) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().PromoteNode(id, force);
}

Status MembershipAdmin::RemoveNode(uint64_t id, bool force) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  KIWI_LOG(kInfo, "removing a node node={} force={}", id, force);
  return cluster->manager().RemoveNode(id, force);
}

Status MembershipAdmin::SetAddress(uint64_t id, const Address& raft) {
  KIWI_ASSIGN_OR_RETURN(Cluster* const cluster, local_.RequireCluster());
  return cluster->manager().SetAddress(id, raft);
}

Result<std::string> MembershipAdmin::Call(std::string_view method, std::string_view request) {
  // A node with a raft.port accepts these requests only on that port, where the caller must
  // authenticate with raft.secret.
  if (local_.cluster != nullptr) return Invalid("this node takes such requests on its raft.port");
  runtime::Future<Result<std::string>> reply;
  identity_->DispatchHere(method, /*from=*/0, std::string(request), reply.Completion());
  return reply.Wait(local_.Never());
}

Status MembershipAdmin::SkipPoison(std::string_view position) {
  const std::optional<raft::RecordPosition> parsed = raft::RecordPosition::Parse(position);
  if (!parsed) return {StatusCode::kInvalidArgument, "a position has the form INDEX:RECORD"};
  KIWI_RETURN_IF_ERROR(local_.node().poison().SkipPoison(*parsed));
  // If this is the only member, restart it, so that it applies the ACL users and settings from its
  // configuration file. It could not do so while it was stuck at the poison record.
  if (local_.node().membership().members.size() <= 1) request_restart_();
  return {};
}

}  // namespace kiwi::membership
