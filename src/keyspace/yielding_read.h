// Lets writes pass a long read that consists of many steps: a script, a transaction, or a SORT that
// looks up other keys (docs/decisions/016-incremental-reads.md).
//
// The read begins like any other, by locking all its stripes. That fixes the moment that it sees.
// After half a millisecond it yields: it releases them, and locks only what each step needs. From
// then on, the applier saves the old value of each key of these stripes before it first changes it,
// and Db shows the read the saved values in place of the current ones.
//
// Large and cold values are not saved, and the memory for the others is limited. If a step needs
// what was not saved, the read has a conflict. Its result is then invalid, and the caller must
// repeat it. The last attempt does not yield, so no read starves.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// The number of attempts in which a read may yield.
inline constexpr int kYieldingAttemptsMax = 2;

struct LocatedKey {
  int db = 0;
  uint16_t slot = 0;
  uint64_t hash = 0;
  std::string_view text;
};

class PastValues;

// The saved values of all reads that have yielded. Thread-safe.
class YieldedReads {
 public:
  // These three are for the applier, which must hold the stripes that it changes exclusively.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Call this before the key changes. `object` is null if the key is missing.
  void Save(const LocatedKey& key, const Object* object) KIWI_EXCLUDES(mu_);
  // Call this when a database is flushed, swapped or replaced.
  void LoseAll() KIWI_EXCLUDES(mu_);

 private:
  friend class YieldingRead;
  PastValues* Add(const Keyspace& keyspace, StripeSet stripes) KIWI_EXCLUDES(mu_);
  void Remove(PastValues* past) KIWI_EXCLUDES(mu_);

  Mutex mu_;                                             // Acquired after stripe locks.
  std::vector<PastValues*> reads_ KIWI_GUARDED_BY(mu_);  // Owned, from Add until Remove.
  std::atomic<bool> any_{false};
};

// Holds the shared stripe locks of one attempt of a read. Not thread-safe.
class YieldingRead {
 public:
  // Locks like a StripeLock.
  YieldingRead(Keyspace& keyspace, StripeSet stripes, LockMode mode, MayBlock may_block)
      : keyspace_(keyspace),
        stripes_(stripes),
        lock_(std::in_place, keyspace, stripes, mode, may_block) {}
  ~YieldingRead() {
    if (past_ != nullptr) [[unlikely]]
      End();
  }
  YieldingRead(const YieldingRead&) = delete;
  YieldingRead& operator=(const YieldingRead&) = delete;

  bool held() const { return past_ != nullptr || lock_->held(); }
  // Lets the commands that use `access` yield. The thread must be one that may block. The read must
  // have no effect that forbids repeating it, and must not be tracked for a client's cache, which
  // would miss the invalidation of a saved value.
  void Allow(AccessContext* access) {
    access->yielding = this;
    begin_ticks_ = Ticks::Now();
  }
  bool conflicts() const { return conflicts_; }

  // --- between steps; these calls invalidate all pointers into the keyspace ---
  // Makes sure that `stripes` are locked, which must be among those of the constructor.
  void Hold(StripeSet stripes);
  // Releases all stripes, unless the read is still short.
  void Pause();
  // Releases all stripes.
  void Yield();

  // --- within a step, which holds the stripes of the keys in question ---
  bool any_changed() const;
  // Reports a conflict if any key has changed. For steps that cannot use the saved values.
  void RequireUnchanged() { conflicts_ = conflicts_ || any_changed(); }
  bool HasChanged(const LocatedKey& key) const;
  // Returns nullopt if the key has not changed, and otherwise its old object, or null.
  std::optional<const Object*> Find(const LocatedKey& key);
  // Visits the old objects of the changed keys between two SCAN cursors; an `end` of 0 is the end.
  // The objects may lack their values.
  void VisitChanged(int db, uint64_t begin, uint64_t end,
                    FunctionRef<void(const Object&)> visit) const;
  // Returns by how much Db::size has grown. Takes time for each changed key.
  int64_t KeysAdded(int db) const;

 private:
  void End();

  Keyspace& keyspace_;
  const StripeSet stripes_;
  std::optional<StripeLock> lock_;
  uint64_t begin_ticks_ = 0;
  PastValues* past_ = nullptr;  // Null until the read yields.
  bool conflicts_ = false;
};

// Returns true if `access` belongs to a read whose result is invalid.
inline bool Conflicts(const AccessContext& access) {
  return access.yielding != nullptr && access.yielding->conflicts();
}

}  // namespace kiwi::keyspace
