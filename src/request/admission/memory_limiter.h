// Applies maxmemory to a command, a script or a transaction before it is logged. Apply never
// refuses a write for memory, because all nodes and every replay must get the same result.
//
// Without eviction, a write reserves the most that it can add. A cache reserves and evicts only for
// the bytes of the arguments, because the upper bound can be far too high. A write may then
// overshoot the limit, and eviction catches up. Once the writes in flight could together overshoot
// by as much as maxmemory, further such writes wait.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <utility>

#include "base/thresholds.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "request/admission/evictor.h"
#include "request/admission/memory_budget.h"
#include "request/batch.h"

namespace kiwi::request {

// The class is thread-safe. Only the owner of a batch may pass it in.
class MemoryLimiter {
 public:
  // The collaborators must outlive every call. `near_limit` is called often while a cache is nearly
  // full, and must not block.
  MemoryLimiter(keyspace::Keyspace* keyspace, raft::Node* node, Stats* stats,
                Evictor::Propose propose, std::function<void()> near_limit)
      : keyspace_(keyspace),
        node_(node),
        near_limit_(std::move(near_limit)),
        budget_(keyspace),
        evictor_(keyspace, node, &budget_, stats, std::move(propose)) {}

  // Reserves memory for the request, or for the queued commands if it is EXEC. Returns a step if
  // the request must run again later, for example after an eviction. Otherwise
  // `request.out_of_memory` says whether the reservation has failed.
  std::optional<Step> Reserve(Batch& batch, Request& request);
  // Reserves the bytes that a script is expected to add beyond its arguments, or kUnknownGrowth.
  // The script runs even if they do not fit, but later writes of its pipeline then wait for it.
  void Expect(Batch& batch, uint64_t bytes);
  // Releases the reservations of a pass that was applied or has failed.
  void Release(Batch& batch);
  // Returns true if the data and the reservations exceed the limit.
  bool Exceeded() { return limit_bytes() != 0 && !budget_.Take(limit_bytes(), 0); }

  // Returns maxmemory, which is 0 if there is no limit.
  uint64_t limit_bytes() const {
    return static_cast<uint64_t>(keyspace_->Get(&keyspace::KeyspaceOptions::maxmemory));
  }
  MemoryBudget& budget() { return budget_; }
  Evictor& evictor() { return evictor_; }

 private:
  struct Growth {
    uint64_t input_bytes = 0;  // The total length of the arguments.
    uint64_t bytes_max = 0;    // An upper bound, or commands::kUnknownGrowth.
    // The part of the bound that is nearly exact, because the arguments state the value's size.
    uint64_t demanded_bytes = 0;
    bool depends_on_keys = false;
  };

  Growth Estimate(const Batch& batch, const Request& request, bool read_keys) const;
  Growth EstimateQueue(const QueuedCommands& queue, bool read_keys) const;
  uint64_t GrowthNow(const commands::Command& command, commands::Args args, int db_index) const;
  bool NeverFits(const Growth& growth) const;
  uint64_t RequiredBytes(const Growth& growth) const;
  // A write that can add more than this would exceed the limit even on an empty server.
  uint64_t GrowthBytesMax() const { return std::max<uint64_t>(limit_bytes(), kSmallWriteBytes); }
  // `paid` means that keys were evicted for this very write, so the limit does not apply.
  bool TryReserve(Batch& batch, const Growth& growth, bool paid = false);
  bool IsBelowCeiling();
  std::optional<Step> EvictOrWait(Batch& batch, Request& request, const Growth& growth);

  keyspace::Keyspace* const keyspace_;
  const raft::Node* const node_;
  const std::function<void()> near_limit_;
  MemoryBudget budget_;
  Evictor evictor_;
  std::atomic<uint64_t> overshoot_bytes_{0};
  // See IsBelowCeiling. The ceiling is valid only for the maxmemory in ceiling_limit_.
  std::atomic<uint64_t> ceiling_bytes_{0};
  std::atomic<uint64_t> ceiling_limit_{0};
};

}  // namespace kiwi::request
