// Enforces maxmemory on a command, script or transaction before it is logged. The applier never
// refuses a write for lack of memory, because all nodes and every replay must get the same result.
//
// Without eviction, a write reserves an upper bound on the memory that it adds. With eviction, it
// reserves (and evicts) only as many bytes as its arguments take, because the upper bound can be
// far too high. Such a write may overshoot the limit, and eviction catches up afterwards. Once the
// possible overshoot of all writes in flight reaches the size of maxmemory itself, further writes
// that could overshoot must wait.
//
// Each node sees only its own reservations, so the leader checks forwarded writes again. With
// eviction, it holds them back while it is too full, and refuses them once nothing can be evicted.
//
// maxmemory-per-database works in the same way, with a MemoryBudget for each database. A write
// first reserves in the databases that it grows, so it evicts their keys before those of others.
// The leader does not check these limits again.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <bit>
#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/memory_limit.h"
#include "engine/internal_write.h"
#include "keyspace/keyspace.h"
#include "request/batch/batch.h"
#include "request/batch/stats.h"
#include "request/memory/database_usage.h"
#include "request/memory/hash_set.h"
#include "request/memory/pressure.h"
#include "request/memory/write_estimate.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::request {

// --- the budget ---
//
// Counts the bytes that admitted writes may still add to the keyspace, or to one database.
//
// Writes that are not applied yet must count, because ten writes that each fit may exceed the limit
// together.

// The class is thread-safe. All sizes are in bytes.
class MemoryBudget {
 public:
  explicit MemoryBudget(const keyspace::Keyspace* keyspace, std::optional<int> db = std::nullopt)
      : keyspace_(keyspace), db_(db) {}

  std::optional<int> db() const { return db_; }  // nullopt for the whole keyspace.
  uint64_t UsedBytes() const {
    return db_ ? keyspace_->SizeOfDatabase(*db_).bytes : keyspace_->charged_bytes();
  }
  // Returns a number that changes when a write is applied that may change UsedBytes.
  uint64_t Changes() const { return db_ ? UsedBytes() : keyspace_->changes(); }

  // Reserves `bytes`, or returns false if they do not fit. `limit` is 0 for no limit.
  // After a success, the caller must call Return once the write is applied or has failed.
  bool Take(uint64_t limit, uint64_t bytes);
  void Return(uint64_t bytes) { taken_.fetch_sub(bytes, std::memory_order_relaxed); }
  // Returns how many bytes must be freed, beyond the pending evictions, before Take succeeds.
  // Returns UINT64_MAX if `bytes` alone exceeds the limit.
  uint64_t Missing(uint64_t limit, uint64_t bytes) const;
  // Returns true if Take would succeed with no other write in flight.
  bool FitsAlone(uint64_t limit, uint64_t bytes) const {
    return MissingBeside(limit, bytes, 0) == 0;
  }
  // Call Freeing when evictions of `bytes` are proposed, so that writes can already use that
  // memory. Call Freed with the same number once the evictions are applied or have failed.
  void Freeing(uint64_t bytes) { freeing_.fetch_add(bytes, std::memory_order_relaxed); }
  void Freed(uint64_t bytes) { freeing_.fetch_sub(bytes, std::memory_order_relaxed); }
  // Returns a conservative estimate of the free memory, which is much cheaper than Missing.
  uint64_t Spare(uint64_t limit) const;
  // Records how much memory is free. Call this several times a second, so that Take need not sum up
  // the keyspace's memory while usage is far below the limit.
  void Measure(uint64_t limit);
  // Counts `bytes` that a write may add beyond its reservation. Returns false if the writes in
  // flight would together overshoot the limit by more than `allowance`.
  bool TakeOvershoot(uint64_t bytes, uint64_t allowance);
  void ReturnOvershoot(uint64_t bytes) { overshoot_bytes_ -= bytes; }
  // Returns the memory use up to which a write may run after evicting keys for itself.
  uint64_t UpdateCeiling(uint64_t limit);

 private:
  uint64_t MissingBeside(uint64_t limit, uint64_t bytes, uint64_t taken) const;

  const keyspace::Keyspace* const keyspace_;
  const std::optional<int> db_;
  std::atomic<uint64_t> taken_{0};
  std::atomic<uint64_t> freeing_{0};
  // A conservative estimate of free memory: half of what Measure found free, minus the bytes taken
  // since. Valid only while maxmemory equals spare_limit_.
  std::atomic<int64_t> spare_{0};
  std::atomic<uint64_t> spare_limit_{0};
  std::atomic<uint64_t> overshoot_bytes_{0};
  // The ceiling is valid only for the limit in ceiling_limit_.
  std::atomic<uint64_t> ceiling_bytes_{0};
  std::atomic<uint64_t> ceiling_limit_{0};
};

// The budgets of the keyspace, and of each database that can have a limit. Thread-safe.
class MemoryBudgets {
 public:
  explicit MemoryBudgets(const keyspace::Keyspace* keyspace);

  MemoryBudget& total() { return total_; }
  // Returns null for a database that cannot have a limit.
  MemoryBudget* Of(int db) {
    return db <= config::kListedDatabaseMax ? &databases_[static_cast<size_t>(db)] : nullptr;
  }
  // Returns true if `test` does for the budget of a database in `mask`, and then stops.
  bool AnyOf(uint64_t mask, const auto& test) {
    for (; mask != 0; mask &= mask - 1) {
      if (test(*Of(std::countr_zero(mask)))) return true;
    }
    return false;
  }

 private:
  MemoryBudget total_;
  std::deque<MemoryBudget> databases_;
};

// --- eviction ---
//
// Evicts keys to stay below maxmemory and the limits of databases, following maxmemory-policy. A
// function that takes a budget concerns only that budget's limit and keys.
//
// The node that admits writes chooses the victims from the accesses that it has seen, and logs
// their removal, so all nodes remove the same keys. A key that changes between the choice and the
// removal is kept.

// Thread-safe. Eviction takes stripe locks, so the caller must not hold any. An evicted key's
// memory counts as free as soon as its removal is proposed.
class Evictor {
 public:
  using OnReply = engine::InternalWrite::Done;
  struct Outcome {
    uint64_t bytes = 0;
    bool exhausted = false;  // More memory is needed, but no evictable key is left.
  };

  // The arguments must outlive the evictor.
  Evictor(keyspace::Keyspace* keyspace, raft::Node* node, MemoryBudgets* budgets,
          const memory::Pressure* pressure, Stats* stats);

  // Returns the budget's limit, or 0 if it has none. See also MemoryLimiter::limit_bytes.
  uint64_t LimitInForce(const MemoryBudget& budget) const;
  // Returns false without a limit, for a protected database, under noeviction, and in import mode.
  bool enabled(const MemoryBudget& budget) const;
  bool enabled() const { return enabled(budgets_->total()); }
  // These return true if memory use is above, close to, or at more than half of a limit at which
  // keys are evicted.
  bool OverLimit() const;
  bool NearLimit() const;
  bool NearLimit(const MemoryBudget& budget) const;
  bool HalfFull() const;
  // Evicts keys so that a write that adds `bytes` fits. If memory use is far above the limit,
  // frees only a little more than `bytes`, and leaves the rest of the excess to EvictAhead.
  Outcome EvictFor(const MemoryBudget& budget, uint64_t bytes);
  Outcome EvictFor(uint64_t bytes) { return EvictFor(budgets_->total(), bytes); }
  // Evicts a round of keys on a net loop, for a write that adds `bytes` and has outrun EvictAhead.
  // Returns false if nothing was freed, as when much is missing or another thread evicts.
  bool EvictInline(const MemoryBudget& budget, uint64_t bytes);
  // Evicts keys for up to two milliseconds for each limit, aiming for slightly below it.
  // `expired_bytes` is the memory that key expiry is already freeing. `on_reply` is called with the
  // result of each eviction record, on the thread that applies or fails the record. Returns true if
  // more must be evicted. Does not block on a net loop, and does nothing while another thread
  // evicts. Call Node::Kick afterwards.
  bool EvictAhead(uint64_t expired_bytes, const OnReply& on_reply);
  // Returns true if waiting cannot free `bytes` after an eviction with this `outcome`.
  // `changes` is MemoryBudget::Changes() from before that eviction.
  bool IsHopeless(const MemoryBudget& budget, const Outcome& outcome, uint64_t bytes,
                  uint64_t changes) const;

 private:
  // A sampled key. Those with higher scores are evicted first.
  struct Candidate {
    uint64_t score = 0;
    const keyspace::Object* object = nullptr;
    int db = 0;
  };
  struct Victim {
    uint64_t hash = 0;
    uint64_t bytes = 0;
    int db = 0;
    size_t name_begin = 0;  // An offset into names_.
    size_t name_size = 0;
  };
  // Element i is the number of evictable keys in the stripes 0 to i.
  using KeyTotals = std::array<uint64_t, keyspace::kStripeCount>;

  // The keys from which victims are chosen.
  struct Pool {
    keyspace::EvictionPolicy policy;
    keyspace::DatabaseSet databases;
  };

  // Returns the limit in force, less what memory pressure takes off it.
  uint64_t limit(const MemoryBudget& budget) const;
  // Returns true if `test` does for a budget for which keys can be evicted, and then stops. The
  // databases come first.
  bool AnyEvicting(FunctionRef<bool(const MemoryBudget&)> test) const;
  bool EvictAheadFor(const MemoryBudget& budget, uint64_t expired_bytes, const OnReply& on_reply);
  Outcome Evict(const MemoryBudget& budget, uint64_t bytes_min, uint64_t bytes_max,
                const OnReply& on_reply) KIWI_REQUIRES(mu_);
  KeyTotals CountEvictable(const Pool& pool) const;
  // Returns the stripe of each draw of a sample of `count` keys.
  std::vector<int> PlanDraws(const KeyTotals& totals, size_t count) KIWI_REQUIRES(mu_);
  // The caller holds the stripes in `draws` for as long as it uses the result.
  std::vector<Candidate> Sample(const Pool& pool, const std::vector<int>& draws) KIWI_REQUIRES(mu_);
  // Returns the highest-scoring keys among about `count` sampled ones, up to about `bytes_max`.
  std::vector<Victim> Choose(const Pool& pool, const KeyTotals& totals, size_t count,
                             uint64_t bytes_max) KIWI_REQUIRES(mu_) KIWI_EXCLUDES(chosen_mu_);
  // Proposes one record for each database. Returns the size of the victims in bytes.
  uint64_t Propose(std::vector<Victim> victims, uint64_t chosen_at, const OnReply& on_reply)
      KIWI_REQUIRES(mu_) KIWI_EXCLUDES(chosen_mu_);

  keyspace::Keyspace* const keyspace_;
  raft::Node* const node_;
  MemoryBudgets* const budgets_;
  const memory::Pressure* const pressure_;
  Stats* const stats_;

  Mutex mu_;
  Random random_ KIWI_GUARDED_BY(mu_);
  std::string names_ KIWI_GUARDED_BY(mu_);  // The keys of the latest victims.
  Mutex chosen_mu_;
  // Hashes of the keys whose eviction is in flight. A key is not chosen again while it is listed
  // here, so its memory is not counted as free twice.
  HashSet chosen_ KIWI_GUARDED_BY(chosen_mu_);
};

// --- reservations of requests ---

// The result of a reservation.
struct MemoryVerdict {
  enum class Refusal : uint8_t {
    kNone,
    kMaxmemory,  // The write may still run if Redis would run it above maxmemory.
    kNoRoom,     // The node's account cannot cover the write, so it must not be logged.
    kDatabase,   // A command other than a script would add to a database that is at its limit.
  };

  bool refused() const { return refusal != Refusal::kNone; }
  std::string error() const;  // Requires refused().
  // Returns nullopt if the write may be logged. `deny_oom` says whether maxmemory forbids it.
  std::optional<Step> StepFor(Batch& batch, bool deny_oom) const {
    const bool rejects = refused() && (deny_oom || refusal != Refusal::kMaxmemory);
    return rejects ? batch.Reject(error()) : wait;
  }

  std::optional<Step> wait = {};  // Set if the request must run again, as after an eviction.
  Refusal refusal = Refusal::kNone;
  commands::MemoryLimit limit = commands::MemoryLimit::kMaxmemory;  // For Refusal::kMaxmemory.
  std::optional<int> db = {};  // Set if the limit of this database is the cause instead.
};

// Thread-safe, but a batch may be passed in only by the thread that currently owns it.
class MemoryLimiter {
 public:
  // The collaborators must outlive every call. `near_limit` is called often while eviction is on
  // and memory is nearly full, and must not block.
  MemoryLimiter(keyspace::Keyspace* keyspace, raft::Node* node, memory::Pressure* pressure,
                Stats* stats, std::function<void()> near_limit)
      : keyspace_(keyspace),
        node_(node),
        pressure_(pressure),
        near_limit_(std::move(near_limit)),
        budgets_(keyspace),
        databases_(keyspace),
        evictor_(keyspace, node, &budgets_, pressure, stats) {}

  // Reserves memory for the request, or for the queued commands if it is EXEC: their growth from
  // maxmemory and the limits of their databases, and their peak from the node's account.
  MemoryVerdict Reserve(Batch& batch, const Request& request);
  // Reserves only the peak, and the room for a MOVE, for a write to which maxmemory does not apply.
  MemoryVerdict ReserveExempt(Batch& batch, const Request& request);
  // Reserves the peak for `bytes` that a record carries beyond the request's arguments.
  static std::optional<Step> ReserveLogged(Batch& batch, size_t bytes);
  // Reserves memory on the leader for a follower's write; return it to budget(). Returns false if
  // it does not fit now, and then starts to evict if the policy allows that. Does not block.
  bool ReserveForwarded(uint64_t bytes);
  // Reserves the memory that a script is expected to add beyond its arguments. `bytes` may be
  // kUnknownGrowth. If the reservation fails, the script still runs, but later writes in the same
  // pipeline wait until it has been applied.
  void Expect(Batch& batch, int db, uint64_t bytes);
  // Returns ScriptAdmission::full_databases for a script whose reservation had this result. Starts
  // to evict from the databases that are over their limit but can evict, because the script may
  // select them.
  uint64_t FullDatabases(const MemoryVerdict& verdict);
  // Returns true if a script that is logged now carries a commands::Headroom.
  bool LogsHeadroom() const;
  // Releases the reservations of a pass that was applied or has failed.
  void Release(Batch& batch);
  // Returns true if memory in use plus reserved memory exceeds maxmemory.
  bool Exceeded() { return limit_bytes() != 0 && !budget().Take(limit_bytes(), 0); }
  // Returns true if the limit is exceeded, and no eviction will free memory.
  bool RefusesGrowth() { return !evictor().enabled() && Exceeded(); }
  // Returns true if the batch must wait for Step::kAwaitRead before a write is refused. A refusal
  // is a read: this node may not have applied an acknowledged DEL, or a higher maxmemory. Measure
  // the memory again after this has returned false.
  bool MustCatchUp(const Batch& batch) const;
  // Returns the limit that has caused the refusal of a request.
  commands::MemoryLimit LimitReached(const Batch& batch, const Request& request) const;
  // Returns a refusal that names that limit.
  static bool AwaitsTurn(Batch& batch, uint64_t bytes);
  MemoryVerdict Refuse(const Batch& batch, const Request& request) const;

  // Both return 0 if there is no limit. The limit in force is below maxmemory if the tier is full.
  uint64_t maxmemory() const {
    return static_cast<uint64_t>(keyspace_->Get(&keyspace::KeyspaceOptions::maxmemory));
  }
  uint64_t limit_bytes() const { return pressure_->LimitInForce(maxmemory()); }
  MemoryBudget& budget() { return budgets_.total(); }
  memory::DatabaseUsage& databases() { return databases_; }
  Evictor& evictor() { return evictor_; }
  // Returns how many writes were refused because no key was left to evict.
  uint64_t refused_without_victim() const { return refused_without_victim_.load(); }

 private:
  // Returns nullopt if the estimate needs locks for which this thread must not wait.
  std::optional<WriteEstimate> Estimate(const Batch& batch, const Request& request) const;
  MemoryVerdict ReserveInDatabases(Batch& batch, const Request& request);
  MemoryVerdict ReserveGrowth(Batch& batch, const Request& request, MemoryBudget& budget,
                              Growth growth);
  MemoryVerdict ReservePeak(Batch& batch, const Request& request, const WriteEstimate& estimate);
  bool MayRetry(const Batch& batch) const;
  bool GrowsProtected(const Batch& batch, const Request& request) const;
  bool NeverFits(const MemoryBudget& budget, const Growth& growth) const;
  uint64_t RequiredBytes(const MemoryBudget& budget, const Growth& growth) const;
  // A write that can add more than this would exceed the limit even on an empty server.
  uint64_t GrowthBytesMax(const MemoryBudget& budget) const {
    return std::max<uint64_t>(evictor_.LimitInForce(budget), kSmallWriteBytes);
  }
  // Reserves memory for `growth`, or returns false if it does not fit. Set `paid` if keys were just
  // evicted for this write, to skip the check of the limit.
  bool TryReserve(Batch& batch, MemoryBudget& budget, const Growth& growth, bool paid = false);
  MemoryVerdict EvictOrWait(Batch& batch, const Request& request, MemoryBudget& budget,
                            const Growth& growth);
  void Expect(Batch& batch, MemoryBudget& budget, uint64_t bytes);
  // Returns the pass's share of the budget. The reference is valid until the next call.
  static PassMemory::Budget& ShareOf(Batch& batch, const MemoryBudget& budget);
  // Releases the pass's peak, and its share of this budget only.
  void Release(Batch& batch, MemoryBudget& budget);

  keyspace::Keyspace* const keyspace_;
  raft::Node* const node_;
  memory::Pressure* const pressure_;
  const std::function<void()> near_limit_;
  MemoryBudgets budgets_;
  memory::DatabaseUsage databases_;
  Evictor evictor_;
  std::atomic<uint64_t> refused_without_victim_{0};
};

}  // namespace kiwi::request
