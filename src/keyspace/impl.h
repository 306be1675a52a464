// Internals of Keyspace, for this folder only.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "keyspace/change.h"
#include "keyspace/db_stripe.h"
#include "keyspace/event_rules.h"
#include "keyspace/first_reads.h"
#include "keyspace/import_mode.h"
#include "keyspace/keyspace.h"
#include "keyspace/lazy_free.h"
#include "keyspace/metadata.h"
#include "keyspace/modified_cells.h"
#include "keyspace/slot_states.h"
#include "keyspace/uploads.h"
#include "keyspace/watch.h"
#include "keyspace/write_checksum.h"
#include "keyspace/yielding_read.h"

namespace kiwi::keyspace {

class InlineDefrag;
class KeyCursor;

// The contents of a logical database. FLUSHDB replaces the whole object with a new one, and SWAPDB
// exchanges two of them, so neither has to change individual keys.
struct Database {
  explicit Database(uint32_t database_id) : id(database_id) {}
  const uint32_t id;  // unique within this process
  // The cursors to notify when a key is created or removed. To change this list, hold every
  // stripe's lock (shared is enough) and cursors_mu.
  std::vector<KeyCursor*> key_cursors;
  std::array<std::unique_ptr<DbStripe>, kStripeCount> stripes;  // [i] guarded by stripe i's lock
};

struct alignas(64) StripeState {
  // The caller holds this stripe exclusively, so no atomic add is needed.
  void CountChanges(uint64_t count) {
    changes.store(changes.load(std::memory_order_relaxed) + count, std::memory_order_relaxed);
  }

  SharedMutex mu;
  std::atomic<int64_t> bytes{0};
  std::atomic<int64_t> cold_bytes{0};  // the part of `bytes` that is not resident
  std::atomic<uint64_t> changes{0};    // this stripe's share of Keyspace::changes()
};

struct Keyspace::Impl {
  explicit Impl(const KeyspaceOptions& keyspace_options);
  ~Impl();

  Database& database(int index) { return *databases[static_cast<size_t>(index)]; }
  StripeState& stripe(int index) { return stripes[static_cast<size_t>(index)]; }
  // Returns null if the stripe has never held a key of this database.
  DbStripe* FindStripe(int db, int stripe_index) {
    return database(db).stripes[static_cast<size_t>(stripe_index)].get();
  }
  // Returns the DbStripe, and creates it if necessary. The stripe must be held exclusively.
  DbStripe& MakeStripe(Database& database, int stripe_index);
  // Creates databases until there are `count`, and never removes any. The caller holds all stripes
  // exclusively.
  void MakeDatabases(size_t count);
  // StoreSettings and StoreHashSeed require all stripes to be held exclusively.
  void StoreSettings(const KeyspaceOptions& from);
  void StoreHashSeed(uint64_t seed) {
    std::atomic_ref(options.hash_seed).store(seed, std::memory_order_relaxed);
  }
  DbStripe::Shared SharedWith(int stripe_index);
  void RaiseDatabaseChange(int db) {
    yielded.LoseAll();
    if (listener != nullptr) listener->OnDatabaseChanged(db);
    if (events != nullptr) events->OnDatabaseChanged(db);
    if (db == 0 && documents != nullptr) documents.load()->OnDocumentsReplaced();
  }
  // Frees an object that has been removed from the keyspace, and releases its body.
  void FreeObject(Object* object);
  void FreeBody(Body* body);

  ScriptStore scripts;
  // Settings are written atomically, so they can be read without a stripe lock.
  KeyspaceOptions options;
  std::atomic<uint64_t> limited_databases{options.limited_databases()};
  Metadata metadata;
  SlotStates slots{&metadata};
  ImportMode import_mode{&metadata};
  EventRules event_rules{&metadata};
  EventListener* events = nullptr;  // only for the applier
  SlotWatch slot_watch;
  Uploads uploads{*this};
  CheckpointHook checkpoint;
  ChangeListener* listener = nullptr;  // set before the first command
  std::atomic<DocumentListener*> documents{nullptr};
  std::atomic<uint64_t> index_bytes{0};
  std::atomic<bool> commands_followed{false};
  std::atomic<uint64_t> expired_keys{0};
  std::atomic<uint64_t> expired_fields{0};
  std::unique_ptr<Spiller> spiller;
  std::unique_ptr<InlineDefrag> inline_defrag;
  LazyFree lazy_free;
  FirstReads first_reads;
  std::array<StripeState, kStripeCount> stripes;
  std::atomic<bool> script_revealed{false};  // See growing_lock.h. Every read loads this.
  alignas(64) SharedMutex order_mu;          // See growing_lock.h.
  YieldedReads yielded;
  WriteChecksum checksum;
  WatchTable watches;
  RecentChanges recent_changes;
  std::unique_ptr<ModifiedCells> cells;  // Null unless the last entry is of version 0.9 or 0.10.

  // Also held to change `databases` or to create a DbStripe, so that SizeOfDatabase needs no
  // stripe. No other lock is taken under it.
  Mutex layout_mu;
  // Changed with all stripes held exclusively.
  std::vector<std::shared_ptr<Database>> databases;  // by logical index
  std::vector<uint64_t> swapped_at;    // by logical index: the entry of the last large SWAPDB
  std::atomic<int> database_count{0};  // databases.size(), readable without a stripe lock
  uint32_t next_database_id = 1;
  std::function<void()> between_holds;
  Mutex cursors_mu;  // Serialises cursor registration. Acquired after stripe locks.
};

constexpr int StripeOf(uint16_t slot) { return slot / kSlotsPerStripe; }

// A SCAN cursor is a position in key order: the slot, followed by the top bits of the hash. Keys
// that share these bits are visited together. Lua prints only 14 digits of a number, so every
// cursor is below 10^14.
inline constexpr int kCursorHashBits = 32;
static_assert((uint64_t{kSlotCount} << kCursorHashBits) <= 100'000'000'000'000);

constexpr uint64_t MakeCursor(uint64_t slot, uint64_t hash, int bits = kCursorHashBits) {
  return slot << bits | hash >> (64 - bits);
}
// Returns at least kSlotCount for a cursor that is past the last key, or invalid.
constexpr uint32_t CursorSlot(uint64_t cursor, int bits = kCursorHashBits) {
  return static_cast<uint32_t>(cursor >> bits);
}
constexpr uint64_t CursorHash(uint64_t cursor, int bits = kCursorHashBits) {
  return cursor << (64 - bits);
}

}  // namespace kiwi::keyspace
