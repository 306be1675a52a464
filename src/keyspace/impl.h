// The insides of Keyspace, for the files of keyspace/ that work on them.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "keyspace/change.h"
#include "keyspace/checkpoint_hook.h"
#include "keyspace/db_stripe.h"
#include "keyspace/keyspace.h"
#include "keyspace/modified_cells.h"
#include "keyspace/reaper.h"
#include "keyspace/records.h"
#include "keyspace/slot_states.h"
#include "keyspace/slot_watch.h"
#include "keyspace/uploads.h"
#include "keyspace/write_checksum.h"

namespace kiwi::keyspace {

class KeyCursor;

// For changes that affect too many keys to note each in its cell: log indexes up to which all keys of a database
// count as modified.
struct ModifiedFloors {
  uint64_t flushed = 0;  // those that existed; a missing key has not changed by it
  uint64_t swapped = 0;  // all: who was missing may have come and gone
};

// The contents of a logical database. FLUSHDB replaces it by a new one with another id, and SWAPDB exchanges two,
// so neither touches a key.
struct Database {
  explicit Database(uint32_t database_id) : id(database_id) {}
  const uint32_t id;  // never used again by this process
  // Told of keys that are created and removed. Changed with all stripes held, shared, and cursors_mu.
  std::vector<KeyCursor*> key_cursors;
  std::array<std::unique_ptr<DbStripe>, kStripeCount> stripes;  // [i] guarded by stripe i's lock
};

struct alignas(64) StripeState {
  // The stripe is held exclusively.
  void CountChanges(uint64_t count) {
    changes.store(changes.load(std::memory_order_relaxed) + count, std::memory_order_relaxed);
  }

  SharedMutex mu;
  std::atomic<int64_t> bytes{0};
  std::atomic<uint64_t> changes{0};  // Keyspace::changes
  ModifiedCells cells;               // guarded by mu
};

struct Keyspace::Impl {
  explicit Impl(const KeyspaceOptions& keyspace_options);
  ~Impl();

  Database& database(int index) { return *databases[static_cast<size_t>(index)]; }
  StripeState& stripe(int index) { return stripes[static_cast<size_t>(index)]; }
  // Null when nothing was ever put there.
  DbStripe* FindStripe(int db, int stripe_index) {
    return database(db).stripes[static_cast<size_t>(stripe_index)].get();
  }
  // For writing: made when missing. The stripe is held exclusively.
  DbStripe& MakeStripe(Database& database, int stripe_index);
  // Creates databases until there are `count`. Never removes any. All stripes held exclusively.
  void MakeDatabases(size_t count);
  void StoreSettings(const KeyspaceOptions& from);  // likewise
  void StoreHashSeed(uint64_t seed) {               // likewise
    std::atomic_ref(options.hash_seed).store(seed, std::memory_order_relaxed);
  }
  // Returns the state that the stripes with this index share in all databases.
  DbStripe::Shared SharedWith(int stripe_index);
  void RaiseDatabaseChange(int db) {
    if (listener != nullptr) listener->OnDatabaseChanged(db);
  }
  // Frees an object that left the keyspace, with its body.
  void FreeObject(Object* object);
  void FreeBody(Body* body);

  ScriptStore scripts;
  KeyspaceOptions options;  // settings are stored atomically, and read so without a stripe's lock
  Records records;          // changed with all stripes held exclusively
  SlotStates slots{&records};
  SlotWatch slot_watch;
  Uploads uploads{*this};
  CheckpointHook checkpoint;
  ChangeListener* listener = nullptr;  // set before the first command
  std::atomic<bool> commands_followed{false};
  std::atomic<uint64_t> expired_keys{0};
  std::atomic<uint64_t> expired_fields{0};
  Reaper reaper;
  std::array<StripeState, kStripeCount> stripes;
  WriteChecksum checksum;

  // Changed with all stripes held exclusively.
  std::vector<std::shared_ptr<Database>> databases;  // by logical index
  std::vector<ModifiedFloors> floors;                // likewise
  std::atomic<int> database_count{0};                // databases.size(), for who holds no stripe
  uint32_t next_database_id = 1;
  std::function<void()> between_holds;
  Mutex cursors_mu;  // taken with stripes held; cursors that begin and end at one time
};

constexpr int StripeOf(uint16_t slot) { return slot / kSlotsPerStripe; }

// A cursor is a position in the order of keys: the slot above the hash's top bits. Keys that
// differ only in the bits that are cut off are visited together. Clients keep cursors in
// signed integers and in doubles, hence every cursor is below 2^53.
inline constexpr int kCursorHashBits = 39;
static_assert((uint64_t{kSlotCount} << kCursorHashBits) <= (uint64_t{1} << 53));

constexpr uint64_t MakeCursor(uint64_t slot, uint64_t hash) {
  return slot << kCursorHashBits | hash >> (64 - kCursorHashBits);
}
// At least kSlotCount for a cursor behind the last key, or one that no scan ever returned.
constexpr uint32_t CursorSlot(uint64_t cursor) {
  return static_cast<uint32_t>(cursor >> kCursorHashBits);
}
constexpr uint64_t CursorHash(uint64_t cursor) { return cursor << (64 - kCursorHashBits); }

}  // namespace kiwi::keyspace
