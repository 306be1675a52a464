#include "shard/core/summary_table.h"

#include "base/fields.h"
#include "base/hash.h"

namespace kiwi::shard {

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

}  // namespace kiwi::shard
