#include "cluster/shards/core/report.h"

#include <tuple>

#include "base/fields.h"
#include "base/hash.h"

namespace kiwi::shards {

// --- SummaryTable ---

void SummaryTable::Note(const ShardSummary& summary, int64_t now_ms) {
  Entry& known = entries_[summary.id];
  if (summary.term < known.summary.term && (!summary.ok || known.alive(now_ms))) return;
  known = {.summary = summary, .heard_ms = now_ms};
}

void SummaryTable::Confirm(int64_t now_ms) {
  for (auto& [id, entry] : entries_) {
    if (entry.alive(now_ms)) entry.heard_ms = now_ms;
  }
}

ShardSummary SummaryTable::Of(ShardId id, int64_t now_ms) const {
  ShardSummary summary;
  if (const auto known = entries_.find(id); known != entries_.end()) {
    summary = known->second.summary;
    summary.ok = known->second.alive(now_ms);
  }
  summary.id = id;
  return summary;
}

std::vector<ShardSummary> SummaryTable::List(const Directory& directory, int64_t now_ms) const {
  std::vector<ShardSummary> table;
  table.reserve(directory.shards.size());
  for (const ShardInfo& shard : directory.shards) table.push_back(Of(shard.id, now_ms));
  return table;
}

uint64_t TableDigest(std::vector<ShardSummary> table) {
  for (ShardSummary& summary : table) summary.keys = summary.bytes = 0;
  return Hash64(Encode(table), 0);
}

// --- ReportExchange ---

namespace {

// How often a node fetches the key and byte counts of all shards: the period is this value times
// the number of shards, so that a node's traffic does not grow with the cluster.
constexpr int64_t kSizesPeriodMsPerShard = 100;

ShardSummary SummaryOf(const Report& leader) {
  return {.id = leader.shard,
          .term = leader.term,
          .leader = leader.node,
          .ok = true,
          .failed = leader.failed,
          .migrating = leader.migrating,
          .keys = leader.keys,
          .bytes = leader.bytes,
          .archived = leader.archived};
}

bool KnowsMore(const Directory& own, const Directory& other) {
  SlotMap slots = other.slots;
  slots.Merge(own.slots);
  return own.version > other.version || own.last_id > other.last_id || slots != other.slots;
}

}  // namespace

void ReportExchange::SetOwn(Report own, const Directory& directory, int64_t now_ms) {
  own.directory_digest = own_.directory_digest;
  if (directory != directory_) {
    directory_ = directory;
    own.directory_digest = Hash64(Encode(directory), 0);
    std::erase_if(reports_, [&](const auto& kept) {
      const ShardInfo* const shard = directory.Find(kept.first.first);
      return shard == nullptr || shard->FindNode(kept.first.second) == nullptr;
    });
  }

  const auto news = [](const Report& r) {
    return std::tie(r.leader, r.directory_digest, r.migrating, r.serves);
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
  if (own_.leads() && own_.serves && link.digest != own_.directory_digest)
    report.directory = directory_;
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
  // A leader accepts leader tables only from lower-numbered shards. Otherwise two leaders could
  // keep telling each other that a third, dead leader is alive.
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
  if (own_.serves && report.leads() && report.directory_digest != own_.directory_digest &&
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
  if (!own_.leads() || !own_.serves || announced_term_ == own_.term) return std::nullopt;
  announced_term_ = own_.term;
  return own_;
}

void ReportExchange::OnAnnouncement(const Report& report, int64_t now_ms) {
  if (!report.leads() || report.shard == own_.shard || report.shard > directory_.last_id) return;
  table_.Note(SummaryOf(report), now_ms);
  links_[report.shard].due = true;
}

void ReportExchange::Learn(Report report, int64_t now_ms) {
  if (!report.serves) return;
  // Map all unknown shards to kNoShard, so that they cannot make directories_ and links_ grow
  // without bound.
  const ShardId sender = report.shard <= directory_.last_id ? report.shard : kNoShard;
  if (report.directory) {
    directories_[sender] = *std::exchange(report.directory, std::nullopt);
    // Postpone the next report to this sender, to leave time to log its directory. A report sent
    // now would carry this node's old directory back.
    links_[sender].sent_ms = now_ms;
  }
  if (sender == kNoShard) return;

  const ShardInfo* const listed = directory_.Find(sender);
  if (report.leads()) {
    links_[sender].digest = report.directory_digest;
    table_.Note(SummaryOf(report), now_ms);
  }
  if (listed == nullptr || listed->FindNode(report.node) == nullptr) return;
  const std::pair key(sender, report.node);
  reports_[key] = {.report = std::move(report), .received_ms = now_ms};
}

std::vector<DirectoryChange> ReportExchange::TakeChanges() {
  std::vector<DirectoryChange> changes;
  for (auto& [id, directory] : std::exchange(directories_, {}))
    changes.emplace_back(MergeDirectory{std::move(directory)});
  return changes;
}

std::vector<ReceivedReport> ReportExchange::Reports(int64_t now_ms) const {
  std::vector<ReceivedReport> reports;
  reports.reserve(reports_.size());
  for (const auto& [node, kept] : reports_)
    reports.push_back({.report = kept.report, .age_ms = now_ms - kept.received_ms});
  return reports;
}

}  // namespace kiwi::shards
