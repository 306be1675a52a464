// A cursor over all keys of a database as they are at one moment, which holds the lock of one stripe
// at a time, for a bounded number of keys: no write waits for it longer than that.
//
// It begins with all stripes held for an instant. From then on the applier tells it of each key that
// is created in the database or removed from it, and the cursor notes the first such event of each
// key that it has not come to yet. A key that it meets is left out if it is noted; a noted key that
// was there at the beginning is visited from the note. What a key holds, and when it expires, may
// change meanwhile without its being told: a mutation first removes a key that is past its time, so
// what is met and not noted was there at the beginning, and alive then if it is by the moment.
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
#include "base/string_hash.h"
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
  // Limits for one hold of a stripe. Leaves of up to 32 keys are always visited whole.
  size_t keys_per_hold = 4096;
  size_t bytes_per_hold = 1 << 20;
  // Limits for all notes together. Beyond them the cursor ends without a result.
  size_t noted_keys = 1 << 18;
  size_t noted_bytes = 32 << 20;
};

// Used by one thread, which holds no stripe save where it is made; the applier's calls come from
// another. The keyspace outlives it. FLUSHDB, SWAPDB and an installed snapshot leave it the database
// that it has begun on, which nobody changes any more once it is out of use.
class KeyCursor {
 public:
  enum class Step : uint8_t { kMore, kEnd, kOverflow };

  // All stripes are held, and stay so until it is made. db's AccessContext is the cursor's; its `due`, if
  // any, is told of the keys that the cursor meets, and outlives it.
  explicit KeyCursor(const Db& db, const KeyCursorLimits& limits = {});
  ~KeyCursor();  // takes all stripes, shared, for an instant
  KeyCursor(const KeyCursor&) = delete;
  KeyCursor& operator=(const KeyCursor&) = delete;

  // Puts the next keys into *keys; each live key of the moment comes once, in no certain order.
  // kEnd: there are no more, and none was put. kOverflow: more has changed meanwhile than the limits
  // allow to note; the cursor is of no use any more.
  Step Next(KeyList* keys);

  // --- the applier, before the change, with the key's stripe held exclusively ---
  void KeyCreated(uint16_t slot, uint64_t hash, std::string_view key);
  void KeyRemoved(uint16_t slot, uint64_t hash, const Object& object);

 private:
  // The state of a key when the cursor began, known from the key's first event.
  struct Note {
    bool existed;
    int64_t expire_at_ms;
  };
  struct Part {             // guarded by the lock of its stripe
    uint64_t frontier = 0;  // a cursor: keys before it were visited; kPassed: all of the stripe
    std::unordered_map<std::string, Note, StringHash, std::equal_to<>> notes;  // at or behind it
    SlotMask hidden;  // These slots were hidden when the cursor began.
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
  int stripe_ = 0;  // the next to be visited
  std::array<Part, kStripeCount> parts_;
  // The applier's: of all parts.
  size_t noted_keys_ = 0;
  size_t noted_bytes_ = 0;
  std::atomic<bool> overflowed_{false};
};

}  // namespace kiwi::keyspace
