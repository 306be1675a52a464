#include "membership/cluster.h"

#include <limits>

#include "membership/health_check.h"
#include "membership/impl.h"

namespace kiwi::membership {
namespace {

// Fills in the options that follow from the node's log and from its own record.
ClusterOptions CompleteOptions(ClusterOptions options, const raft::Node& node) {
  options.self.incarnation = options.transport.incarnation = node.incarnation();
  options.transport.announced_host = options.self.raft_host;
  options.transport.announced_port = options.self.raft_port;
  return options;
}

int64_t TransportNowMs() { return SystemClock().MonotonicNs() / kNsPerMs; }

}  // namespace

Cluster::Cluster(const ClusterOptions& options, raft::Node* node, raft::Storage* log,
                 raft::StateMachine* machine, HealthCheck* health, pubsub::Pubsub* pubsub,
                 Clock* clock)
    : options_(CompleteOptions(options, *node)),
      node_(node),
      health_(health),
      router_(&options_, {.node = node,
                          .log = log,
                          .transport = &transport_,
                          .snapshots = &snapshot_transfer_,
                          .addresses = &addresses_,
                          .removal = &removal_,
                          .verifier = &verifier_,
                          .joins = &joins_,
                          .checksums = &checksums_,
                          .health = health,
                          .pubsub = pubsub}),
      transport_(options_.transport, &router_),
      snapshot_transfer_(options_.transfer, machine, &router_, &router_, clock),
      addresses_(&options_, node, &transport_, clock),
      removal_(options_.self.id, node, &transport_, &addresses_),
      verifier_(&options_.self, node, &addresses_, &set_, &removal_, clock),
      manager_(&options_, {.node = node,
                           .log = log,
                           .transport = &transport_,
                           .addresses = &addresses_,
                           .set = &set_,
                           .gate = &gate_,
                           .admin = &admin_,
                           .clock = clock,
                           .stopping = &stopping_}),
      joins_(&options_, {.node = node,
                         .transport = &transport_,
                         .manager = &manager_,
                         .verifier = &verifier_,
                         .set = &set_,
                         .gate = &gate_,
                         .admin = &admin_,
                         .clock = clock,
                         .stopping = &stopping_}) {
  node_->SetPeers(&router_);
}

Cluster::~Cluster() { Stop(); }

Status Cluster::Start() {
  verifier_.Start();
  KIWI_RETURN_IF_ERROR(snapshot_transfer_.Start());
  KIWI_RETURN_IF_ERROR(admin_.Start());
  return transport_.Start();
}

void Cluster::Interrupt() {
  stopping_ = true;
  joins_.WakeWaiters();
}

void Cluster::Stop() {
  Interrupt();
  admin_.Stop();
  snapshot_transfer_.Stop();
  transport_.Stop();
}

void Cluster::RefreshSet() {
  constexpr int64_t kIntervalNs = 1000 * kNsPerMs;
  if (!set_.enabled() || SystemClock().MonotonicNs() < refresh_set_ns_) return;
  refresh_set_ns_ = std::numeric_limits<int64_t>::max();
  const bool posted = admin_.Post([this] {
    set_.Refresh();
    refresh_set_ns_ = SystemClock().MonotonicNs() + kIntervalNs;
  });
  if (!posted) refresh_set_ns_ = 0;
}

void Cluster::Maintain() {
  addresses_.ExpireRemoved();
  RefreshSet();
  verifier_.RejoinIfRemoved();
  if (!node_->log_identity().verified()) return verifier_.Maintain();
  const raft::NodeStatus status = node_->GetStatus();
  lag_times_.AddSample(TransportNowMs(), status.last_index);
  if (status.role != raft::Role::kLeader) return;
  health_->ObserveCommits(status);
  joins_.InviteLearners(status);
  manager_.Maintain(status);
}

PeerLag Cluster::LagOf(const raft::Core::PeerProgress& peer, raft::LogIndex last_index) const {
  int64_t heard_ms = -1;
  for (const raft::PeerLinkStats& link : transport_.stats()) {
    if (link.id == peer.id) heard_ms = link.last_contact_ms;
  }
  return lag_times_.LagOf(peer, heard_ms, last_index, TransportNowMs());
}

}  // namespace kiwi::membership
