// Evicts keys to keep maxmemory, following maxmemory-policy (decision 024).
//
// The node that admits writes chooses the victims from the accesses that it has seen, and logs
// their removal, so all nodes remove the same keys. A key that changes between the choice and the
// removal is kept.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <string>
#include <unordered_set>
#include <vector>

#include "base/mutex.h"
#include "base/random.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "request/admission/memory_budget.h"
#include "request/stats.h"

namespace kiwi::request {

// The class is thread-safe. Eviction may block on stripe locks, so the caller must hold none. The
// victims' bytes count as free as soon as their removal is proposed.
class Evictor {
 public:
  using OnReply = std::function<void(const std::string& reply)>;
  // Proposes an internal write, and calls `done` once with its reply.
  using Propose = std::function<void(int db, const std::vector<std::string>& args, OnReply done)>;
  struct Outcome {
    uint64_t bytes = 0;
    bool exhausted = false;  // Memory is missing, but no further key can be evicted.
  };

  // The arguments must outlive the evictor.
  Evictor(keyspace::Keyspace* keyspace, raft::Node* node, MemoryBudget* budget, Stats* stats,
          Propose propose);

  // Returns false if the policy is noeviction or maxmemory is 0.
  bool enabled() const;
  // Both return false unless the evictor is enabled.
  bool OverLimit() const;
  bool NearLimit() const;
  // Makes room for a write that adds `bytes`. If the data are far above the limit, it stops soon
  // after it has freed `bytes`.
  Outcome EvictFor(uint64_t bytes);
  // Evicts for about a millisecond, towards a mark below maxmemory. `expired_bytes` are already
  // being freed by expiry. `on_reply` gets the result of each record, on the thread that applies or
  // fails it. Returns true if more must be evicted. Call Node::Kick afterwards.
  bool EvictAhead(uint64_t expired_bytes, const OnReply& on_reply);

 private:
  // A sampled key. Those with higher scores are evicted first.
  struct Candidate {
    uint64_t score = 0;
    uint64_t bytes = 0;
    int db = 0;
    size_t name_begin = 0;  // An offset into names_.
    size_t name_size = 0;
  };
  // Element i is the number of evictable keys in the stripes 0 to i.
  using KeyTotals = std::array<uint64_t, keyspace::kStripeCount>;

  uint64_t limit() const;
  Outcome Evict(uint64_t bytes_min, uint64_t bytes_max, const OnReply& on_reply) KIWI_REQUIRES(mu_);
  KeyTotals CountEvictable(keyspace::EvictionPolicy policy) const;
  std::vector<Candidate> Sample(keyspace::EvictionPolicy policy, const KeyTotals& totals,
                                size_t count) KIWI_REQUIRES(mu_);
  // Proposes to evict the highest-scoring keys of a sample, up to about `bytes_max`. Returns their
  // size in bytes.
  uint64_t EvictWorst(keyspace::EvictionPolicy policy, const KeyTotals& totals, uint64_t bytes_max,
                      const OnReply& on_reply) KIWI_REQUIRES(mu_) KIWI_EXCLUDES(chosen_mu_);

  keyspace::Keyspace* const keyspace_;
  raft::Node* const node_;
  MemoryBudget* const budget_;
  Stats* const stats_;
  const Propose propose_;

  Mutex mu_;
  Random random_ KIWI_GUARDED_BY(mu_);
  std::string names_ KIWI_GUARDED_BY(mu_);  // The keys of the last sample.
  Mutex chosen_mu_;
  // Hashes of the keys whose eviction is in flight, so that no bytes count as free twice.
  std::unordered_set<uint64_t> chosen_ KIWI_GUARDED_BY(chosen_mu_);
};

}  // namespace kiwi::request
