#include "shard/core/report_exchange.h"

#include <tuple>

#include "base/hash.h"
#include "shard/core/codec.h"

namespace kiwi::shard {
namespace {

// A node asks for the sizes of all shards once in so many milliseconds for each shard. So the traffic of a
// node does not grow with the number of shards.
constexpr int64_t kSizesPeriodMsPerShard = 100;

ShardSummary SummaryOf(const Report& leader) {
  return {.id = leader.shard,
          .term = leader.term,
          .leader = leader.node,
          .ok = true,
          .failed = leader.failed,
          .migrating = leader.migrating,
          .keys = leader.keys,
          .bytes = leader.bytes};
}

bool IsListedAs(const Directory& directory, ShardInfo members) {
  const ShardInfo* const listed = directory.Find(members.id);
  if (listed != nullptr) members.draining = listed->draining;
  return listed == nullptr || *listed == members;
}

bool KnowsMore(const Directory& own, const Directory& other) {
  SlotMap slots = other.slots;
  slots.Merge(own.slots);
  return own.version > other.version || own.last_id > other.last_id || slots != other.slots;
}

}  // namespace

void ReportExchange::SetOwn(Report own, const Directory& directory, int64_t now_ms) {
  if (own_.shard == kNoShard) started_ms_ = now_ms;
  own.directory_version = directory.version;
  own.directory_digest = own_.directory_digest;
  if (directory != directory_) {
    directory_ = directory;
    own.directory_digest = Hash64(Encode(directory), 0);
    std::erase_if(reports_, [&](const auto& kept) {
      const ShardInfo* const shard = directory.Find(kept.first.first);
      return shard == nullptr || shard->FindNode(kept.first.second) == nullptr;
    });
  }
  if (own.members && (!own.leads() || IsListedAs(directory, *own.members))) own.members.reset();

  const auto news = [](const Report& r) {
    return std::tie(r.leader, r.directory_digest, r.migrating, r.members);
  };
  if (news(own) != news(own_)) {
    for (auto& [id, link] : links_) link.due = true;
  }
  if (own.term != own_.term || !own.leads()) reports_.clear();
  own_ = std::move(own);
  if (own_.leads()) Learn(own_, now_ms);
}

std::vector<ReportExchange::Outgoing> ReportExchange::TakeDue(int64_t now_ms) {
  std::vector<Outgoing> out;
  for (const ShardInfo& hub : directory_.shards) {
    if (hub.id == own_.shard && own_.leads()) break;
    SendIfDue(hub.id, kReportPeriodMs, now_ms, &out);
    if (links_[hub.id].answers) break;
  }
  if (!keeps_directory()) return out;
  for (const ShardInfo& shard : directory_.shards) {
    if (shard.id != own_.shard && links_[shard.id].digest != own_.directory_digest)
      SendIfDue(shard.id, kLeaderSilenceMs, now_ms, &out);
  }
  return out;
}

void ReportExchange::SendIfDue(ShardId to, int64_t period_ms, int64_t now_ms,
                               std::vector<Outgoing>* out) {
  Link& link = links_[to];
  if (link.busy || (!link.due && now_ms - link.sent_ms < period_ms)) return;
  link.due = false;
  link.busy = true;
  link.sent_ms = now_ms;

  Report report = own_;
  if (own_.leads() && link.digest != own_.directory_digest) report.directory = directory_;
  const auto shards = static_cast<int64_t>(directory_.shards.size());
  if (link.answers && now_ms - sizes_asked_ms_ >= shards * kSizesPeriodMsPerShard) {
    sizes_asked_ms_ = now_ms;
  } else {
    report.table_digest = TableDigest(table_.List(directory_, now_ms));
  }
  out->push_back({.to = to, .report = std::move(report)});
}

void ReportExchange::OnReply(ShardId from, std::optional<ReportReply> reply, int64_t now_ms) {
  Link& link = links_[from];
  link.busy = false;
  link.answers = reply.has_value();
  if (!reply) return;
  link.digest = reply->directory_digest;
  if (reply->directory && own_.leads()) directories_[from] = *std::move(reply->directory);
  // A leader takes tables only from shards with lower numbers. Otherwise two leaders could keep telling each
  // other that a dead leader is alive.
  if (own_.leads() && from >= own_.shard) return;
  if (reply->table.empty()) table_.Confirm(now_ms);
  for (const ShardSummary& summary : reply->table) {
    const bool knows_better = summary.id == own_.shard && own_.leads();
    if (summary.id <= directory_.last_id && !knows_better) table_.Note(summary, now_ms);
  }
}

std::optional<ReportReply> ReportExchange::OnReport(Report report, int64_t now_ms) {
  if (!own_.leads()) return std::nullopt;
  ReportReply reply;
  reply.directory_digest = own_.directory_digest;
  if (report.leads() && report.directory_digest != own_.directory_digest &&
      (!report.directory || KnowsMore(directory_, *report.directory))) {
    reply.directory = directory_;
  }
  const bool wants_table = !report.leads() || report.shard > own_.shard;
  const uint64_t known = report.table_digest;
  if (report.shard != own_.shard || !report.leads()) Learn(std::move(report), now_ms);
  if (!wants_table) return reply;
  reply.table = table_.List(directory_, now_ms);
  if (TableDigest(reply.table) == known) reply.table.clear();
  return reply;
}

std::optional<Report> ReportExchange::TakeAnnouncement() {
  if (!own_.leads() || announced_term_ == own_.term) return std::nullopt;
  announced_term_ = own_.term;
  return own_;
}

void ReportExchange::OnAnnouncement(const Report& report, int64_t now_ms) {
  if (!report.leads() || report.shard == own_.shard || report.shard > directory_.last_id ||
      !Believes(report, now_ms)) {
    return;
  }
  table_.Note(SummaryOf(report), now_ms);
  links_[report.shard].due = true;
}

// A recovered or restored shard has a new cluster id. It takes the place of the listed cluster only while
// that is silent, so that a copy made from a backup cannot displace a running shard.
bool ReportExchange::Believes(const Report& report, int64_t now_ms) const {
  if (report.shard == own_.shard) return report.cluster_id == own_.cluster_id;
  const ShardInfo* const listed = directory_.Find(report.shard);
  if (listed == nullptr || listed->cluster_id == report.cluster_id) return true;
  return now_ms - started_ms_ > kLeaderSilenceMs && !table_.Of(report.shard, now_ms).ok;
}

void ReportExchange::Learn(Report report, int64_t now_ms) {
  if (!Believes(report, now_ms)) return;
  // All unknown shards share one place, which bounds the map.
  const ShardId sender = report.shard <= directory_.last_id ? report.shard : kNoShard;
  if (report.directory) {
    directories_[sender] = *std::exchange(report.directory, std::nullopt);
    // A report that left before the change is logged would carry the old directory back.
    links_[sender].sent_ms = now_ms;
  }
  if (sender == kNoShard) return;

  const ShardInfo* const listed = directory_.Find(sender);
  if (report.leads()) {
    links_[sender].digest = report.directory_digest;
    // A cluster that replaces the listed one stays out of the table. Otherwise Believes would take the listed
    // cluster for alive, and reject the next report of the new one.
    const bool replaces = listed != nullptr && listed->cluster_id != report.cluster_id;
    if (!replaces || sender == own_.shard) table_.Note(SummaryOf(report), now_ms);
    const bool current = replaces || table_.Of(sender, now_ms).term == report.term;
    if (keeps_directory() && current && report.members && report.members->id == sender)
      members_[sender] = *report.members;
  }
  if (listed == nullptr || listed->FindNode(report.node) == nullptr) return;
  const std::pair key(sender, report.node);
  reports_[key] = {.report = std::move(report), .received_ms = now_ms};
}

std::vector<DirectoryChange> ReportExchange::TakeChanges() {
  std::vector<DirectoryChange> changes;
  for (auto& [id, directory] : std::exchange(directories_, {}))
    changes.emplace_back(MergeDirectory{std::move(directory)});
  for (auto& [id, members] : std::exchange(members_, {}))
    changes.emplace_back(UpdateShard{std::move(members)});
  return changes;
}

std::vector<ReceivedReport> ReportExchange::Reports(int64_t now_ms) const {
  std::vector<ReceivedReport> reports;
  reports.reserve(reports_.size());
  for (const auto& [node, kept] : reports_)
    reports.push_back({.report = kept.report, .age_ms = now_ms - kept.received_ms});
  return reports;
}

}  // namespace kiwi::shard
