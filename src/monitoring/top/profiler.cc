#include "monitoring/top/profiler.h"

#include <algorithm>
#include <utility>

#include "base/display.h"
#include "base/log.h"
#include "base/text.h"
#include "cluster/shards/node/store.h"
#include "engine/engine.h"

namespace kiwi::monitoring {
namespace {

constexpr rpc::Method<rpc::Nothing, TopReport> kTopOfNode{"top.node", 2s};
constexpr rpc::Method<rpc::Nothing, TopReport> kTopOfShard{"top.shard", 2s, rpc::kLeaderOnly};
constexpr rpc::Method<HotKeysRequest, std::optional<HotKeys>> kHotKeys{"top.hot-keys", 1s};

constexpr int64_t kSecondNs = 1'000'000'000;
constexpr int64_t kWantedNs = 10 * kSecondNs;
constexpr int64_t kAnswerAgeNsMax = 4 * kSecondNs;

}  // namespace

Profiler::Profiler(const membership::LocalNode& local, request::CommandRecorder* recorder,
                   peers::PeerCalls* peers, const CommandLog* slow_log,
                   const UserRates::Sources& users)
    : local_(local),
      peers_(*peers),
      slow_log_(*slow_log),
      calls_(recorder, local.clock),
      users_(users) {
  peers_.Serve(kTopOfNode, [this] { return *Ask(kNode); }, peers_.service());
  peers_.Serve(
      kHotKeys, [this](const HotKeysRequest& request) { return RunHotKeysHere(request); },
      peers_.service());
}

void Profiler::JoinShards(const shards::LocalShard& shard) {
  shard_ = shard;
  shard.bus->Serve(kTopOfShard, [this] { return *Ask(kShard); }, peers_.service());
}

std::shared_ptr<const TopReport> Profiler::Ask(Scope scope) {
  std::shared_ptr<const TopReport> latest;
  {
    MutexLock lock(mu_);
    std::fill_n(wanted_until_ns_.begin(), scope + 1, local_.clock->MonotonicNs() + kWantedNs);
    latest = latest_[scope];
  }
  if (latest != nullptr) return latest;
  if (const Status started = thread_.StartLoop([this] { Run(); }); !started.ok())
    KIWI_LOG(kWarn, "cannot sample keys and calls error=\"{}\"", started.message());
  thread_.Wake();
  return std::make_shared<const TopReport>();
}

bool Profiler::Wanted(Scope scope) const {
  MutexLock lock(mu_);
  return local_.clock->MonotonicNs() < wanted_until_ns_[scope];
}

void Profiler::Run() {
  int64_t refresh_ns = 0;
  for (runtime::Duration pause = {}; thread_.Sleep(pause);) {
    pause = Scan();
    // The thread may sleep for good only after a Refresh that has withdrawn the reports, because
    // Ask wakes it only if there is none.
    const bool wanted = Wanted(kNode);
    if (const int64_t now_ns = local_.clock->MonotonicNs(); now_ns >= refresh_ns || !wanted) {
      Refresh();
      refresh_ns = now_ns + kSecondNs;
    }
    pause = wanted || Wanted(kNode)
                ? std::min(pause, (refresh_ns - local_.clock->MonotonicNs()) * 1ns)
                : runtime::Service::kNever;
  }
}

runtime::Duration Profiler::Scan() {
  constexpr int64_t kSliceNs = 2'000'000;
  constexpr int kPausePerSlice = 24;
  const int64_t begin_ns = local_.clock->MonotonicNs();
  if (!Wanted(kShard)) {
    scan_.reset();
    finished_scan_.reset();
    next_scan_ns_ = 0;
  } else if (!scan_ && begin_ns >= next_scan_ns_) {
    scan_.emplace(&local_.engine->keyspace());
  }
  if (!scan_) return runtime::Service::kNever;
  while (!scan_->done() && local_.clock->MonotonicNs() - begin_ns < kSliceNs) scan_->Step();
  if (scan_->done()) {
    finished_scan_ = std::exchange(scan_, std::nullopt);
    next_scan_ns_ = begin_ns + kSecondNs;
  }
  return kSliceNs * kPausePerSlice * 1ns;
}

void Profiler::Refresh() {
  std::array<std::shared_ptr<const TopReport>, kScopes> latest;
  TopReport report;
  if (Wanted(kNode)) {
    report = DescribeNode();
    latest[kNode] = std::make_shared<const TopReport>(report);
  } else {
    calls_.EndRates();
    users_.End();
  }
  if (Wanted(kShard)) {
    if (finished_scan_ || scan_) (finished_scan_ ? *finished_scan_ : *scan_).Describe(&report);
    AddMembers(&report);
    latest[kShard] = std::make_shared<const TopReport>(report);
  }
  if (Wanted(kCluster)) {
    AddShards(&report);
    latest[kCluster] = std::make_shared<const TopReport>(std::move(report));
  }
  MutexLock lock(mu_);
  if (latest[kShard] == nullptr) answers_.clear();
  latest_ = std::move(latest);
}

TopReport Profiler::DescribeNode() {
  constexpr size_t kSlowCallsMax = 128;
  constexpr int64_t kSlowAgeSMax = 600;
  TopReport report;
  calls_.Describe(&report);
  users_.Describe(local_.clock->MonotonicNs(), &report);
  for (const CommandLogEntry& entry : slow_log_.Newest(kSlowCallsMax)) {
    if (local_.clock->WallMs() / 1000 - entry.unix_s > kSlowAgeSMax) break;
    report.slow.push_back({entry.unix_s, entry.amount, NameOf(local_.node().id()),
                           QuoteText(AsciiLower(entry.args.front())), entry.client_address,
                           entry.user});
  }
  KeepLargest(&report.slow, kShownRowsMax, &SlowRow::us);
  return report;
}

std::string Profiler::NameOf(raft::NodeId node) const {
  const shards::ShardId shard = shard_ ? shard_->store->state()->id : shards::kNoShard;
  return (shard != shards::kNoShard ? shards::ShardName(shard) + " " : "") +
         local_.node().membership().NameOf(node);
}

void Profiler::AddMembers(TopReport* report) {
  for (const raft::Member& member : local_.node().membership().members) {
    if (member.id == local_.node().id()) continue;
    AddAnswer(NameOf(member.id), &TopReport::AddMember, report);
    peers_.Call(member.id, kTopOfNode, {}, Keep(NameOf(member.id)));
  }
}

void Profiler::AddShards(TopReport* report) {
  if (!shard_) return;
  const std::shared_ptr<const shards::ShardState> state = shard_->store->state();
  for (const shards::ShardInfo& shard : state->directory.shards) {
    if (shard.id == state->id) continue;
    AddAnswer(shards::ShardName(shard.id), &TopReport::AddShard, report);
    shard_->router->Call(shard.id, kTopOfShard, {}, Keep(shards::ShardName(shard.id)));
  }
}

rpc::Done<TopReport> Profiler::Keep(std::string name) {
  return [this, sender = std::move(name)](Result<TopReport> answer) {
    if (!answer.ok()) return;
    MutexLock lock(mu_);
    answers_[sender] = {local_.clock->MonotonicNs(), *std::move(answer)};
  };
}

void Profiler::AddAnswer(const std::string& name, void (TopReport::*add)(const TopReport&),
                         TopReport* report) {
  std::optional<Answer> answer;
  {
    MutexLock lock(mu_);
    if (const auto kept = answers_.find(name); kept != answers_.end()) answer = kept->second;
  }
  if (answer && local_.clock->MonotonicNs() - answer->received_ns < kAnswerAgeNsMax)
    return (report->*add)(answer->report);
  report->missing.push_back(name);
}

// --- HOTKEYS ---

std::optional<HotKeys> Profiler::RunHotKeysHere(const HotKeysRequest& request) {
  std::optional<HotKeys> before = calls_.ReadSession();
  if (request.verb == HotKeysRequest::Verb::kStart) calls_.StartSession(request.options);
  if (request.verb == HotKeysRequest::Verb::kStop) calls_.StopSession();
  if (request.verb == HotKeysRequest::Verb::kReset) calls_.ResetSession();
  return before;
}

std::optional<HotKeys> Profiler::RunHotKeys(const HotKeysRequest& request) {
  std::optional<HotKeys> session = RunHotKeysHere(request);
  if (!peers_.any()) return session;
  peers::Round<std::optional<HotKeys>> round = peers_.CallAll(kHotKeys, request);
  if (!round.ended.Wait(local_.runtime()->Never(local_.runtime()->stopping())).ok()) return session;
  for (const auto& [id, other] : round.outcome->replies) {
    if (other && session) session->Add(*other);
    if (!session) session = other;
  }
  return session;
}

}  // namespace kiwi::monitoring
