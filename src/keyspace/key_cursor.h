// A cursor over the keys that a database had at one point in time. It locks one stripe at a time,
// for a bounded number of keys, so writes never wait long.
//
// The cursor is created with all stripes locked. From then on, the applier tells the cursor about
// each key that is created or removed. If the cursor has not reached that key yet, it stores a note
// of the key's first such event. When walking the tables, the cursor skips keys that have a note.
// It returns such a key from the note instead, provided that the key existed at the start.
//
// Changes to a key's value or expiry need no note. A write to an expired key removes the key first,
// which leaves a note. So a key without a note existed when the cursor was created, and it was live
// at that time if its current expiry time is later.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"

namespace kiwi::keyspace {

struct Database;

// Copies of keys, in one buffer.
class KeyList {
 public:
  void Clear();
  void Add(std::string_view key);
  size_t size() const { return ends_.size(); }
  size_t bytes() const { return bytes_.size(); }
  std::string_view front() const { return std::string_view(bytes_).substr(0, ends_.front()); }
  void ForEach(FunctionRef<void(std::string_view key)> visit) const;

 private:
  std::string bytes_;
  std::vector<size_t> ends_;
};

struct KeyCursorLimits {
  // Limits on the work done while a stripe is locked. A leaf (up to 32 keys) is never split between
  // two steps.
  size_t keys_per_hold = 4096;
  size_t bytes_per_hold = 1 << 20;
  // Limits on the keys that the cursor remembers as created or removed. Beyond them, Next returns
  // kOverflow.
  size_t noted_keys = 1 << 18;
  size_t noted_bytes = 32 << 20;
};

// A cursor belongs to one thread, which must hold no stripe except during construction. The
// keyspace must outlive the cursor. After FLUSHDB, SWAPDB or the installation of a snapshot, the
// cursor continues to read the old contents.
class KeyCursor {
 public:
  enum class Step : uint8_t { kMore, kEnd, kOverflow };

  // The caller must hold every stripe's lock. The cursor copies db.access(), so db.access().due, if
  // set, must outlive the cursor.
  explicit KeyCursor(const Db& db, const KeyCursorLimits& limits = {});
  ~KeyCursor();  // Briefly locks all stripes in shared mode.
  KeyCursor(const KeyCursor&) = delete;
  KeyCursor& operator=(const KeyCursor&) = delete;

  // Replaces *keys with the next keys. Each key that was live at the start is returned once, in no
  // particular order. Returns kEnd, without keys, at the end. Returns kOverflow if more keys have
  // changed than the limits allow; the cursor is then unusable.
  Step Next(KeyList* keys);

  // --- called by the applier before the change, with the key's stripe held exclusively ---
  void KeyCreated(uint16_t slot, uint64_t hash, std::string_view key);
  void KeyRemoved(uint16_t slot, uint64_t hash, const Object& object);

 private:
  // The state that a key had when the cursor was created. It is recorded the first time that the
  // key is created or removed after that.
  struct Note {
    bool existed;
    int64_t expire_at_ms;
  };
  // The cursor's state for one stripe, guarded by that stripe's lock.
  struct Part {
    uint64_t frontier = 0;  // SCAN cursor of the first unvisited key, or kPassed
    // Notes for the keys at or after the frontier that were created or removed.
    std::unordered_map<std::string, Note, StringHash, std::equal_to<>> notes;
    SlotMask hidden;  // slots that were hidden at the start
  };
  static constexpr uint64_t kPassed = ~uint64_t{0};

  void Remember(uint16_t slot, uint64_t hash, std::string_view key, const Note& note);
  bool Visit(Part& part, KeyList* keys);
  bool IsLive(std::string_view key, int64_t expire_at_ms);

  Keyspace& keyspace_;
  const int db_index_;
  const AccessContext access_;
  const KeyCursorLimits limits_;
  std::shared_ptr<Database> database_;
  int stripe_ = 0;  // the next stripe to visit
  std::array<Part, kStripeCount> parts_;
  // Totals of Part::notes over all stripes. Only the applier accesses them.
  size_t noted_keys_ = 0;
  size_t noted_bytes_ = 0;
  std::atomic<bool> overflowed_{false};
};

}  // namespace kiwi::keyspace
