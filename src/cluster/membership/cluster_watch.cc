#include "cluster/membership/cluster_watch.h"

#include <optional>
#include <utility>
#include <vector>

#include "base/log.h"
#include "cluster/health/health_check.h"
#include "commands/core/command.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

using connection::ClientRecord;

// Returns false for Redis replicas and for administrative tools such as kiwi-ctl, which work with a
// node in any role. A disconnection would cost them a resync, or abort a backup.
bool DependsOnRole(const ClientRecord& client) {
  // A RESP2 subscriber can only listen, which works on any node. It may also be using this node as
  // its Sentinel, and node-redis forgets a Sentinel that hangs up.
  if (client.subscribed() && client.resp_version.load(std::memory_order_relaxed) == 2) return false;
  const int command = client.last_command.load(std::memory_order_relaxed);
  return !client.Has(ClientRecord::kReplica) &&
         (command < 0 ||
          commands::CommandTable::Get().ById(command).spec->group != commands::Group::kRaft);
}

}  // namespace

ClusterWatch::ClusterWatch(Roster* roster, request::Dispatcher* dispatcher,
                           request::Admission* admission, pubsub::Pubsub* pubsub,
                           connection::ClientRegistry* clients, sentinel::SentinelService* sentinel,
                           replicas::ReplicationFeed* feed, IdentityService* identity,
                           const LocalNode& own)
    : roster_(roster),
      dispatcher_(dispatcher),
      admission_(admission),
      pubsub_(pubsub),
      clients_(clients),
      sentinel_(sentinel),
      feed_(feed),
      identity_(identity),
      own_(own) {}

void ClusterWatch::Tick() {
  identity_->Maintain();
  UpdateGate();
  const std::optional<LeaderChange> change = roster_->Maintain();
  if (change) AnnounceLeader(*change);
  DisconnectMisinformed(change && change->changes_own_role);
  PursuePromotions();
  if (MutexLock lock(replicas_mu_); min_replicas_ > 0) CountReplicas();
  if (admission_->lacks_shard_options()) {
    RefuseAsShard();
    HandOverShard();
  }
}

void ClusterWatch::RefuseAsShard() const {
  own_.gate->Set(
      engine::ClientGate::kShard,
      {identity::State::kWaiting, "this node is part of a shard, but lacks cluster-enabled yes"});
}

void ClusterWatch::HandOverShard() {
  constexpr int64_t kIntervalNs = 2'000'000'000;
  raft::Node& node = own_.node();
  const int64_t now_ns = own_.clock->MonotonicNs();
  if (!node.is_leader() || now_ns < next_handover_ns_) return;
  std::vector<raft::NodeId> others = node.membership().voters;
  std::erase(others, node.id());
  if (others.empty()) return;
  next_handover_ns_ = now_ns + kIntervalNs;
  // Try a different voter each time, because the target may be down, or may also lack
  // cluster-enabled.
  const raft::NodeId target = others[handovers_++ % others.size()];
  KIWI_LOG(
      kWarn,
      "handing over the leadership, because a node of a shard needs cluster-enabled yes peer={}",
      target);
  (void)node.handover().Transfer(target);
}

void ClusterWatch::SetMinReplicas(int64_t count) {
  MutexLock lock(replicas_mu_);
  min_replicas_ = count;
  CountReplicas();
}

void ClusterWatch::AddStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoReplication);
  MutexLock lock(replicas_mu_);
  if (min_replicas_ > 0) rows.Field("min_slaves_good_slaves", good_replicas_);
}

void ClusterWatch::Promote(std::function<void(Status)> done) {
  constexpr int64_t kPatienceNs = 5'000'000'000;  // Covers an election and a few attempts.
  MutexLock lock(promotions_mu_);
  promotions_.push_back({own_.clock->MonotonicNs() + kPatienceNs, std::move(done)});
}

void ClusterWatch::PursuePromotions() {
  // The leader pauses writes during each attempt, so leave it time between them.
  constexpr int64_t kRetryNs = 1'000'000'000;
  raft::Node& node = own_.node();
  const int64_t now_ns = own_.clock->MonotonicNs();
  const bool leads = node.is_leader();
  const bool has_leader = node.leader() != raft::kNoNode;
  std::vector<Promotion> ended;
  bool wanted = false;
  {
    MutexLock lock(promotions_mu_);
    while (!promotions_.empty() &&
           (leads || own_.draining() || promotions_.front().deadline_ns <= now_ns)) {
      ended.push_back(std::move(promotions_.front()));
      promotions_.pop_front();
    }
    wanted = !promotions_.empty();
  }
  for (const Promotion& promotion : ended) {
    promotion.done(
        leads ? Status()
        : has_leader
            ? Status(StatusCode::kUnknownOutcome,
                     "this node did not take over the leadership in time")
            : Status(StatusCode::kUnavailable,
                     "this node reaches no quorum, so it cannot become the leader; "
                     "kiwi-ctl recover restores a cluster that has lost its quorum for good"));
  }
  if (!wanted || !has_leader || now_ns < next_promotion_ns_) return;
  next_promotion_ns_ = now_ns + kRetryNs;
  KIWI_LOG(kInfo, "asking for the leadership, because a client has sent REPLICAOF NO ONE");
  (void)node.handover().Transfer(node.id());
}

void ClusterWatch::UpdateGate() {
  raft::Node& node = own_.node();
  const identity::Condition stuck = {identity::State::kWaiting,
                                     "this node is stuck at a record; see RAFT.STATUS"};
  own_.gate->Set(engine::ClientGate::kPoison,
                 node.poison().holds() ? stuck : identity::Condition());
  if (!own_.gate->fenced()) return;
  dispatcher_->Unpause();
  node.driver().RefuseClients();
}

void ClusterWatch::CountReplicas() {
  int64_t reachable = 0;
  if (min_replicas_ > 0) {
    const commands::ClusterState cluster = roster_->Describe();
    for (const commands::ClusterNode& node : cluster.nodes) {
      reachable += node.node != cluster.own && !node.failed;
    }
    reachable += static_cast<int64_t>(feed_->started());
  }
  good_replicas_ = reachable;
  admission_->RefuseWrites(request::Admission::kFewReplicas, reachable < min_replicas_);
}

void ClusterWatch::AnnounceLeader(const LeaderChange& change) {
  constexpr std::string_view kChannel = "+switch-master";
  for (const bool tls : {false, true}) {
    const auto words = [tls](const ClientAddress& a) {
      return " " + a.host + " " + std::to_string(tls ? a.tls_port : a.port);
    };
    const std::string message = roster_->sentinel_name() + words(change.from) + words(change.to);
    sentinel_->Publish(kChannel, message, tls);
    pubsub_->channels().Deliver(commands::SubscriptionKind::kChannel, kChannel, message, tls);
  }
  connection::PushQueue::Wake();
}

void ClusterWatch::DisconnectMisinformed(bool leader_changed_here) {
  // Cluster clients learn of a new role from redirects.
  if (roster_->presentation() == Presentation::kCluster) return;
  // A Sentinel may have named the role, so with real roles every client may be misinformed.
  const bool all = leader_changed_here && roster_->presentation() == Presentation::kRealRoles;
  const bool told_replica = clients_->any_told_replica() && roster_->Describe().is_primary();
  if (!all && !told_replica) return;
  clients_->ResetAnyToldReplica();
  size_t count = 0;
  clients_->ForEach([&](ClientRecord& client) {
    if (!(all || client.Has(ClientRecord::kToldReplica)) || !DependsOnRole(client)) return;
    client.SetFlag(ClientRecord::kRoleOutdated, true);
    ++count;
  });
  if (count != 0)
    KIWI_LOG(kInfo, "disconnecting clients, because the role of this node changed clients={}",
             count);
}

void IsolationWatch::Tick() {
  const int64_t now_ns = clock_->MonotonicNs();
  const bool leaderless = node_->leader() == raft::kNoNode;
  if (!leaderless && !health_->stalled()) connected_ns_ = now_ns;
  if (now_ns - connected_ns_ < node_->options().isolated_after_ns()) return;
  connected_ns_ = now_ns;
  const size_t closed = clients_->CloseIf([](const connection::ClientRecord& client) {
    return client.listens() || client.Has(connection::ClientRecord::kBlocked);
  });
  if (closed != 0)
    KIWI_LOG(kWarn,
             "closed subscribers, replicas, and tracking or blocked clients, because this node {} "
             "clients={}",
             leaderless ? "knows no leader" : "cannot follow its leader", closed);
}

}  // namespace kiwi::membership
