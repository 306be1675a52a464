// Chooses the keys that make room for others while maxmemory is exceeded, as maxmemory-policy says.
//
// The node that admits a write chooses, by the accesses that it has seen, and proposes the removal to the
// log before the write. So all nodes remove the same keys. A key that changes in between stays.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/random.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "request/admission/memory_budget.h"
#include "request/admission/removal.h"

namespace kiwi::request {

// Thread-safe.
class Evictor {
 public:
  struct Victims {
    std::vector<Removal> keys;
    uint64_t bytes = 0;      // counted as MemoryBudget::Freeing; the caller reports them as Freed
    bool exhausted = false;  // Memory is missing, but no key can be evicted.
  };

  // All outlive it.
  Evictor(keyspace::Keyspace* keyspace, const raft::Node* node, MemoryBudget* budget);

  // False: noeviction, or no limit.
  bool enabled() const;
  // Keys whose removal makes room for a write that adds `bytes`, and a little more, so that the next
  // writes need none. None if there is room already, or no key may go; fewer than needed if it would take
  // long: ask again once they are gone. Takes stripe locks and may wait; the caller holds none.
  Victims Choose(uint64_t bytes) KIWI_EXCLUDES(mu_);

 private:
  // A key that was compared. The more it scores, the earlier it goes.
  struct Candidate {
    uint64_t score = 0;
    Removal key;
    uint64_t bytes = 0;
  };

  // Element i is the number of evictable keys in the stripes 0 to i.
  using KeyTotals = std::array<uint64_t, keyspace::kStripeCount>;

  KeyTotals CountEvictable(keyspace::EvictionPolicy policy) const;
  bool SampleStripe(keyspace::EvictionPolicy policy, const KeyTotals& totals) KIWI_REQUIRES(mu_);
  void Consider(Candidate candidate) KIWI_REQUIRES(mu_);

  keyspace::Keyspace* const keyspace_;
  const raft::Node* const node_;
  MemoryBudget* const budget_;

  Mutex mu_;
  Random random_ KIWI_GUARDED_BY(mu_);
  // The best of all that were compared, by ascending score: so few samples find old keys.
  std::vector<Candidate> pool_ KIWI_GUARDED_BY(mu_);
  keyspace::EvictionPolicy pool_policy_ KIWI_GUARDED_BY(mu_) =
      keyspace::EvictionPolicy::kNoEviction;
};

}  // namespace kiwi::request
