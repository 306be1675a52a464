#include "shard/directory/reporter.h"

#include <numeric>
#include <optional>

#include "base/fields.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kReporterTickMs = 100;  // A new leader is noticed within this time.
constexpr int64_t kReportTimeoutMs = kReportPeriodMs;

}  // namespace

Reporter::Reporter(const LocalShard& local, commands::ClusterView* cluster,
                   std::function<void()> on_changes)
    : local_(local), cluster_(*cluster), on_changes_(std::move(on_changes)) {
  local_.store->Subscribe([this] { thread_.Wake(); });
  local_.bus->HandleOnLeader(
      Method::kReport,
      [this](const std::string& request, const Bus::Reply& reply) { reply(OnReport(request)); });
  local_.bus->Handle(Method::kAnnounce,
                     [this](const std::string& request, const Bus::Reply& reply) {
                       reply(OnAnnouncement(request));
                     });
}

Status Reporter::Start() {
  return thread_.Start("kiwi-report", kReporterTickMs, [this] { Tick(); });
}

std::vector<ShardSummary> Reporter::Summaries(const Directory& directory) const {
  MutexLock lock(mu_);
  return exchange_.table().List(directory, local_.NowMs());
}

std::vector<ReceivedReport> Reporter::Reports() const {
  MutexLock lock(mu_);
  return exchange_.Reports(local_.NowMs());
}

int64_t Reporter::FirstShardSilenceMs() const {
  MutexLock lock(mu_);
  return first_shard_heard_ms_ ? local_.NowMs() - *first_shard_heard_ms_ : 0;
}

std::vector<DirectoryChange> Reporter::TakeChanges() {
  MutexLock lock(mu_);
  return exchange_.TakeChanges();
}

void Reporter::Tick() {
  const std::shared_ptr<const ShardState> state = local_.store->state();
  if (!state->sharded()) return;
  if (reported_ == nullptr || local_.node->leader() != reported_leader_ ||
      local_.serves() != reported_serves_ ||
      local_.NowMs() - refreshed_ms_ >= kReportPeriodMs / 2 ||
      state->migrating() != reported_->migrating() ||
      (state != reported_ && state->directory != reported_->directory)) {
    RefreshOwn(state);
  }
  TellRouter(state->directory);

  std::optional<Report> announcement;
  std::vector<ReportExchange::Outgoing> due;
  bool has_changes = false;
  const bool keeps_directory = state->id == kFirstShard && local_.node->is_leader();
  {
    MutexLock lock(mu_);
    if (keeps_directory || !first_shard_heard_ms_) first_shard_heard_ms_ = local_.NowMs();
    announcement = exchange_.TakeAnnouncement();
    due = exchange_.TakeDue(local_.NowMs());
    has_changes = exchange_.has_changes();
  }
  if (announcement) Announce(*announcement, state->directory);
  for (const ReportExchange::Outgoing& outgoing : due) Send(outgoing);
  if (has_changes) on_changes_();
}

void Reporter::RefreshOwn(std::shared_ptr<const ShardState> state) {
  const raft::NodeStatus status = local_.node->GetStatus();
  if (status.leader == status.id) {
    // Other shards act on a leader's directory, so it must survive a power failure.
    if ((synced_ != nullptr && synced_->directory == state->directory) ||
        local_.waiter->AwaitSynced(kReportTimeoutMs).ok()) {
      synced_ = state;
    }
    if (synced_ == nullptr) return;
    state = synced_;
  }
  const commands::ClusterState roster = cluster_.Describe();
  Report own;
  own.shard = state->id;
  own.serves = reported_serves_ = local_.serves();
  own.node = status.id;
  own.term = status.term;
  own.leader = status.leader;
  for (const commands::ClusterNode& node : roster.nodes) {
    if (node.failed) own.failed.push_back(node.node);
  }
  own.keys = CountKeys();
  own.bytes = local_.keyspace->memory_bytes();
  own.migrating = state->migrating();
  if (vitals_) own.vitals = vitals_();

  reported_ = state;
  reported_leader_ = status.leader;
  refreshed_ms_ = local_.NowMs();
  MutexLock lock(mu_);
  exchange_.SetOwn(std::move(own), state->directory, refreshed_ms_);
}

// A busy stripe keeps its last count, so that a long command does not silence the node.
uint64_t Reporter::CountKeys() {
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock(*local_.keyspace, keyspace::StripeSet::Of(stripe),
                                    keyspace::LockMode::kShared, MayBlock::kNo);
    if (lock.held()) stripe_keys_[stripe] = local_.keyspace->CountKeys(stripe, /*expiring=*/false);
  }
  return std::accumulate(stripe_keys_.begin(), stripe_keys_.end(), uint64_t{0});
}

void Reporter::TellRouter(const Directory& directory) {
  for (const ShardSummary& summary : Summaries(directory)) {
    if (summary.ok) local_.router->NoteLeader(summary.id, summary.leader, summary.term);
  }
}

void Reporter::Announce(const Report& report, const Directory& directory) {
  const std::string request = Encode(report);
  for (const ShardInfo& shard : directory.shards) {
    if (shard.id == report.shard) continue;
    for (const NodeInfo& node : shard.nodes) {
      local_.bus->Call(node.address, Method::kAnnounce, request, kReportTimeoutMs,
                       [](const Result<std::string>&) {});
    }
  }
}

void Reporter::Send(const ReportExchange::Outgoing& outgoing) {
  auto on_reply = [this, to = outgoing.to](const Result<std::string>& bytes) {
    std::optional<ReportReply> reply = bytes.ok() ? Decode<ReportReply>(*bytes) : std::nullopt;
    MutexLock lock(mu_);
    if (reply && to == kFirstShard) first_shard_heard_ms_ = local_.NowMs();
    exchange_.OnReply(to, std::move(reply), local_.NowMs());
    thread_.Wake();
  };
  local_.router->CallLeader(outgoing.to, Method::kReport, Encode(outgoing.report), kReportTimeoutMs,
                            std::move(on_reply));
}

Result<std::string> Reporter::OnReport(const std::string& request) {
  KIWI_ASSIGN_OR_RETURN(Report report, DecodeMessage<Report>(request));
  MutexLock lock(mu_);
  const std::optional<ReportReply> reply = exchange_.OnReport(std::move(report), local_.NowMs());
  if (!reply || exchange_.has_changes()) thread_.Wake();
  if (!reply) return Status(StatusCode::kBusy, "this node has only just been elected");
  return Encode(*reply);
}

Result<std::string> Reporter::OnAnnouncement(const std::string& request) {
  KIWI_ASSIGN_OR_RETURN(const Report report, DecodeMessage<Report>(request));
  MutexLock lock(mu_);
  exchange_.OnAnnouncement(report, local_.NowMs());
  thread_.Wake();
  return std::string();
}

}  // namespace kiwi::shard
