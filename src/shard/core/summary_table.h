// Remembers who leads each shard, and since when the leader has been silent.
#pragma once

#include <cstdint>
#include <map>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/report.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

// A shard counts as failed if nothing was heard of its leader for so long.
inline constexpr int64_t kLeaderSilenceMs = 4000;

// Times are monotonic. The class is not thread-safe.
class SummaryTable {
 public:
  // Takes over a summary, unless a later term is known. An earlier term counts again once the later one's
  // leader is silent, because the terms of a restored shard go back.
  void Note(const ShardSummary& summary, int64_t now_ms);
  // Notes that all leaders that count as alive still are.
  void Confirm(int64_t now_ms);

  // Returns a summary without a leader for an unknown shard.
  ShardSummary Of(ShardId id, int64_t now_ms) const;
  // Returns a summary for each shard of the directory, in its order.
  std::vector<ShardSummary> List(const Directory& directory, int64_t now_ms) const;

 private:
  struct Entry {
    ShardSummary summary;
    int64_t heard_ms = 0;

    bool alive(int64_t now_ms) const { return summary.ok && now_ms - heard_ms <= kLeaderSilenceMs; }
  };

  std::map<ShardId, Entry> entries_;
};

// Returns a hash of the summaries that ignores their sizes, which change all the time.
uint64_t TableDigest(std::vector<ShardSummary> table);

}  // namespace kiwi::shard
