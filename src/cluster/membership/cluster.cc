#include "cluster/membership/cluster.h"

#include <algorithm>

#include "base/check.h"
#include "cluster/membership/impl.h"
#include "raft/node/node.h"

namespace kiwi::membership {

// --- LagTimes ---

void LagTimes::AddSample(int64_t now_ms, raft::LogIndex last_index) {
  MutexLock lock(mu_);
  // Drop samples beyond the end of the log, which a new leader may have truncated.
  while (!samples_.empty() && samples_.back().index > last_index) samples_.pop_back();
  if (!samples_.empty() && samples_.back().index == last_index) return;
  KIWI_DCHECK(samples_.empty() || samples_.back().ms <= now_ms, "sample times must not decrease");
  samples_.push_back({now_ms, last_index});
  if (samples_.size() > kSamplesMax) DropOneSample(now_ms);
}

// Drops the sample whose removal leaves the smallest gap relative to the sample's age. This always
// keeps the oldest sample, and keeps the error in a reported lag to a small fraction of that lag.
void LagTimes::DropOneSample(int64_t now_ms) {
  size_t best = 0;
  double best_share = 0;
  for (size_t i = 1; i + 1 < samples_.size(); ++i) {
    const double share = static_cast<double>(samples_[i + 1].ms - samples_[i - 1].ms) /
                         static_cast<double>(now_ms - samples_[i + 1].ms + 1);
    if (best != 0 && share >= best_share) continue;
    best = i;
    best_share = share;
  }
  samples_.erase(samples_.begin() + static_cast<ptrdiff_t>(best));
}

PeerLag LagTimes::LagOf(const raft::Core::PeerProgress& peer, int64_t heard_ms,
                        raft::LogIndex last_index, int64_t now_ms) const {
  MutexLock lock(mu_);
  raft::LogIndex has = peer.match;
  if (peer.match == 0) {
    // The peer has not acknowledged anything to this leader, so estimate where its log ends. The
    // end must be before the next entry that the leader will send, and no later than the end of
    // this node's log at the time of the last contact with the peer.
    has = peer.next - 1;
    const auto silent = std::ranges::lower_bound(samples_, heard_ms, {}, &Sample::ms);
    if (heard_ms >= 0 && silent != samples_.end()) has = std::min(has, silent->index);
  }
  PeerLag lag{.entries = static_cast<int64_t>(last_index - std::min(last_index, has))};
  const auto missing = std::ranges::upper_bound(samples_, has, {}, &Sample::index);
  if (lag.entries > 0 && missing != samples_.end())
    lag.ms = std::max<int64_t>(0, now_ms - missing->ms);
  if (peer.match == 0 && heard_ms < 0) lag.entries = -1;
  return lag;
}

// --- Cluster ---

namespace {

// Fills in the options that are derived from the node's log and from its own member record.
ClusterOptions CompleteOptions(ClusterOptions options, const raft::Node& node) {
  options.self.disk_id = options.transport.disk_id = node.disk_id();
  options.transport.announced_host = options.self.raft_host;
  options.transport.announced_port = options.self.raft_port;
  return options;
}

int64_t TransportNowMs() { return SystemClock().MonotonicNs() / kNsPerMs; }

}  // namespace

Cluster::Cluster(const ClusterOptions& options, raft::Node* node, raft::Storage* log,
                 raft::StateMachine* machine, peers::PeerCalls* calls, Clock* clock)
    : options_(CompleteOptions(options, *node)),
      node_(node),
      calls_(*calls),
      admin_("kiwi-admin", &node->runtime(), runtime::Phase::kAfterDrain, /*tasks_max=*/64),
      router_(&options_, {.node = node,
                          .log = log,
                          .transport = &transport_,
                          .snapshots = &snapshot_transfer_,
                          .addresses = &addresses_,
                          .removal = &removal_,
                          .calls = calls}),
      transport_(options_.transport, &router_),
      snapshot_transfer_(options_.transfer, machine, &router_, &router_, clock),
      addresses_(&options_, node, &transport_, calls, clock),
      removal_(options_.self.id, node, &addresses_, calls),
      manager_(&options_, {.node = node,
                           .log = log,
                           .transport = &transport_,
                           .addresses = &addresses_,
                           .set = &set_,
                           .stopping = node->runtime().stopping()}) {
  node_->SetPeers(&router_);
}

Cluster::~Cluster() { Stop(); }

Status Cluster::Start() {
  KIWI_RETURN_IF_ERROR(calls_.Start());
  KIWI_RETURN_IF_ERROR(snapshot_transfer_.Start());
  KIWI_RETURN_IF_ERROR(admin_.Start(1s, [this] {
    if (set_.enabled()) set_.Refresh();
  }));
  KIWI_RETURN_IF_ERROR(leader_watch_.Start());
  return transport_.Start();
}

void Cluster::Stop() {
  snapshot_transfer_.Stop();
  transport_.Stop();
}

void Cluster::Maintain(const std::set<raft::NodeId>& leaving) {
  addresses_.ExpireRemoved();
  const raft::NodeStatus status = node_->GetStatus();
  lag_times_.AddSample(TransportNowMs(), status.last_index);
  if (status.role != raft::Role::kLeader) return;
  manager_.Maintain(status, leaving);
}

PeerLag Cluster::LagOf(const raft::Core::PeerProgress& peer, raft::LogIndex last_index) const {
  const int64_t heard_ms = transport_.StatsOf(peer.id).last_contact_ms;
  return lag_times_.LagOf(peer, heard_ms, last_index, TransportNowMs());
}

}  // namespace kiwi::membership
