#include "shard/balancer/agent.h"

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/log.h"
#include "shard/core/check_in.h"
#include "shard/plan/health.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kMeasurePeriodMs = 1000;
constexpr int64_t kScoreHoldsNs = 3'000'000'000;

const commands::MemberReport* FindMember(const commands::ClusterReport& cluster, uint64_t id) {
  const auto member = std::ranges::find(cluster.members, id, &commands::MemberReport::id);
  return member == cluster.members.end() ? nullptr : &*member;
}

Status CheckCaughtUp(const commands::ClusterReport& cluster, uint64_t id) {
  const commands::MemberReport* const member = FindMember(cluster, id);
  if (member != nullptr && (id == cluster.node_id || VitalsOfFollower(*member).caught_up))
    return {};
  return {StatusCode::kBusy, "node " + std::to_string(id) + " has not caught up"};
}

// Returns an error unless the node is a learner, or another voter has taken its place.
Status CheckRemoval(const commands::ClusterReport& cluster, const Action& action) {
  const commands::MemberReport* const member = FindMember(cluster, action.node);
  if (member != nullptr && member->role == "learner") return {};
  KIWI_RETURN_IF_ERROR(CheckCaughtUp(cluster, action.successor));
  if (action.successor != action.node && FindMember(cluster, action.successor)->role != "learner") {
    return {};
  }
  return {StatusCode::kBusy, "node " + std::to_string(action.successor) + " does not vote yet"};
}

}  // namespace

BalancerAgent::BalancerAgent(const LocalShard& local, Collaborators collaborators)
    : local_(local),
      parts_(std::move(collaborators)),
      meter_(local, parts_.membership, parts_.measure_machine) {
  local_.bus->HandleOnLeader(Method::kBalancerAction,
                             thread_.Handler(std::bind_front(&BalancerAgent::AnswerAction, this)));
  local_.bus->HandleOnLeader(Method::kSlotSizes,
                             thread_.Handler(std::bind_front(&BalancerAgent::AnswerSizes, this)));
  local_.bus->Handle(Method::kSpareState,
                     thread_.Handler(std::bind_front(&BalancerAgent::AnswerSpare, this)));
  local_.bus->Handle(Method::kScore, [this](const std::string& request, const Bus::Reply& reply) {
    NoteScore(request);
    reply(std::string());
  });
}

Status BalancerAgent::Start() {
  if (local_.store->state()->sharded())
    meter_.Refresh();  // So that the first report names the host.
  return thread_.Start("kiwi-vitals", kMeasurePeriodMs, [this] {
    if (local_.store->state()->sharded()) meter_.Refresh();
  });
}

int BalancerAgent::score() const {
  const int alone = ScoreAlone(vitals()).score;
  const int64_t now_ns = local_.clock->MonotonicNs();
  MutexLock lock(mu_);
  return now_ns < told_until_ns_ ? std::min(alone, told_score_) : alone;
}

void BalancerAgent::NoteScore(const std::string& request) {
  const int64_t now_ns = local_.clock->MonotonicNs();
  MutexLock lock(mu_);
  told_score_ = std::clamp(Decode<int>(request).value_or(100), 0, 100);
  told_until_ns_ = now_ns + kScoreHoldsNs;
}

Result<std::string> BalancerAgent::AnswerSizes(const std::string& /*request*/) {
  meter_.Refresh();
  return Encode(meter_.ReadSizes());
}

Result<std::string> BalancerAgent::AnswerSpare(const std::string& /*request*/) {
  const std::string refusal = WhyNoSpare(parts_.view());
  if (!refusal.empty()) return Encode(SpareState{.refusal = refusal});
  meter_.Refresh();
  SpareState state = {.vitals = vitals()};
  state.vitals.fault.clear();  // The fault only says that the node is blank.
  return Encode(state);
}

Result<std::string> BalancerAgent::AnswerAction(const std::string& request) {
  const std::optional<Action> action = Decode<Action>(request);
  if (!action) return Status(StatusCode::kInvalidArgument, "this build does not know the action");
  KIWI_LOG(kInfo, "carrying out an action of the balancer action={} description=\"{}\"",
           action->name(), action->description);
  KIWI_RETURN_IF_ERROR(local_.CheckServes());
  KIWI_RETURN_IF_ERROR(CarryOut(*action));
  return std::string();
}

Status BalancerAgent::CarryOut(const Action& action) {
  if (action.kind == ActionKind::kMigrate) {
    if (local_.store->state()->migrating())
      return {StatusCode::kBusy, "the shard migrates already"};
    return parts_.migration->Begin(action.target, action.slots);
  }
  commands::MembershipView& membership = *parts_.membership;
  const commands::ClusterReport cluster = membership.Report(/*tls=*/false);
  if (!std::ranges::is_permutation(cluster.members, action.members, {},
                                   &commands::MemberReport::id)) {
    return {StatusCode::kBusy, "the shard's members have changed since the plan was made"};
  }
  switch (action.kind) {
    case ActionKind::kAddLearner:
      return membership.AddNode(local_.node->membership().last_id + 1,
                                {action.spare.host, action.spare.port}, {});
    case ActionKind::kPromote:
      // The shard has one voter beyond raft.replication-factor until the old one is removed.
      KIWI_RETURN_IF_ERROR(CheckCaughtUp(cluster, action.node));
      return membership.PromoteNode(action.node, /*force=*/true);
    case ActionKind::kRemove:
      KIWI_RETURN_IF_ERROR(CheckRemoval(cluster, action));
      return membership.RemoveNode(action.node, /*force=*/false);
    case ActionKind::kTransferLeader:
      KIWI_RETURN_IF_ERROR(CheckCaughtUp(cluster, action.node));
      return membership.TransferLeader(action.node);
    default:
      return {};  // The other actions change only the directory.
  }
}

}  // namespace kiwi::shard
