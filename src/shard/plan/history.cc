#include "shard/plan/history.h"

#include <algorithm>
#include <utility>

namespace kiwi::shard {
namespace {

constexpr int kDoublingsMax = 6;
// A report that arrives this soon after an action may have been written before it.
constexpr int64_t kReportTravelMs = 1000;

// Returns the report of the shard's leader if it was written after `since_ms`, or else null.
const Report* ReportSince(const std::vector<ShardSurvey>& shards, ShardId id, int64_t since_ms,
                          int64_t now_ms) {
  const auto shard = std::ranges::find(shards, id, [](const ShardSurvey& s) { return s.info->id; });
  const NodeSurvey* const leader = shard == shards.end() ? nullptr : shard->Leader();
  const bool newer =
      leader != nullptr && now_ms - leader->report_age_ms >= since_ms + kReportTravelMs;
  return newer ? leader->report : nullptr;
}

}  // namespace

void Attempts::Note(bool ok, int64_t now_ms) {
  last_ms = now_ms;
  failures = ok ? 0 : failures + 1;
}

int64_t Attempts::RestEndMs(const Policy& policy) const {
  return last_ms + (policy.rest_ms << std::min(failures, kDoublingsMax));
}

std::vector<History::Outcome> History::Observe(const Snapshot& snapshot,
                                               const std::vector<ShardSurvey>& shards) {
  const int64_t now_ms = snapshot.now_ms;
  // A pause of this process says nothing about the other nodes.
  const int64_t elapsed_ms = std::min(now_ms - last_ms_.value_or(now_ms), kSilentMs);
  last_ms_ = now_ms;
  observed_ms_ += elapsed_ms;
  for (const ShardSurvey& shard : shards) ObserveShard(shard, now_ms, elapsed_ms);

  std::vector<Outcome> outcomes;
  std::erase_if(begun_, [&](const Begun& begun) {
    const Report* const source = ReportSince(shards, begun.action.shard, begun.at_ms, now_ms);
    // Only a shard without slots can be removed, so its migration has succeeded.
    const bool removed = snapshot.directory.Find(begun.action.shard) == nullptr;
    if (!removed && (source == nullptr || source->migrating)) return false;
    outcomes.push_back({begun.action, removed || source->vitals.slots < begun.source_slots});
    return true;
  });
  for (const Outcome& outcome : outcomes) EndMigration(outcome.action, outcome.ok, now_ms);

  if (shards_.size() > shards.size()) {
    std::erase_if(shards_,
                  [&](const auto& s) { return snapshot.directory.Find(s.first) == nullptr; });
  }
  return outcomes;
}

void History::ObserveShard(const ShardSurvey& shard, int64_t now_ms, int64_t elapsed_ms) {
  ShardHistory& history = shards_[shard.info->id];
  const NodeSurvey* const leader = shard.Leader();
  if (leader != nullptr) {
    // A new leader may still be applying its log, so its sizes cannot be trusted at once. The
    // cooldown also lets an operator add several shards before slots begin to move.
    const bool elected = std::exchange(history.term, leader->report->term) != leader->report->term;
    if (elected || leader->report->migrating) history.migrations.last_ms = now_ms;
    history.slots = leader->report->vitals.slots;
  }

  std::erase_if(history.nodes, [&](const auto& node) { return shard.Find(node.first) == nullptr; });
  for (const NodeSurvey& node : shard.nodes) {
    NodeHistory& past = history.nodes[node.info->id];
    past.ill_ms = node.health.ill() ? past.ill_ms + elapsed_ms : 0;
    past.dead_ms = node.heard() ? 0 : past.dead_ms + (leader != nullptr ? elapsed_ms : 0);
  }
}

void History::Note(const Action& action, bool ok, int64_t now_ms) {
  ShardHistory& shard = shards_[action.shard];
  if (action.kind == ActionKind::kTransferLeader) {
    shard.transfers.Note(ok, now_ms);
    transferred_ms_ = now_ms;
  } else if (action.kind != ActionKind::kMigrate) {
    shard.replacements.Note(ok, now_ms);
  } else if (ok) {
    begun_.push_back({action, now_ms, shard.slots});
    shard.awaited = shards_[action.target].awaited = true;
    balancing_ = true;
  } else {
    EndMigration(action, false, now_ms);
  }
}

// It is not known which side has caused a failure, so both back off.
void History::EndMigration(const Action& action, bool ok, int64_t now_ms) {
  for (const ShardId id : {action.shard, action.target}) {
    shards_[id].migrations.Note(ok, now_ms);
    shards_[id].awaited = false;
  }
  if (!ok) shards_[action.shard].refused = action.slots;
}

const ShardHistory& History::Of(ShardId shard) const {
  static const ShardHistory kEmpty;
  const auto history = shards_.find(shard);
  return history == shards_.end() ? kEmpty : history->second;
}

NodeHistory History::Of(ShardId shard, uint64_t node) const {
  const auto& nodes = Of(shard).nodes;
  const auto history = nodes.find(node);
  return history == nodes.end() ? NodeHistory() : history->second;
}

}  // namespace kiwi::shard
