// Moves the idlest values of a keyspace to the cold store.
//
// Each stripe has a cursor that circles over its keys. A step locks one stripe, looks at the next
// few dozen values, and spills the idlest quarter of them. That approximates LRU without a list, as
// eviction does. A step never waits for its lock, and writes only to the store's buffer. On its
// laps, a cursor also sums up what cannot leave.
//
// A background thread keeps the resident data a little below the limit. If it falls behind,
// whoever adds memory calls Relieve, and so slows down to the speed of the disk.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/status.h"
#include "base/thread.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class DbStripe;
class Leaf;

// Thread-safe. Spilling invalidates pointers to objects, as a write does. A parameter `held` names
// stripes that the calling thread holds exclusively; other locked stripes are skipped. Sizes are in
// bytes.
class Spiller {
 public:
  // The keyspace must outlive the spiller.
  explicit Spiller(Keyspace* keyspace) : keyspace_(*keyspace) {}

  // If the limit lacks room for `added_bytes`, spills until it has, as far as that is possible.
  // Waits for the disk. Returns the store's failure, as kIo or kNoSpace, if the resident data are
  // far above the limit because of it. While tiering is off, returns kConfig if the data are about
  // to exhaust the memory of the process.
  Status Relieve(uint64_t added_bytes = 0, StripeSet held = {});

  // --- The following methods require an open Tier. ---

  // Returns the memory that counts toward the limit.
  uint64_t used_bytes() const;
  // Returns true if used_bytes() exceeds the target, and spilling can help.
  bool Exceeds(uint64_t target_bytes) const;
  // Spills while Exceeds(target_bytes), but for at most a tenth of a second.
  void SpillTo(uint64_t target_bytes, StripeSet held = {});
  // Spills whatever it can lock, without waiting for the disk. For SpillMode::kAll.
  void SpillAll();
  // Takes a step that spills nothing. Call it often, to keep the following figures current.
  void Survey();

  // Returns the keys, tables and other data that cannot leave, as the last laps found them.
  uint64_t unspillable_bytes() const;
  // Returns the part of unspillable_bytes() in the databases that are protected from eviction.
  uint64_t protected_bytes() const;
  // Returns the part of used_bytes() that no spilling can free.
  uint64_t floor_bytes() const;
  // Returns how much data fit the tier, if new data resemble the present ones.
  uint64_t EstimateCapacity() const;

  // The replicated time by which idleness is judged. Until it is set, that is the wall clock.
  uint32_t now_s() const;
  void set_now_s(uint32_t now_s) { now_s_.store(now_s, std::memory_order_relaxed); }

 private:
  // Guarded by the stripe's exclusive lock, except for the atomic fields.
  struct Cursor {
    int db = 0;
    int slot = 0;       // Within the stripe.
    uint64_t hash = 0;  // The first hash of the next leaf.
    uint64_t lap_unspillable_bytes = 0;
    uint64_t lap_protected_bytes = 0;
    // The sums of the last complete lap.
    std::atomic<uint64_t> unspillable_bytes{0};
    std::atomic<uint64_t> protected_bytes{0};
    std::atomic<uint64_t> swept_bytes{0};  // The stripe's resident bytes after the last SpillAll.
  };
  struct Candidate {
    DbStripe* keys;
    Leaf* leaf;
    size_t index;
    uint16_t slot;
    uint32_t idle_s;
  };
  class Victims;

  Status CheckFitsWithoutTier();
  int NextStripe();
  // Adds to the lap's sums for the cursor's current database.
  void CountUnspillable(Cursor& cursor, uint64_t bytes) const;
  // Returns false if the stripe is locked.
  bool Step(int stripe, StripeSet held);
  // Advances the stripe's cursor, and returns the candidates that it has passed.
  std::vector<Candidate> NextWindow(int stripe);
  void AddCandidates(DbStripe& keys, uint16_t slot, Leaf& leaf, Cursor& cursor,
                     std::vector<Candidate>* window) const;
  void KeepIdlest(std::vector<Candidate>* window);
  // Returns the memory of the value that `candidate` had.
  size_t Spill(const Candidate& candidate, Victims* victims);

  Keyspace& keyspace_;
  std::array<Cursor, kStripeCount> cursors_;
  std::atomic<uint32_t> steps_{0};
  std::atomic<uint32_t> surveys_{0};
  std::atomic<uint32_t> cutoff_s_{0};  // How idle the victims of recent full windows were.
  std::atomic<uint32_t> now_s_{0};
  std::atomic<uint64_t> checked_bytes_{
      0};  // The size of the data when they last fit without a tier.
};

}  // namespace kiwi::keyspace
