#pragma once

#include <cstdint>
#include <map>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/report.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

// A shard counts as failed once its leader has been silent for this long.
inline constexpr int64_t kLeaderSilenceMs = 4000;

// Remembers who leads each shard, and when that leader was last heard. Not thread-safe. Times are
// monotonic.
class SummaryTable {
 public:
  // Stores a summary, unless a later term is known. An earlier term counts again once the later
  // one's leader is silent, because the terms of a restored shard go back.
  void Note(const ShardSummary& summary, int64_t now_ms);
  // Renews the last-heard time of all leaders that count as alive.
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
