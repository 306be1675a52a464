#include "cluster/shards/balancer/balancer.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/log.h"
#include "base/status.h"
#include "cluster/shards/balancer/agent.h"
#include "cluster/shards/core/directory_change.h"
#include "raft/node/node.h"

namespace kiwi::shards {
namespace {

constexpr int64_t kBalancerTickMs = 250;
constexpr int64_t kRoundMs = 1000;  // Planning interval, unless Policy::rest_ms is shorter.
constexpr int64_t kSizesHoldMs = 10'000;

constexpr rpc::Method<BalancerQuestion, BalancerAnswer> kAskBalancer{"balancer.ask", 10s,
                                                                     rpc::kLeaderOnly};

PlanStep StepOf(const Action& action) {
  PlanStep step{.action = std::string(action.name()), .description = action.description};
  if (action.kind != ActionKind::kMigrate) return step;
  step.source = action.shard;
  step.target = action.target;
  step.slots = action.slots;
  step.bytes = action.bytes;
  return step;
}

std::optional<DirectoryChange> DirectoryChangeOf(const Action& action) {
  switch (action.kind) {
    case ActionKind::kReserveSpare:
      return UpdateSpare{.spare = {action.spare, action.shard, action.node}};
    case ActionKind::kReleaseSpare:
      return UpdateSpare{.spare = {.address = action.spare}};
    case ActionKind::kForgetSpare:
      return UnlistSpare{action.spare};
    default:
      return std::nullopt;
  }
}

SpareState SpareStateOf(Result<SpareState> state) {
  if (state.ok()) return *std::move(state);
  return {.refusal = "it cannot be asked: " + std::string(state.status().message())};
}

}  // namespace

Balancer::Balancer(const LocalShard& local, Sources sources)
    : local_(local), sources_(std::move(sources)) {
  local_.bus->Serve(kAskBalancer, std::bind_front(&Balancer::Answer, this), &thread_);
}

Status Balancer::Start() {
  return thread_.Start(kBalancerTickMs * 1ms, [this] { Tick(); });
}

std::vector<ActionCount> Balancer::action_counts() const {
  std::vector<ActionCount> counts;
  counts.reserve(counts_.size());
  for (size_t i = 0; i < counts_.size(); ++i) {
    counts.push_back({kActionNames[i], counts_[i].succeeded.load(), counts_[i].failed.load()});
  }
  return counts;
}

// --- Rounds ---

void Balancer::Tick() {
  if (!Leads()) return;
  const Policy policy = sources_.policy();
  const int64_t now_ms = local_.NowMs();
  if (now_ms - tenure_.planned_ms < std::min(kRoundMs, policy.rest_ms)) return;
  tenure_.planned_ms = now_ms;

  const bool fresh = local_.node->applied_index() >= tenure_.first_index;
  Snapshot snapshot = TakeSnapshot();
  const std::vector<ShardSurvey> shards = Survey(snapshot);
  for (const auto& [action, ok] : tenure_.history.Observe(snapshot, shards)) {
    Count(action, ok ? Status()
                     : Status(StatusCode::kAborted,
                              "CLUSTER GETSLOTMIGRATIONS on the source shows the reason"));
  }
  if (now_ms - tenure_.polled_ms >= kRoundMs) Poll(snapshot, shards);
  if (fresh && snapshot.directory.balancing && !tenure_.acting) Balance(&snapshot, shards, policy);
}

bool Balancer::Leads() {
  const bool leads = local_.store->state()->id == kFirstShard && local_.node->is_leader();
  const raft::NodeStatus status = leads ? local_.node->GetStatus() : raft::NodeStatus();
  if (status.term != tenure_.term)
    tenure_ = {.term = status.term, .first_index = status.last_index};
  return leads;
}

Snapshot Balancer::TakeSnapshot() const {
  return {.now_ms = local_.NowMs(),
          .directory = local_.store->state()->directory,
          .reports = sources_.reports(),
          .spares = tenure_.spares};
}

template <typename Reply>
rpc::Done<Reply> Balancer::InTenure(rpc::Done<Reply> task) {
  return [this, term = tenure_.term, task = std::move(task)](Result<Reply> reply) {
    thread_.Post([this, term, task, reply = std::move(reply)] {
      if (term == tenure_.term) task(reply);
    });
  };
}

// Asks each spare for its state. Also sends each node its health score if that is below 100, so
// that the node can show it in its metrics.
void Balancer::Poll(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards) {
  tenure_.polled_ms = snapshot.now_ms;
  const std::vector<Spare>& spares = snapshot.directory.spares;
  std::erase_if(tenure_.spares, [&](const auto& known) {
    return std::ranges::count(spares, known.first, &Spare::address) == 0;
  });
  for (const Spare& spare : spares) {
    local_.bus->Call({spare.address}, kSpareState, {},
                     InTenure<SpareState>([this, address = spare.address](const auto& reply) {
                       tenure_.spares[address] = SpareStateOf(reply);
                     }));
  }
  for (const ShardSurvey& shard : shards) {
    for (const NodeSurvey& node : shard.nodes) {
      if (!node.reports() || node.health.score == 100) continue;
      (void)local_.bus->Call({node.info->address}, kTellScore, node.health.score);
    }
  }
}

void Balancer::Balance(Snapshot* snapshot, const std::vector<ShardSurvey>& shards,
                       const Policy& policy) {
  // Cache the slot sizes for kSizesHoldMs. Otherwise, in a cluster that cannot be balanced, every
  // planning round would fetch them again.
  if (snapshot->now_ms - tenure_.sizes_ms > kSizesHoldMs) {
    tenure_.sizes.clear();
    tenure_.sizes_ms = snapshot->now_ms;
  }
  std::erase_if(tenure_.sizes, [snapshot](const auto& sizes) {
    return sizes.second.slots != snapshot->directory.slots.SlotsOf(sizes.first);
  });
  snapshot->sizes.swap(tenure_.sizes);
  const Decision decision = Decide(snapshot, shards, policy);
  snapshot->sizes.swap(tenure_.sizes);

  if (decision.balanced) tenure_.history.NoteBalanced();
  if (std::exchange(tenure_.obstacle, decision.obstacle) != decision.obstacle &&
      !decision.obstacle.empty()) {
    KIWI_LOG(kInfo, "the balancer waits reason=\"{}\"", decision.obstacle);
  }
  // An operator may have turned the balancer off while Decide was fetching slot sizes.
  if (decision.action && local_.store->state()->directory.balancing) Begin(*decision.action);
}

// Plans the next action, fetching slot sizes on demand. The loop terminates because each shard's
// sizes are fetched at most once.
Decision Balancer::Decide(Snapshot* snapshot, const std::vector<ShardSurvey>& shards,
                          const Policy& policy) {
  // Plan nothing while a shard is down: it may be about to be recovered, and moving slots would
  // interfere.
  for (const ShardSurvey& shard : shards) {
    if (shard.Leader() == nullptr)
      return {.obstacle = ShardName(shard.info->id) + " does not serve"};
  }
  while (true) {
    Decision decision = PlanNext(*snapshot, shards, tenure_.history, policy);
    if (decision.needs_sizes == kNoShard) return decision;
    const Status fetched = FetchSizes(decision.needs_sizes, snapshot);
    if (!fetched.ok()) return {.obstacle = std::string(fetched.message())};
  }
}

Status Balancer::FetchSizes(ShardId shard, Snapshot* snapshot) {
  Result<SlotSizes> sizes = local_.CallLeader(shard, kSlotSizes);
  if (!sizes.ok()) {
    return {StatusCode::kBusy, fmt::format("cannot get the sizes of the slots of shard {}: {}",
                                           shard, sizes.status().message())};
  }
  snapshot->sizes[shard] = *std::move(sizes);
  return {};
}

// --- Actions ---

// Sends the action to the leader of the affected shard. Even an action that only changes the
// directory is sent there, so that the leader can check Action::members.
void Balancer::Begin(const Action& action) {
  KIWI_DCHECK(!tenure_.acting, "the balancer runs one action at a time");
  KIWI_LOG(kInfo, "the balancer acts action={} description=\"{}\"", action.name(),
           action.description);
  if (local_.store->state()->directory.Find(action.shard) == nullptr) return Finish(action, {});
  tenure_.acting = true;
  local_.router->Call(action.shard, kCarryOut, action,
                      InTenure<rpc::Nothing>(
                          [this, action](const auto& reply) { Finish(action, reply.status()); }));
}

void Balancer::Finish(const Action& action, Status status) {
  tenure_.acting = false;
  const std::optional<DirectoryChange> change = DirectoryChangeOf(action);
  if (status.ok() && change) status = local_.LogDurably(*change);
  tenure_.history.Note(action, status.ok(), local_.NowMs());
  // A migration that started successfully is counted later, when it ends.
  if (!status.ok() || action.kind != ActionKind::kMigrate) Count(action, status);
}

void Balancer::Count(const Action& action, const Status& status) {
  Counts& counts = counts_[static_cast<size_t>(action.kind)];
  ++(status.ok() ? counts.succeeded : counts.failed);
  if (status.ok()) return;
  KIWI_LOG(kWarn, "an action of the balancer has failed action={} description=\"{}\" error=\"{}\"",
           action.name(), action.description, status.message());
}

// --- Requests of operators ---

// All questions are idempotent, so a call with an unknown outcome returns kBusy to make the caller
// retry.
Result<BalancerAnswer> Balancer::Ask(BalancerQuestion question) {
  if (!local_.store->state()->sharded())
    return Status(StatusCode::kInvalidArgument, "this cluster has no shards");
  Result<BalancerAnswer> reply = local_.CallLeader(kFirstShard, kAskBalancer, question);
  const StatusCode code = reply.status().code();
  if (code != StatusCode::kNotLeader && code != StatusCode::kNetwork &&
      code != StatusCode::kUnknownOutcome && code != StatusCode::kUnavailable) {
    return reply;
  }
  return Status(StatusCode::kBusy, "the first shard's leader has not answered: " +
                                       std::string(reply.status().message()));
}

Result<BalancerAnswer> Balancer::Answer(BalancerQuestion question) {
  if (!Leads()) return Status(StatusCode::kBusy, "the first shard is changing its leader");
  switch (question) {
    case BalancerQuestion::kHealth:
      return BalancerAnswer{.nodes = ListHealth()};
    case BalancerQuestion::kPlan:
      return BalancerAnswer{.steps = Plan()};
    case BalancerQuestion::kMigrations: {
      KIWI_ASSIGN_OR_RETURN(auto steps, PlanMigrations());
      return BalancerAnswer{.steps = std::move(steps)};
    }
    case BalancerQuestion::kSpares:
      return BalancerAnswer{.spares = ListSpares()};
  }
  return Status(StatusCode::kInvalidArgument, "the first shard's leader does not know the request");
}

std::vector<NodeHealth> Balancer::ListHealth() const {
  const Snapshot snapshot = TakeSnapshot();
  std::vector<NodeHealth> nodes;
  for (const ShardSurvey& shard : Survey(snapshot)) {
    for (const NodeSurvey& node : shard.nodes) {
      nodes.push_back({.shard = shard.info->id,
                       .node = node.info->id,
                       .address = node.info->address,
                       .host = node.report != nullptr ? node.report->vitals.host : "",
                       .zone = node.report != nullptr ? node.report->vitals.zone : "",
                       .score = node.health.score,
                       .reason = node.health.reason});
    }
  }
  return nodes;
}

std::vector<PlanStep> Balancer::Plan() {
  Snapshot snapshot = TakeSnapshot();
  Policy policy = sources_.policy();
  policy.rest_ms = 0;
  const Decision decision = Decide(&snapshot, Survey(snapshot), policy);
  std::vector<PlanStep> steps;
  if (!decision.obstacle.empty()) steps.push_back({"wait", decision.obstacle});
  if (decision.action) steps.insert(steps.begin(), StepOf(*decision.action));
  return steps;
}

Result<std::vector<PlanStep>> Balancer::PlanMigrations() {
  Snapshot snapshot = TakeSnapshot();
  for (const ShardInfo& shard : snapshot.directory.shards) {
    KIWI_RETURN_IF_ERROR(FetchSizes(shard.id, &snapshot));
  }
  KIWI_ASSIGN_OR_RETURN(const std::vector<Action> actions, PlanSlots(snapshot, sources_.policy()));
  std::vector<PlanStep> steps(actions.size());
  std::ranges::transform(actions, steps.begin(), StepOf);
  return steps;
}

std::vector<SpareStatus> Balancer::ListSpares() const {
  const auto state = local_.store->state();
  std::vector<SpareStatus> spares;
  for (const Spare& spare : state->directory.spares) {
    const auto known = tenure_.spares.find(spare.address);
    const SpareState answer = known != tenure_.spares.end()
                                  ? known->second
                                  : SpareState{.refusal = "it has not been asked yet"};
    spares.push_back({.spare = spare,
                      .host = answer.vitals.host,
                      .zone = answer.vitals.zone,
                      .problem = spare.shard == kNoShard ? ProblemOf(answer) : ""});
  }
  return spares;
}

// --- HealthCache ---

namespace {

constexpr int64_t kHealthQuestionMs = 1000;
constexpr int64_t kHealthValidNs = 6'000'000'000;

}  // namespace

std::vector<NodeHealth> HealthCache::Read() {
  const int64_t now_ns = local_.clock->MonotonicNs();
  std::vector<NodeHealth> nodes;
  {
    MutexLock lock(mu_);
    if (now_ns < valid_until_ns_) nodes = nodes_;
    if (now_ns < next_question_ns_) return nodes;
    next_question_ns_ = now_ns + kHealthQuestionMs * 1'000'000;
  }
  Ask();
  return nodes;
}

void HealthCache::Ask() {
  auto on_reply = [this](Result<BalancerAnswer> answer) {
    if (!answer.ok()) return;
    MutexLock lock(mu_);
    nodes_ = std::move(answer->nodes);
    valid_until_ns_ = local_.clock->MonotonicNs() + kHealthValidNs;
  };
  local_.router->Call(kFirstShard, kAskBalancer.Within(kHealthQuestionMs * 1ms),
                      BalancerQuestion::kHealth, std::move(on_reply));
}

}  // namespace kiwi::shards
