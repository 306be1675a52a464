#include "cluster/health/planned_stop.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string_view>
#include <utility>

#include "base/log.h"
#include "base/random.h"
#include "base/runtime/future.h"
#include "clients/peers/peer_calls.h"
#include "raft/core/quorum.h"
#include "raft/node/node.h"
#include "request/stages/admission.h"

namespace kiwi::membership {
namespace {

// Sends the caller's phase, and returns that of the called member.
constexpr rpc::Method<StopPhase, StopPhase> kExchangeStopPhase{"members.stop-phase", 1s};

// Signals within this time count as one request to stop the whole cluster.
constexpr int64_t kStopAnnouncementNs = 30'000 * kNsPerMs;
// A cluster without a ready member for this long is down, and may need the restart as a repair.
constexpr runtime::Duration kOutageBeforeStop = 10s;
constexpr runtime::Duration kDemotionTimeout = 10s;

// Returns why a quorum cannot rely on the member, or an empty string.
std::string WhyUnreliable(const std::optional<MemberHealth>& member, bool all_reachable) {
  if (!member) return "is down";
  if (!member->ready) return "is not ready";
  for (const char* const name : {"lagging", "disk-stalled", "repairing"}) {
    if (ReportsCondition(*member, name)) return fmt::format("reports {}", name);
  }
  // After a restart, two followers may need longer to find each other than to find the leader.
  return health::If(all_reachable && ReportsCondition(*member, "member-down"),
                    "does not reach all members");
}

}  // namespace

std::string FindStopObstacle(const std::vector<StopView>& members) {
  if (std::ranges::none_of(members, [](const StopView& each) { return each.stops && each.votes; }))
    return {};
  const bool all_reachable =
      std::ranges::all_of(members, [](const StopView& each) { return each.health.has_value(); });
  size_t voters = 0;
  size_t remaining = 0;
  std::string reasons;
  for (const StopView& member : members) {
    if (member.votes) ++voters;
    if (member.stops) continue;
    if (const std::string why = WhyUnreliable(member.health, all_reachable); !why.empty()) {
      reasons += fmt::format("; {} {}", member.name, why);
    } else if (member.votes) {
      ++remaining;
    }
  }
  if (2 * remaining > voters) return {};
  return fmt::format("only {} of {} voters would remain, which is no majority{}", remaining, voters,
                     reasons);
}

PlannedStop::PlannedStop(const LocalNode& local, HealthCheck* health)
    : local_(local), health_(health) {
  if (local_.cluster == nullptr) return;
  peers::PeerCalls& calls = local_.cluster->calls();
  calls.Serve(kExchangeStopPhase, [this](raft::NodeId from, StopPhase phase) {
    MutexLock lock(mu_);
    announced_[from] = {.phase = phase, .at_ns = local_.clock->MonotonicNs()};
    return phase_.load();
  });
  calls.Watch({.on_up = [this](raft::NodeId peer) {
    MutexLock lock(mu_);
    announced_.erase(peer);
  }});
}

void PlannedStop::Await(runtime::Duration limit, FunctionRef<bool()> interrupted) {
  if (local_.cluster == nullptr) return;
  // Fewer than three voters can never spare one.
  const size_t voters_max = local_.cluster->voters_max();
  if (local_.node().membership().members.size() < 3 || voters_max == 1 || voters_max == 2) return;

  const runtime::Deadline deadline = runtime::System().After(limit);
  runtime::Deadline outage = runtime::System().After(kOutageBeforeStop);
  Random jitter(EntropySeed());
  while (local_.gate->state() < identity::State::kUninitialized) {
    Survey survey = TakeSurvey(StopPhase::kWaiting);
    if (survey.obstacle.empty()) survey = TakeSurvey(StopPhase::kClaiming);
    health_->SetStopObstacle(survey.obstacle);
    if (survey.obstacle.empty()) return Leave();
    phase_ = StopPhase::kWaiting;

    if (survey.any_ready) outage = runtime::System().After(kOutageBeforeStop);
    const char* const reason = outage.expired()     ? "no member is ready"
                               : deadline.expired() ? "raft.shutdown-wait has passed"
                               : interrupted()      ? "the wait was interrupted"
                                                    : nullptr;
    if (survey.all_stop) {
      KIWI_LOG(kInfo, "stopping regardless of the quorum, because all members are stopping");
    } else if (reason != nullptr) {
      KIWI_LOG(kWarn, "stopping regardless of the quorum reason=\"{}\" obstacle=\"{}\"", reason,
               survey.obstacle);
    }
    if (survey.all_stop || reason != nullptr) {
      // The others may be a majority once this node has given up its vote.
      if (deadline.expired()) return Leave();
      break;
    }
    runtime::Pause(static_cast<int64_t>(50 + jitter.Below(200)) * 1ms);
  }
  Announce(StopPhase::kLeaving);
}

std::map<raft::NodeId, StopPhase> PlannedStop::Announce(StopPhase phase) {
  phase_ = phase;
  peers::PeerCalls& calls = local_.cluster->calls();
  std::map<raft::NodeId, runtime::Future<Result<StopPhase>>> replies;
  for (const raft::NodeId peer : calls.connected())
    replies.emplace(peer, calls.Call(peer, kExchangeStopPhase, phase));
  const runtime::Deadline deadline = runtime::System().After(2 * kExchangeStopPhase.timeout);
  std::map<raft::NodeId, StopPhase> phases;
  for (auto& [peer, reply] : replies) {
    const Result<StopPhase> answer = reply.Wait(deadline);
    if (answer.ok()) phases[peer] = *answer;
  }
  return phases;
}

PlannedStop::Survey PlannedStop::TakeSurvey(StopPhase phase) {
  const std::map<raft::NodeId, StopPhase> phases = Announce(phase);
  const std::set<raft::NodeId> signalled = Reached(StopPhase::kWaiting);
  const raft::NodeStatus status = local_.node().GetStatus();
  Survey survey;
  std::vector<StopView> views;
  for (const raft::Member& member : status.membership.members) {
    StopView view{.name = status.membership.NameOf(member.id),
                  .votes = raft::IsVoter(status.membership, member.id),
                  .stops = member.id == status.id};
    const bool answered = phases.contains(member.id);
    if (answered || view.stops) view.health = health_->HealthOf(member.id);
    if (view.health && view.health->ready) survey.any_ready = true;
    if (!view.stops && (view.votes || answered) && !signalled.contains(member.id))
      survey.all_stop = false;
    if (answered && phases.at(member.id) >= StopPhase::kClaiming)
      survey.obstacle = view.name + " stops first";
    views.push_back(std::move(view));
  }
  if (survey.obstacle.empty()) survey.obstacle = FindStopObstacle(views);
  return survey;
}

void PlannedStop::Leave() {
  raft::Node& node = local_.node();
  const auto keeps_vote = [&] {
    return local_.cluster->manager().ShouldDemoteAtStop(node.membership(), node.id());
  };
  const bool resigns = keeps_vote();
  Announce(StopPhase::kLeaving);
  if (!resigns) return;
  const bool demoted = runtime::System().After(kDemotionTimeout).Poll([&] {
    node.handover().StepDown(kDemotionTimeout / 1ms);
    return !keeps_vote();
  });
  if (demoted) {
    KIWI_LOG(kInfo, "gave up the vote before stopping");
  } else {
    KIWI_LOG(kWarn, "stopping as a voter, because no leader has demoted this node in time");
  }
}

std::set<raft::NodeId> PlannedStop::Leaving() const { return Reached(StopPhase::kLeaving); }

std::set<raft::NodeId> PlannedStop::Reached(StopPhase phase) const {
  const int64_t oldest_ns = local_.clock->MonotonicNs() - kStopAnnouncementNs;
  std::set<raft::NodeId> ids;
  MutexLock lock(mu_);
  for (const auto& [id, last] : announced_) {
    if (last.phase >= phase && last.at_ns >= oldest_ns) ids.insert(id);
  }
  return ids;
}

}  // namespace kiwi::membership
