#include "cluster/shards/balancer/agent.h"

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "base/address.h"
#include "base/log.h"
#include "base/metrics/histogram.h"
#include "cluster/shards/core/check_in.h"
#include "cluster/shards/node/local_shard.h"
#include "cluster/shards/plan/health.h"
#include "keyspace/keyspace.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/tier/tier.h"

namespace kiwi::shards {

// --- VitalsMeter ---

namespace {

constexpr int64_t kCaughtUpLagMs = 1000;
// If no new log syncs occur, the last mean sync duration is still reported for this long.
constexpr int64_t kSyncMemoryNs = 10'000'000'000;

}  // namespace

FollowerVitals VitalsOfFollower(const membership::MemberReport& member) {
  const bool heard = member.last_contact_ms >= 0 && member.last_contact_ms < kSilentMs;
  return {.node = member.id,
          .heard = heard,
          .caught_up = heard && member.connected && member.state == "replicate" &&
                       member.match > 0 && member.lag_ms <= kCaughtUpLagMs,
          .lag_ms = static_cast<uint64_t>(std::max<int64_t>(0, member.lag_ms))};
}

void VitalsMeter::Refresh() {
  Vitals vitals = measure_machine_();
  vitals.sync_us = MeasureSyncUs();
  const auto limit =
      static_cast<uint64_t>(local_.keyspace->Get(&keyspace::KeyspaceOptions::maxmemory));
  vitals.maxmemory = {limit, limit - std::min(limit, local_.keyspace->charged_bytes())};
  // The planner compares this with sizes of data, most of which a tier keeps on disk.
  if (keyspace::Tier::Get() != nullptr) {
    const uint64_t capacity = local_.keyspace->spiller().EstimateCapacity();
    vitals.memory = {capacity, capacity - std::min(capacity, local_.keyspace->charged_bytes())};
  }
  // If `evicts` is set, the planner counts all of the node's data as free space. So set it only if
  // at least half of the data is evictable; a few keys with a TTL are not enough.
  vitals.evicts = EvictableShare(*local_.keyspace) >= 0.5;
  // Followers measure their slots too, because they may become the leader before the next Refresh.
  std::vector<uint64_t> slot_bytes;
  if (local_.store->state()->sharded()) slot_bytes = MeasureSlots(*local_.keyspace);
  MutexLock lock(mu_);
  measured_ = std::move(vitals);
  slot_bytes_.swap(slot_bytes);
}

uint64_t VitalsMeter::MeasureSyncUs() {
  const raft::LogWriter& writer = local_.node->log_writer();
  metrics::HistogramSum total;
  total.Add(writer.sync_times());
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (total.count() > syncs_) {
    sync_us_ = 1 + (total.sum_ns() - syncs_ns_) / (total.count() - syncs_) / 1000;
    syncs_ = total.count();
    syncs_ns_ = total.sum_ns();
    synced_at_ns_ = now_ns;
  } else if (now_ns - synced_at_ns_ > kSyncMemoryNs) {
    sync_us_ = 0;
  }
  return std::max(sync_us_,
                  static_cast<uint64_t>(std::max<int64_t>(0, writer.sync_age_ns())) / 1000);
}

Vitals VitalsMeter::Read() const {
  Vitals vitals;
  {
    MutexLock lock(mu_);
    vitals = measured_;
  }
  const membership::ClusterReport cluster = membership_.Report(/*tls=*/false);
  vitals.fault = cluster.node_fault;
  vitals.gave_way = local_.node->handover().gave_way();
  if (cluster.leader_id != cluster.node_id) return vitals;
  for (const membership::MemberReport& member : cluster.members) {
    if (member.id != cluster.node_id) vitals.followers.push_back(VitalsOfFollower(member));
  }
  for (const uint64_t bytes : ReadSizes().bytes) {
    ++vitals.slots;
    vitals.data_bytes += bytes;
    vitals.largest_slot_bytes = std::max(vitals.largest_slot_bytes, bytes);
  }
  return vitals;
}

SlotSizes VitalsMeter::ReadSizes() const {
  SlotSizes sizes{.slots = local_.store->state()->owned};
  MutexLock lock(mu_);
  // Report no slots before the first measurement. The planner waits until all slots are reported.
  if (slot_bytes_.empty()) return {};
  for (const auto [first, last] : sizes.slots.ranges()) {
    sizes.bytes.insert(sizes.bytes.end(), slot_bytes_.begin() + first,
                       slot_bytes_.begin() + last + 1);
  }
  return sizes;
}

// --- BalancerAgent ---

namespace {

constexpr int64_t kMeasurePeriodMs = 1000;
constexpr int64_t kScoreHoldsNs = 3'000'000'000;

const membership::MemberReport* FindMember(const membership::ClusterReport& cluster, uint64_t id) {
  const auto member = std::ranges::find(cluster.members, id, &membership::MemberReport::id);
  return member == cluster.members.end() ? nullptr : &*member;
}

std::string NameReported(const membership::ClusterReport& cluster, uint64_t id) {
  const membership::MemberReport* const member = FindMember(cluster, id);
  return "node " + NodeLabel(id, member != nullptr ? member->raft.host : "");
}

Status CheckCaughtUp(const membership::ClusterReport& cluster, uint64_t id) {
  const membership::MemberReport* const member = FindMember(cluster, id);
  if (member != nullptr && (id == cluster.node_id || VitalsOfFollower(*member).caught_up))
    return {};
  return {StatusCode::kBusy, NameReported(cluster, id) + " has not caught up"};
}

// Checks that action.node may be removed: either it is a learner, or action.successor is a
// different voter that has caught up.
Status CheckRemoval(const membership::ClusterReport& cluster, const Action& action) {
  const membership::MemberReport* const member = FindMember(cluster, action.node);
  if (member != nullptr && member->role == "learner") return {};
  KIWI_RETURN_IF_ERROR(CheckCaughtUp(cluster, action.successor));
  if (action.successor != action.node && FindMember(cluster, action.successor)->role != "learner") {
    return {};
  }
  return {StatusCode::kBusy, NameReported(cluster, action.successor) + " does not vote yet"};
}

}  // namespace

BalancerAgent::BalancerAgent(const LocalShard& local, Collaborators collaborators)
    : local_(local),
      parts_(std::move(collaborators)),
      meter_(local, parts_.membership, parts_.measure_machine) {
  const auto measure = [this] {
    meter_.Refresh();
    return meter_.ReadSizes();
  };
  local_.bus->Serve(kSlotSizes, measure, &thread_);
  local_.bus->Serve(kCarryOut, std::bind_front(&BalancerAgent::CarryOut, this), &thread_);
  local_.bus->Serve(kSpareState, std::bind_front(&BalancerAgent::DescribeSpare, this), &thread_);
  local_.bus->Serve(kTellScore, std::bind_front(&BalancerAgent::NoteScore, this));
}

Status BalancerAgent::Start() {
  if (local_.store->state()->sharded())
    meter_.Refresh();  // Measure now, so that the first report already names the host.
  return thread_.Start(kMeasurePeriodMs * 1ms, [this] {
    if (local_.store->state()->sharded()) meter_.Refresh();
  });
}

int BalancerAgent::score() const {
  const int alone = ScoreAlone(vitals()).score;
  const int64_t now_ns = local_.clock->MonotonicNs();
  MutexLock lock(mu_);
  return now_ns < told_until_ns_ ? std::min(alone, told_score_) : alone;
}

void BalancerAgent::NoteScore(int score) {
  const int64_t now_ns = local_.clock->MonotonicNs();
  MutexLock lock(mu_);
  told_score_ = std::clamp(score, 0, 100);
  told_until_ns_ = now_ns + kScoreHoldsNs;
}

SpareState BalancerAgent::DescribeSpare() {
  const std::string refusal = WhyNoSpare(parts_.view());
  if (!refusal.empty()) return {.refusal = refusal};
  meter_.Refresh();
  SpareState state = {.vitals = vitals()};
  state.vitals.fault.clear();  // The fault only says that the node is uninitialized.
  return state;
}

Status BalancerAgent::CarryOut(const Action& action) {
  KIWI_LOG(kInfo, "carrying out an action of the balancer action={} description=\"{}\"",
           action.name(), action.description);
  if (action.kind == ActionKind::kMigrate) {
    if (local_.store->state()->migrating())
      return {StatusCode::kBusy, "the shard migrates already"};
    return parts_.migration->Begin(action.target, action.slots);
  }
  membership::MembershipAdmin& admin = *parts_.membership;
  const membership::ClusterReport cluster = admin.Report(/*tls=*/false);
  if (!std::ranges::is_permutation(cluster.members, action.members, {},
                                   &membership::MemberReport::id)) {
    return {StatusCode::kBusy, "the shard's members have changed since the plan was made"};
  }
  switch (action.kind) {
    case ActionKind::kAddLearner:
      return admin.AddNode(local_.node->membership().last_id + 1,
                           {action.spare.host, action.spare.port}, {});
    case ActionKind::kPromote:
      // Force the promotion: until the old voter is removed, the shard has one voter more than
      // raft.replication-factor allows.
      KIWI_RETURN_IF_ERROR(CheckCaughtUp(cluster, action.node));
      return admin.PromoteNode(action.node, /*force=*/true);
    case ActionKind::kRemove:
      KIWI_RETURN_IF_ERROR(CheckRemoval(cluster, action));
      return admin.RemoveNode(action.node, /*force=*/false);
    case ActionKind::kTransferLeader:
      KIWI_RETURN_IF_ERROR(CheckCaughtUp(cluster, action.node));
      return admin.TransferLeader(action.node);
    default:
      return {};  // The other actions change only the directory.
  }
}

}  // namespace kiwi::shards
