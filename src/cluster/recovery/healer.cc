#include "cluster/recovery/healer.h"

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/log.h"
#include "base/random.h"
#include "cluster/recovery/plan.h"
#include "cluster/recovery/survey.h"
#include "engine/engine.h"
#include "raft/identity/cache.h"
#include "raft/transport/transport.h"
#include "request/stages/admission.h"

namespace kiwi::recovery {
namespace {

// The time from the first sign of a quorum loss to the first plan, and between plans. It lets the
// other shards call the restarted nodes, which reveals them to a survivor that has no directory.
constexpr int64_t kHealingPauseNs = 2000 * kNsPerMs;

bool NeedsHealing(const Group& group) {
  return identity::HasLostQuorum(group.nodes, group.known) ||
         group.CheckedIn().state == identity::State::kNeedsRecovery;
}

// Returns an error if the node could not restart as a member, or takes part in another job.
Status CheckAvailable(identity::Nodes& nodes, const identity::Surveyed& node) {
  KIWI_ASSIGN_OR_RETURN(const identity::JobStatus status,
                        nodes.Ask(node.address, identity::kReadJob));
  if (status.job && identity::AwaitsJob(*node.view, *status.job))
    return {StatusCode::kBusy, status.job->title + " is under way"};
  return identity::SurveyRestart(nodes, node.address, /*needs_keys=*/false).status();
}

// Returns a job with a part for each shard that has lost quorum, and whose voters all answer. If
// that makes no part, returns the last obstacle, or a job without parts if no shard is lost.
Result<identity::Job> PlanHealingJob(identity::Nodes& nodes, const Address& self) {
  JobContext context = {.contacts = {self}};
  KIWI_ASSIGN_OR_RETURN(const ClusterSurvey cluster,
                        SurveyCluster(nodes, context.contacts, {}, shards::kNoShard));
  std::vector<identity::Healing> healings;
  Status obstacle;
  for (const auto& [id, group] : cluster.groups) {
    if (!NeedsHealing(group)) continue;
    Result<identity::Healing> healing =
        identity::PlanHealing(group.nodes, group.known, [] { return EntropySeed(); });
    if (healing.ok()) {
      healings.push_back(*std::move(healing));
      context.lost.push_back(id);
    } else {
      obstacle = healing.status();
    }
  }
  if (healings.empty()) KIWI_RETURN_IF_ERROR(obstacle);

  identity::Job job = {.title = "the restart of the cache without keys", .automatic = true};
  for (const auto& [request, plan] : healings) {
    // This fails if the shard depends on another one that has no leader, and is not in the job.
    KIWI_RETURN_IF_ERROR(PlanStart(nodes, cluster, context, request.source, plan).status());
    for (const identity::Surveyed& node : plan.initial_members)
      KIWI_RETURN_IF_ERROR(CheckAvailable(nodes, node));
    job.parts.push_back(identity::MakePart(request, plan));
    // The job may empty any slot, including one that moves here after this plan.
    context.slots.push_back({.owned = shards::SlotSet::All()});
  }
  job.context = Encode(context);
  return job;
}

Status CommitHealingJob(identity::Nodes& nodes, const Address& self) {
  KIWI_ASSIGN_OR_RETURN(const identity::Job job, PlanHealingJob(nodes, self));
  if (job.parts.empty()) return {};
  return nodes.Ask(job.parts.front().nodes.front(), identity::kStoreJob, job).status();
}

}  // namespace

bool Healer::SuspectsLoss() const {
  const raft::NodeId leader = local_.node().leader();
  // A learner never forgets its last leader, so it goes by the connection.
  const auto reaches_leader = [leader](const raft::PeerLinkStats& link) {
    return link.id == leader && link.connected;
  };
  const bool led = leader == local_.node().id() ||
                   std::ranges::any_of(local_.cluster->transport().stats(), reaches_leader);
  return !led || local_.gate->state() >= identity::State::kNeedsRecovery ||
         (misses_shard_ && misses_shard_());
}

void Healer::Tick() {
  if (local_.cluster == nullptr || local_.engine->disk().persistent()) return;
  if (!SuspectsLoss() || identity_.ExpectsRestart()) {
    plan_at_ns_ = 0;
    logged_obstacle_.clear();
    return;
  }
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (plan_at_ns_ == 0) plan_at_ns_ = now_ns + kHealingPauseNs;
  if (now_ns < plan_at_ns_) return;
  plan_at_ns_ = 0;
  const identity::NodeView self = identity_.View();
  if (self.uninitialized() || self.removed) return;
  const Status status = CommitHealingJob(identity_.nodes(), identity::AddressOf(self.self));
  if (status.ok() || status.message() == logged_obstacle_) return;
  logged_obstacle_ = status.message();
  KIWI_LOG(kWarn, "the cache seems to have lost quorum, and cannot restart yet reason=\"{}\"",
           logged_obstacle_);
}

}  // namespace kiwi::recovery
