#include "membership/cluster.h"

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
                          .checksums = &checksums_,
                          .health = health,
                          .pubsub = pubsub}),
      transport_(options_.transport, &router_),
      snapshot_transfer_(options_.transfer, machine, &router_, &router_, clock),
      addresses_(&options_, node, &transport_, clock),
      removal_(options_.self.id, node, &addresses_),
      manager_(&options_, {.node = node,
                           .log = log,
                           .transport = &transport_,
                           .addresses = &addresses_,
                           .set = &set_,
                           .clock = clock,
                           .stopping = &stopping_}) {
  node_->SetPeers(&router_);
}

Cluster::~Cluster() { Stop(); }

Status Cluster::Start() {
  KIWI_RETURN_IF_ERROR(snapshot_transfer_.Start());
  KIWI_RETURN_IF_ERROR(admin_.Start("kiwi-admin", /*period_ms=*/1000, [this] {
    if (set_.enabled()) set_.Refresh();
  }));
  return transport_.Start();
}

void Cluster::Stop() {
  Interrupt();
  admin_.Stop();
  snapshot_transfer_.Stop();
  transport_.Stop();
}

void Cluster::Maintain() {
  addresses_.ExpireRemoved();
  const raft::NodeStatus status = node_->GetStatus();
  lag_times_.AddSample(TransportNowMs(), status.last_index);
  if (status.role != raft::Role::kLeader) return;
  health_->ObserveCommits(status);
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
