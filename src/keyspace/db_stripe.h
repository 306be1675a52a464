// The keys of one database in one stripe: a table for each slot that has held a key, and
// statistics. Guarded by the stripe's lock.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "keyspace/keyspace.h"
#include "keyspace/object.h"
#include "keyspace/slot_states.h"
#include "keyspace/slot_table.h"

namespace kiwi::keyspace {

// Copy-on-write for checkpoints. A checkpoint contains the state at its start, so each object that
// existed then is saved exactly once: by the writer during its pass, or by the applier just before
// it changes or removes the object, whichever comes first. Each leaf remembers which of its objects
// are still unsaved.
class ObjectSaver {
 public:
  virtual ~ObjectSaver() = default;
  // Called when the applier is about to change the object, with the stripe lock held exclusively.
  // May wait for the disk.
  virtual void SaveObject(uint32_t database_id, const Object& object) = 0;
  // Returns false once the checkpoint has ended. Thread-safe.
  virtual bool running() const = 0;
};

// Connects all DbStripes to the running checkpoint. Changed only with all stripes held exclusively.
struct CheckpointHook {
  uint32_t number = 1;           // incremented by each checkpoint that begins
  ObjectSaver* saver = nullptr;  // the latest checkpoint's saver, even after it has ended
};

class DbStripe {
 public:
  // State that is shared by all DbStripes with the same stripe index, one per database. The
  // pointers must stay valid as long as those DbStripes exist.
  struct Shared {
    const CheckpointHook* checkpoint;
    uint64_t hash_seed;
    std::atomic<int64_t>* bytes;  // memory of this stripe, summed over all databases
    std::atomic<int64_t>* cold_bytes;
  };

  DbStripe(const Shared& shared, uint32_t db);
  DbStripe(const DbStripe&) = delete;
  DbStripe& operator=(const DbStripe&) = delete;

  uint64_t Hash(std::string_view key) const { return Hash64(key, shared_.hash_seed); }
  // The reference is valid until the next Insert or Install, the only ways to add to a table.
  SlotTable& table(uint16_t slot) { return At(slot).table; }
  const SlotTable& table(uint16_t slot) const { return At(slot).table; }

  // --- changes ---

  // Call before the object is changed or replaced, so that a running checkpoint can save it.
  void ObjectChanging(Leaf& leaf, const Object& object);
  void Insert(uint16_t slot, uint64_t hash, Object* object);
  // Removes the i-th object from the leaf that covers `hash`. The caller owns the result.
  Object* RemoveAt(uint16_t slot, uint64_t hash, size_t i);
  // Lets the table shrink after RemoveAt. No KeyCursor may be open, because it resumes at the start
  // of a leaf.
  void Shrink(uint16_t slot, uint64_t hash);
  // Replaces the i-th object with `fresh`, which has the same key. The caller owns the old object.
  void ReplaceAt(Leaf& leaf, uint16_t slot, size_t i, Object* fresh);
  // Call after an object's expiry changed in place. Either time may be kNoExpiry.
  void ExpiryChanged(Leaf& leaf, uint16_t slot, int64_t from_ms, int64_t to_ms);
  // Call UntrackFields before changing the expiry times of a hash's fields in place, and
  // TrackFields afterwards.
  void UntrackFields(const Object& object) { expiring_hashes_ -= object.has_expiring_fields(); }
  void TrackFields(Leaf& leaf, uint16_t slot, const Object& object);
  void AddBytes(uint16_t slot, int64_t delta);
  // Call after a stub's copy was attached, dropped or resized. The shared lock is enough.
  void AddColdBytes(int64_t delta);
  // Installs a leaf that was loaded from a checkpoint. Returns false if its hash range overlaps
  // another leaf's.
  bool Install(uint16_t slot, uint64_t first_hash, Leaf* leaf);

  // Attaches this DbStripe to another keyspace, which must have the same hash seed. The caller must
  // add bytes() and cold_bytes() to that keyspace's counters.
  void MoveTo(const Shared& shared);

  // --- reads ---
  // count(), expiring() and bytes() need no lock.
  uint64_t count() const { return count_.get(); }
  uint64_t expiring() const { return expiring_.get(); }
  uint64_t expiring_hashes() const { return expiring_hashes_; }  // hashes with expiring fields
  // Sum of the expiry times, for averages.
  __int128 expiry_sum() const { return expiry_sum_; }
  int64_t bytes() const { return bytes_.get(); }
  int64_t cold_bytes() const { return cold_bytes_; }  // The sum of ColdBytesOf (tier/stub.h).
  int64_t bytes(uint16_t slot) const { return At(slot).bytes; }
  uint64_t expiring(uint16_t slot) const { return At(slot).expiring; }
  // Counts all keys, or only those with a time to live if `expiring` is true. Here and in the
  // methods below, `without` is a mask of slots to skip.
  uint64_t Count(bool expiring, const SlotMask& without) const;
  // These visit objects in order of hash and then key, starting at the hash `from`. They stop, and
  // return false, when `visit` returns false.
  bool VisitInOrder(const Leaf& leaf, uint64_t from, FunctionRef<bool(const Object&)> visit) const;
  bool ForEachInSlot(uint16_t slot, uint64_t from, FunctionRef<bool(const Object&)> visit) const;
  void ForEachInOrder(const SlotMask& without, FunctionRef<bool(const Object&)> visit) const;
  // Returns the n-th object in the order of ForEachInOrder. Requires n < Count(false, without).
  const Object* Nth(uint64_t n, const SlotMask& without) const;
  // Appends up to `limit` objects that have expired or have an expired field.
  void CollectDue(int64_t now_ms, size_t limit, const SlotMask& without,
                  std::vector<const Object*>* out) const;
  // Implements Keyspace::SampleKeys for this database. Requires Count(expiring, without) > 0.
  void Sample(size_t count, bool expiring, const SlotMask& without, Random& random,
              FunctionRef<void(const Object&)> visit) const;

 private:
  // A number that any thread may read. The stripe's lock allows only one writer, so no atomic add
  // is needed.
  template <typename T>
  class Tally {
   public:
    T get() const { return value_.load(std::memory_order_relaxed); }
    void Add(int64_t delta) {
      value_.store(get() + static_cast<T>(delta), std::memory_order_relaxed);
    }

   private:
    std::atomic<T> value_{0};
  };

  struct Slot {
    SlotTable table;
    int64_t bytes = 0;
    uint32_t expiring = 0;
    // A lower bound on the expiry times, as in Leaf::min_due. Readers access it atomically.
    mutable uint32_t due = kNeverDue;
  };

  Slot& At(size_t slot) { return slots_[places_[slot % kSlotsPerStripe]]; }
  const Slot& At(size_t slot) const { return slots_[places_[slot % kSlotsPerStripe]]; }
  SlotTable& MakeTable(uint16_t slot);
  uint64_t KeysIn(size_t slot, bool expiring) const {
    return expiring ? At(slot).expiring : At(slot).table.count();
  }
  // Resets the leaf's "unsaved" marks if a new checkpoint has begun since the marks were set. Call
  // this before changing the leaf.
  void UpdateMarks(Leaf& leaf);
  void AddBytes(int64_t delta);
  void LowerDue(Leaf& leaf, uint16_t slot, int64_t at_ms);

  Shared shared_;
  const uint32_t db_;
  Tally<uint64_t> count_;
  Tally<uint64_t> expiring_;
  Tally<int64_t> bytes_;
  uint64_t expiring_hashes_ = 0;
  __int128 expiry_sum_ = 0;
  std::atomic<int64_t> cold_bytes_{0};
  // The first element stays empty, and stands for every slot that has never held a key. So a small
  // database pays only for the slots that it uses.
  std::vector<Slot> slots_;
  std::array<uint16_t, kSlotsPerStripe> places_{};  // indexes into slots_
};

}  // namespace kiwi::keyspace
