// Tells whether a key has changed, for WATCH, MIGRATE and eviction.
//
// A node follows the keys that its own clients watch, for any length of time (KeyWatch). But every
// node must reach the same verdict on a log record. So the record names the last entry that its
// proposer had checked, and the latest changes, which are replicated state, cover the entries from
// there to the record (FindChanged).
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// Identifies a key across databases. `hash` is the key's hash under the keyspace's seed.
inline uint64_t KeyFingerprint(int db, uint64_t hash) {
  return hash + static_cast<uint64_t>(db) * 0x9e3779b97f4a7c15;
}

// The keys that a KeyWatch follows and that have not changed yet. Thread-safe.
class WatchTable {
 public:
  // The caller holds the key's stripe exclusively.
  void Touch(int db, std::string_view key, uint64_t hash) KIWI_EXCLUDES(mu_) {
    if (size_.load(std::memory_order_relaxed) != 0) [[unlikely]]
      Touch({KeyFingerprint(db, hash), db, key});
  }
  // The caller holds all stripes exclusively.
  void TouchIf(FunctionRef<bool(int db, std::string_view key)> changed) KIWI_EXCLUDES(mu_);

 private:
  friend class KeyWatch;
  struct Name {
    uint64_t fingerprint;
    int db;
    std::string_view key;
    bool operator==(const Name&) const = default;
  };
  struct NameHash {
    size_t operator()(const Name& name) const { return name.fingerprint; }
  };
  // The watches of one key share an entry, so a change takes constant time.
  struct Entry {
    Name name() const { return {fingerprint, db, key}; }

    const uint64_t fingerprint;
    const int db;
    const std::string key;
    size_t watches = 0;                // Guarded by mu_.
    std::atomic<bool> changed{false};  // A changed entry is not in entries_.
  };

  void Touch(const Name& name) KIWI_EXCLUDES(mu_);
  Entry* Acquire(const Name& name) KIWI_EXCLUDES(mu_);
  void Release(Entry* entry) KIWI_EXCLUDES(mu_);

  Mutex mu_;
  // The last Release frees an entry. Each Name points into its entry.
  std::unordered_map<Name, Entry*, NameHash> entries_ KIWI_GUARDED_BY(mu_);
  std::atomic<size_t> size_{0};
};

// Follows one key on this node. It must not outlive the keyspace.
class KeyWatch {
 public:
  // The caller holds the key's stripe.
  KeyWatch(const Db& db, std::string_view key);

  int db() const { return entry_->db; }
  std::string_view key() const { return entry_->key; }
  bool existed() const { return existed_; }
  // Returns true if the key has been written, even with its old value, or if a migration or a
  // snapshot may have hidden a write. Expiry and flushes only remove keys, so check existed()
  // against the key as well. Covers at least the entries that were applied before the call, and
  // needs no lock.
  bool changed() const { return entry_->changed.load(); }

 private:
  struct Releaser {
    WatchTable* table;
    void operator()(WatchTable::Entry* entry) const { table->Release(entry); }
  };
  std::unique_ptr<WatchTable::Entry, Releaser> entry_;
  bool existed_;
};

// The latest changes of keys, in a ring. Only the applier may use it, or a holder of all stripes.
class RecentChanges {
 public:
  // This number decides the outcome of records, so a new one needs a feature level.
  static constexpr size_t kCapacity = 65'536;

  void Add(uint64_t fingerprint, uint64_t log_index) {
    if (changes_.size() < kCapacity) return changes_.push_back({fingerprint, log_index});
    forgotten_.Set(changes_[oldest_].log_index);
    changes_[oldest_] = {fingerprint, log_index};
    oldest_ = (oldest_ + 1) % kCapacity;
  }
  // Forgets all changes. The last one was at or before `log_index`.
  void ForgetUpTo(uint64_t log_index) {
    *this = {};
    forgotten_.Set(log_index);
  }
  bool empty() const { return changes_.empty() && Covers(0); }
  // Returns true if no change after the entry `since` is forgotten. Any thread may call this.
  bool Covers(uint64_t since) const { return forgotten_.get() <= since; }
  // Visits the changes after the entry `since`. Returns false instead if it has forgotten some.
  template <typename Visit>
  bool ForEachSince(uint64_t since, const Visit& visit) const {
    if (!Covers(since)) return false;
    for (size_t i = changes_.size(); i > 0 && At(i - 1).log_index > since; --i)
      visit(At(i - 1).fingerprint);
    return true;
  }

  // The format is in docs/formats.md. Decode returns false if `in` is malformed.
  std::string Encode() const;
  bool Decode(std::string_view in);

 private:
  struct Change {
    uint64_t fingerprint;
    uint64_t log_index;
  };
  // An atomic that can be copied, as checkpoints do with the ring.
  class SharedIndex {
   public:
    SharedIndex() = default;
    SharedIndex(const SharedIndex& other) noexcept : index_(other.get()) {}
    SharedIndex& operator=(const SharedIndex& other) noexcept {
      Set(other.get());
      return *this;
    }
    uint64_t get() const { return index_.load(std::memory_order_relaxed); }
    void Set(uint64_t index) { index_.store(index, std::memory_order_relaxed); }

   private:
    std::atomic<uint64_t> index_{0};
  };
  const Change& At(size_t age) const { return changes_[(oldest_ + age) % kCapacity]; }

  std::vector<Change> changes_;
  size_t oldest_ = 0;
  SharedIndex forgotten_;  // The log index of the last change that was overwritten.
};

// Returns true if any log entry has ever written a key. No entry may be applied meanwhile.
bool AnyKeyWasWritten(Keyspace& keyspace);

// Returns true if FindChanged would already report every key for `since`, because too many changes
// have followed that entry. Thread-safe.
bool HasForgottenChanges(Keyspace& keyspace, uint64_t since);

struct CheckedKey {
  int db = 0;
  HashedKey key;
  bool changed = false;
};

// Sets `changed` for each key that was written after the entry `since`, in the same way on every
// node. It may also do so for an unchanged key, but only after a migration of its slot, a swap of
// its database, or more than RecentChanges::kCapacity changes. As with KeyWatch, expiry and
// flushes do not count. Only the applier may call this, with the stripes of the keys.
void FindChanged(Keyspace& keyspace, uint64_t since, std::span<CheckedKey> keys);

}  // namespace kiwi::keyspace
