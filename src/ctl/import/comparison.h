// Compares the source with Kiwi while the source still takes writes.
//
// The first round reads all keys. The feeds note each key that changes meanwhile, and the next
// round reads only those. So the rounds get shorter, and the last one, for which writes have
// stopped, depends on the rate of writes and not on the number of keys.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "base/clock.h"
#include "ctl/import/key_state.h"
#include "ctl/import/pipeline.h"
#include "ctl/import/report.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// The keys that the next round must compare.
struct ChangedKeys {
  void Add(uint64_t db, std::string_view key) {
    if (!all) keys.emplace(db, key);
  }
  bool empty() const { return !all && keys.empty(); }

  bool all = true;
  std::set<DbKey> keys = {};
};

// Reports each difference once. Not thread-safe.
class Comparison {
 public:
  struct Options {
    KeyReadOptions reads;  // For the source.
    bool lists_libraries = false;
    // Set if the feeds note every write. A key that differs although no write was noted can then be
    // reported at once, and need not wait for the last round.
    bool notes_all_writes = false;
    // Brings Kiwi up to the source's state at the time of the call.
    std::function<Status()> catch_up;
    // Forwards some changes. Called between the pages of all rounds but the last.
    std::function<Status()> step;
  };

  // The pointers must outlive the comparison.
  Comparison(Queryable* source, ShardedPipeline* kiwi, ChangedKeys* changed, Options options,
             ImportReport* report, Clock* clock);

  // Compares the changed keys. Returns kNetwork if the connection to the source broke; the round
  // can then be repeated.
  Status RunRound();
  // Compares the changed keys and the function libraries, and prints the result. The source must
  // take no writes, and Kiwi must have caught up.
  Status RunLastRound();

 private:
  Status Compare(const ChangedKeys& due);
  Status CompareAll();
  Status ComparePage(uint64_t db, const Keys& keys, uint64_t whole_bytes_max);
  Status CompareValues(uint64_t db, const Keys& keys);
  Status CompareOutline(uint64_t db, const std::string& key);
  // Describes how the key differs, or returns an empty string.
  Result<std::string> Judge(const DbKey& key, const KeyState& theirs, KeyState ours);
  Status CompareLibraries();
  Status EndPage(size_t keys);
  void ReportKey(const DbKey& key, const std::string& difference);

  Queryable* const source_;
  ShardedPipeline* const kiwi_;
  ChangedKeys* const changed_;
  const Options options_;
  ImportReport* const report_;
  Clock* const clock_;
  bool last_ = false;
  std::map<DbKey, std::string> suspects_;  // The differences that this round has found.
  std::set<DbKey> reported_;
  uint64_t read_keys_ = 0;
  int64_t shown_ns_ = 0;
};

}  // namespace kiwi::ctl
