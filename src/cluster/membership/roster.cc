#include "cluster/membership/roster.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/hash.h"
#include "cluster/shards/core/generation.h"
#include "raft/core/quorum.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

// A peer counts as failed after this long without a message. Live peers ping twice a second.
constexpr int64_t kFailedAfterMs = 2'000;

}  // namespace

ClientAddress ClientAddressOf(const raft::Member& member) {
  return {member.client_host, member.ClientPort(/*tls=*/false), member.client_tls_port};
}

Roster::Roster(const LocalNode& local, const HealthCheck* health,
               const request::Admission* admission, ClientAddress own, Presentation presentation,
               std::string sentinel_name)
    : local_(local),
      node_(&local.node()),
      health_(health),
      admission_(admission),
      own_host_(std::move(own.host)),
      own_port_(own.port),
      own_tls_port_(own.tls_port),
      presentation_(presentation),
      sentinel_name_(std::move(sentinel_name)) {}

ClientAddress Roster::AddressOf(raft::NodeId id) const {
  if (id == node_->id()) return {.host = own_host_, .port = own_port_, .tls_port = own_tls_port_};
  const std::optional<raft::Member> member = node_->FindMember(id);
  return member ? ClientAddressOf(*member) : ClientAddress();
}

std::optional<LeaderChange> Roster::Maintain() {
  const raft::NodeId leader = node_->leader();
  const raft::NodeId last = last_leader_.load(std::memory_order_relaxed);
  if (ClientAddress from = AddressOf(last); from.port != 0) last_address_ = std::move(from);
  const ClientAddress to = AddressOf(leader);
  // Wait until the new leader's client address is known. A new member reports it shortly after it
  // has joined.
  if (leader == last || to.port == 0) return std::nullopt;
  last_leader_.store(leader, std::memory_order_relaxed);
  LeaderChange change{.from = std::exchange(last_address_, to),
                      .to = to,
                      .changes_own_role = last == node_->id() || leader == node_->id()};
  if (change.from.port == 0) return std::nullopt;
  return change;
}

std::optional<std::string> Roster::SharedRunId() const {
  const raft::Membership group = node_->membership();
  // A sole member can lose its last writes in a crash without beginning a new generation.
  if (presentation_ != Presentation::kOneServer || group.members.size() < 2) return std::nullopt;
  return Sha1Hex(fmt::format("{}/{}", group.cluster_id, group.generation));
}

commands::ClusterState Roster::Describe() const {
  const raft::NodeStatus status = node_->GetStatus();
  commands::ClusterState cluster;
  cluster.enabled = presentation_ == Presentation::kCluster;
  cluster.hides_members = presentation_ == Presentation::kOneServer;
  // The rule is that of PING, so an election that only delays requests does not change the role.
  cluster.acts_as_primary = cluster.hides_members && local_.gate->open() &&
                            local_.gate->PingError().empty() &&
                            !admission_->refuses_writes(request::Admission::kReadOnly);
  cluster.ok = status.leader != raft::kNoNode;
  cluster.own = status.id;
  cluster.term = status.term;
  cluster.replication_id = shards::PublicName(status.membership);
  // If no leader has been recorded yet, record this one. Clients are about to see it, so they must
  // be told when it is replaced, even if Maintain() has not run in between.
  raft::NodeId none = raft::kNoNode;
  last_leader_.compare_exchange_strong(none, status.leader);
  const raft::NodeId leader = cluster.ok ? status.leader : last_leader_.load();

  raft::Membership membership = status.membership;
  if (membership.Find(status.id) == nullptr) membership.Put({.id = status.id});
  for (const raft::Member& member : membership.members) {
    commands::ClusterNode node;
    const bool self = member.id == status.id;
    node.node = member.id;
    node.id = shards::PublicName(status.membership, member.id);
    node.host = self ? own_host_ : member.client_host;
    node.port = self ? own_port_.load() : member.ClientPort(/*tls=*/false);
    node.tls_port = self ? own_tls_port_.load() : member.client_tls_port;
    node.bus_port = member.raft_port;
    node.leader = member.id == leader;
    node.voter = raft::IsVoter(membership, member.id);
    node.linked = self;
    const MemberHealth health = health_->HealthOf(member.id).value_or(MemberHealth());
    node.loading = health.fails_reads;
    node.offset = health.applied;
    if (self) {
      node.offset = status.last_index;
    } else if (node.leader) {
      node.offset = status.commit_index;  // The leader's log reaches at least the commit index.
    }
    cluster.nodes.push_back(std::move(node));
  }

  const auto find = [&cluster](raft::NodeId id) {
    return std::find_if(cluster.nodes.begin(), cluster.nodes.end(),
                        [id](const commands::ClusterNode& n) { return n.node == id; });
  };
  if (local_.cluster != nullptr) {
    // The transport's timestamps come from the system clock.
    const int64_t now_ms = SystemClock().MonotonicNs() / 1'000'000;
    for (const raft::PeerLinkStats& link : local_.cluster->transport().stats()) {
      cluster.messages_sent += link.messages_sent;
      cluster.messages_received += link.messages_received;
      const auto node = find(link.id);
      if (node == cluster.nodes.end()) continue;
      const int64_t silent_ms = link.SilentMs();
      node->linked = link.connected;
      node->failed = silent_ms < 0 || silent_ms > kFailedAfterMs;
      node->heard_ms = silent_ms < 0 ? 0 : local_.clock->WallMs() - silent_ms;
      node->lag_s = std::max<int64_t>(silent_ms, 0) / 1000;
      node->linked_since_ms = local_.clock->WallMs() - (now_ms - link.connected_since_ms);
      node->bytes_queued = link.bytes_queued;
    }
  }
  for (const auto& peer : status.peers) {
    const auto node = find(peer.id);
    if (node == cluster.nodes.end() || peer.id == status.id) continue;
    node->offset = peer.match;
    // A member without data may not have connected yet to report that.
    node->loading = node->loading || peer.state == "snapshot" || (peer.learner && peer.match == 0);
    // Also use Raft's view of the peer: a leader notices missing heartbeat replies before the
    // transport times out.
    node->failed = node->failed || !peer.recently_active;
  }
  // Without a leader, the previous one is shown as failed, unless it is this node.
  if (const auto node = find(leader); !cluster.ok && node != cluster.nodes.end()) {
    node->failed = node->node != status.id;
  }
  cluster.ok = cluster.ok && local_.gate->open();
  cluster.sentinel_name = sentinel_name_;
  return cluster;
}

}  // namespace kiwi::membership
