// The keyspace holds all data: in-memory databases of keys, split into lock stripes by hash slot.
//
// Locking. A stripe covers 256 consecutive slots in all databases. The caller of a command first
// locks the stripes of all its keys (StripeLock): shared for reads, exclusive for writes. A script
// that writes locks them as it goes (growing_lock.h, which also shows why nothing deadlocks), and a
// long read lets writes pass (yielding_read.h).
//
// Only the applier writes, although tiering may replace an object at any time. Apart
// from cursors, checkpoints and tiering, nothing in keyspace/ takes a stripe lock itself.
//
// Determinism. Every mutation is a function of the state, the arguments and the AccessContext.
// After the same log, all nodes have the same state, including its iteration order.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"
#include "base/thread.h"
#include "keyspace/feature_level.h"
#include "keyspace/object.h"
#include "keyspace/scripts.h"
#include "keyspace/settings.h"
#include "keyspace/tier/load_scope.h"

namespace kiwi::keyspace {

inline constexpr int kStripeCount = 64;
inline constexpr int kSlotsPerStripe = kSlotCount / kStripeCount;

// A set of stripes, one bit each.
class StripeSet {
 public:
  static StripeSet All() { return StripeSet(~uint64_t{0}); }
  static StripeSet Of(int stripe) { return StripeSet(uint64_t{1} << stripe); }
  static StripeSet OfSlot(int slot) { return Of(slot / kSlotsPerStripe); }

  StripeSet() = default;
  void AddKey(std::string_view key) { AddSlot(KeySlot(key)); }
  void AddSlot(uint16_t slot) { bits_ |= uint64_t{1} << (slot / kSlotsPerStripe); }
  void AddAll() { bits_ = ~uint64_t{0}; }
  void Merge(StripeSet other) { bits_ |= other.bits_; }
  bool empty() const { return bits_ == 0; }
  bool all() const { return bits_ == ~uint64_t{0}; }
  uint64_t bits() const { return bits_; }

 private:
  explicit StripeSet(uint64_t bits) : bits_(bits) {}

  uint64_t bits_ = 0;
};

class DueKeys;           // due_keys.h
class EventListener;     // change.h
class EventRules;        // event_rules.h
class FirstReads;        // first_reads.h
class Metadata;          // metadata.h
class SlotStates;        // slot_states.h
class SlotWatch;         // change.h
class Spiller;           // tier/spiller.h
class Uploads;           // uploads.h
class WriteChecksum;     // write_checksum.h
class YieldingRead;      // yielding_read.h
class ChangeListener;    // change.h
class DocumentListener;  // change.h
struct Cause;            // change.h

struct MissedKey {
  int db = 0;
  std::string key;
};

struct LookupCounts {
  uint64_t hits = 0;
  uint64_t misses = 0;
};

// A key with its slot and its hash. The thread that parses a request computes them once, so that
// the applier, which all writes share, does not have to.
struct HashedKey {
  static HashedKey Of(std::string_view key, uint64_t seed) {
    return {.text = key, .seed = seed, .hash = Hash64(key, seed), .slot = KeySlot(key)};
  }
  // Returns true if `key` is a view of the same bytes. An equal key elsewhere does not count.
  bool Is(std::string_view key) const {
    return key.data() == text.data() && key.size() == text.size();
  }

  std::string_view text;
  uint64_t seed = 0;  // Installing a snapshot may change the keyspace's seed.
  uint64_t hash = 0;
  uint16_t slot = 0;
};

// The ACL rule apply-work-limit of a user. Both fields are 0 for a user without that rule.
struct UserWorkLimit {
  int64_t work = 0;
  uint64_t user = 0;  // A hash of the user's name.
};

// The time and context of a command. A write uses the time of its own log entry. A read uses the
// time of the last entry that it may see.
struct AccessContext {
  int64_t now_ms = 0;            // replicated clock
  int64_t unix_offset_ms = 0;    // Unix time minus the replicated clock
  uint64_t log_index = 0;        // entry being applied; 0 for reads
  const Cause* cause = nullptr;  // for change listeners
  // Reads only: the LRU access time to record. Ignored if it is earlier than now_ms.
  uint32_t access_s = 0;
  DueKeys* due = nullptr;                    // reads only: collects keys that are due to expire
  bool notes_access = true;                  // whether a lookup updates the key's LRU/LFU state
  bool expires = true;                       // set by Db; false in import mode (import_mode.h)
  std::vector<MissedKey>* missed = nullptr;  // reads only: collects the misses of Find
  LookupCounts* lookups = nullptr;           // reads only: counts hits and misses of Find
  // The level of the entry being applied. A read runs on one node only, so it uses the newest.
  uint64_t feature_level = kNewestFeatureLevel;
  const HashedKey* hashed_key = nullptr;  // Optional. It saves work, and changes no result.
  YieldingRead* yielding = nullptr;       // Set for a read that may release its stripes midway.
  UserWorkLimit user_limit = {};          // writes only: that of the record's user

  // Keys and fields whose expiry time is at or before this time are gone.
  int64_t expiry_ms() const { return expires || now_ms < 0 ? now_ms : 0; }
  // Returns where a read records the keys that are due to expire, or null.
  DueKeys* due_keys() const { return expires ? due : nullptr; }

  // These return KeySlot(key) and Hash64(key, seed).
  uint16_t SlotOf(std::string_view key) const {
    return hashed_key != nullptr && hashed_key->Is(key) ? hashed_key->slot : KeySlot(key);
  }
  uint64_t HashOf(std::string_view key, uint64_t seed) const {
    const bool known = hashed_key != nullptr && hashed_key->Is(key) && hashed_key->seed == seed;
    return known ? hashed_key->hash : Hash64(key, seed);
  }

  // These convert between Unix time and replicated-clock time, which is used for stored expiry
  // times. The results saturate instead of overflowing, and FromUnixMs never returns a negative
  // time.
  int64_t FromUnixMs(int64_t unix_ms) const;
  int64_t ToUnixMs(int64_t at_ms) const;
};

class Keyspace;

enum class LockMode : uint8_t {
  kShared,
  kSharedBriefly,  // may overtake a waiting writer; for very short reads
  kExclusive,
};

// Locks a set of stripes without deadlock (growing_lock.h). Never wait for a second StripeLock
// while holding one.
class StripeLock {
 public:
  // With MayBlock::kNo, the constructor gives up instead of waiting for a stripe (see held()), and
  // kShared acts as kSharedBriefly.
  StripeLock(Keyspace& keyspace, StripeSet stripes, LockMode mode,
             MayBlock may_block = MayBlock::kYes);
  ~StripeLock();
  StripeLock(const StripeLock&) = delete;
  StripeLock& operator=(const StripeLock&) = delete;

  // Returns false if a stripe was busy and waiting was not allowed. No stripe is held then.
  bool held() const { return held_; }

 private:
  bool Acquire(MayBlock may_block);
  bool TryEach(bool overtakes);
  void AwaitEach();
  void Release(uint64_t bits);

  Keyspace& keyspace_;
  const uint64_t bits_;
  const LockMode mode_;
  const bool held_;
  const LoadScope loads_{LoadScope::Keep::kNothing};
};

class Keyspace {
 public:
  explicit Keyspace(const KeyspaceOptions& options);
  ~Keyspace();
  Keyspace(const Keyspace&) = delete;
  Keyspace& operator=(const Keyspace&) = delete;

  // The caller must hold at least one stripe lock, unless it knows that the settings cannot change
  // concurrently.
  const KeyspaceOptions& options() const;
  // Reads one setting from any thread: Get(&KeyspaceOptions::maxmemory).
  int64_t Get(int64_t KeyspaceOptions::* setting) const;
  std::vector<int64_t> GetNumbers(const Setting& setting) const;  // Thread-safe.
  // These read maxmemory-per-database from any thread: KeyspaceOptions::limited_databases, and the
  // limit in bytes (0: none) of a database up to config::kListedDatabaseMax.
  uint64_t limited_databases() const;
  uint64_t LimitOfDatabase(int db) const;
  int databases() const { return static_cast<int>(Get(&KeyspaceOptions::databases)); }
  bool settled() const;        // KeyspaceOptions::settled. Thread-safe.
  uint64_t hash_seed() const;  // Thread-safe. Installing a snapshot may change the seed.
  SharedMutex& stripe_mutex(int stripe);

  // Changes the settings. The caller holds all stripes exclusively. Returns kInvalidArgument, and
  // changes nothing, if a value is out of range or a database to be dropped still holds keys.
  Status ChangeSettings(const KeyspaceOptions& wanted);

  // Replicated name-value pairs outside the databases, such as the ACL users.
  Metadata& metadata();
  const Metadata& metadata() const;

  // Returns the id of the running import, or 0 outside import mode (import_mode.h). Thread-safe.
  uint64_t import_id() const;

  // The slots that this shard serves.
  SlotStates& slots();
  const SlotStates& slots() const;
  // The hook through which a slot migration observes writes.
  SlotWatch& slot_watch();

  const EventRules& event_rules() const;
  // Only the applier calls this. The listener may be null.
  void set_event_listener(EventListener* listener);

  // The listener is null while there is no search index. To change it, hold all stripes
  // exclusively. It must stay alive as long as entries are applied.
  DocumentListener* document_listener() const;
  void set_document_listener(DocumentListener* listener);

  // Large arguments that come through the log in pieces.
  Uploads& uploads();

  WriteChecksum& checksum();

  // The stored scripts and functions. Thread-safe.
  ScriptStore& scripts();

  // Call this before the first command. The listener must stay alive as long as commands run.
  void SetChangeListener(ChangeListener* listener);
  // While this mode is on, the ChangeListener gets OnCommandDone for every applied command, even
  // one that changes nothing. A command that is running when the mode is switched may be reported
  // only in part. Thread-safe.
  void FollowCommands(bool on);
  // The applier calls these to notify the ChangeListener, if one is set.
  void TellRecordApplied();
  void TellEntryApplied();
  uint64_t TellPublished(bool sharded, std::string_view channel, std::string_view message,
                         bool counts);

  // Sets the callback that BetweenHolds runs; do so before the first read. Cursors call
  // BetweenHolds between their steps, when their thread holds no stripe lock.
  void SetBetweenHolds(std::function<void()> run);
  void BetweenHolds();

  // Implements SWAPDB. The caller holds all stripes exclusively.
  void SwapDatabases(int a, int b, const AccessContext& access);

  // Replaces this keyspace's data, seed, settings and recent changes with those of `loaded`. Every
  // watched key counts as changed. The old contents are freed in the background.
  //
  // The caller holds all stripes exclusively, and neither keyspace may have a running checkpoint.
  // `loaded` must have no other user, and may only be destroyed afterwards.
  void TakeContents(Keyspace& loaded);

  // For active expiry, CollectExpired appends up to `limit` keys that have expired or have expired
  // fields, ordered by expiry time. The call is very cheap if there are none. The caller must hold
  // the stripe's lock, in shared or exclusive mode. Finds nothing in import mode.
  struct ExpiredKey {
    int db;
    std::string key;
    size_t fields = 0;  // expired fields of a live hash; 0 if the key has expired
  };
  static constexpr size_t kCollectedFieldsMax = 16384;  // per call, over all hashes
  void CollectExpired(int stripe, int64_t now_ms, size_t limit, std::vector<ExpiredKey>* out) const;

  // Returns the number of keys from which SampleKeys picks. The caller holds the stripe.
  uint64_t CountKeys(int stripe, bool expiring, DatabaseSet among = {}) const;
  // Visits about `count` random keys of the stripe, as candidates for eviction. If `expiring` is
  // true, picks only keys with a time to live. The caller must hold the stripe's lock.
  void SampleKeys(int stripe, size_t count, bool expiring, Random& random,
                  FunctionRef<void(int db, const Object&)> visit, DatabaseSet among = {}) const;

  // Returns the memory of all objects and tables, as if all values were resident. Thread-safe.
  uint64_t memory_bytes() const;
  // Returns memory_bytes() without the cold values, for comparisons with RAM. Thread-safe.
  uint64_t resident_bytes() const;
  Spiller& spiller();
  // Returns the memory that counts for maxmemory, which includes the search indexes. Thread-safe.
  uint64_t charged_bytes() const;
  uint64_t index_bytes() const;
  void set_index_bytes(uint64_t bytes);
  struct DatabaseSize {
    uint64_t bytes = 0;  // Its part of charged_bytes(). Search indexes count towards database 0.
    uint64_t expiring_keys = 0;
  };
  // Thread-safe, and waits for no stripe.
  DatabaseSize SizeOfDatabase(int db) const;
  FirstReads& first_reads();
  // Returns the number of key changes since the process started. A command counts each of its keys
  // once. Thread-safe.
  uint64_t changes() const;
  // These return how many expired keys and fields have been removed since the process started.
  // Thread-safe.
  uint64_t expired_keys() const;
  uint64_t expired_fields() const;
  void CountExpiredFields(uint64_t count);
  // Returns the number of flushed or deleted values that LazyFree has yet to free. Thread-safe.
  size_t pending_frees() const;
  uint64_t background_frees() const;  // since the start

  // Returns the digest of the keys that are live at now_ms (DEBUG DIGEST). It does not depend on
  // insertion order, and is all zeros if there are no keys. Requires all stripes.
  std::array<uint8_t, 20> Digest(int64_t now_ms) const;
  static std::array<uint8_t, 20> ValueDigest(const Object& object);

  struct Impl;
  Impl& impl() { return *impl_; }

 private:
  std::unique_ptr<Impl> impl_;
};

// A view of one database at one point in time. The caller holds the necessary stripe locks. A Db is
// cheap to construct, so create one for each command.
//
// Reads treat an expired key as missing and leave it in place. Mutations remove it first.
class Db {
 public:
  Db(Keyspace& keyspace, int index, const AccessContext& access);

  Keyspace& keyspace() const { return keyspace_; }
  int index() const { return index_; }
  const AccessContext& access() const { return access_; }
  // Returns the current time for use in replies, such as those of TTL and OBJECT IDLETIME. Never
  // use it to decide whether a key has expired. For a read, this time keeps advancing between log
  // entries, unlike access().now_ms.
  int64_t display_ms() const;

  // --- reads: the key's stripe is held, shared or exclusive ---
  // Returns null if the key is missing. Counts as an access for LRU and LFU.
  const Object* Find(std::string_view key) const;
  // Like Find, but does not update the key's LRU/LFU state. For commands such as EXISTS and TTL.
  const Object* Look(std::string_view key) const;
  // Finds a key without counting an access, a hit or a miss. For internal use.
  const Object* FindNoTouch(std::string_view key) const;
  // Returns true if the key has expired and has not been removed yet.
  bool HoldsExpired(std::string_view key) const;
  // NoteExpired records the key in access().due if it has expired, as a read of it would (see
  // due_keys.h). NoteAllExpired does that for all keys, and requires all stripes.
  void NoteExpired(std::string_view key) const;
  void NoteAllExpired() const;
  // These record the hash in access().due if a field that the read depends on has expired since the
  // last log entry. NoteField checks one field's expiry time, which may be kNoExpiry, and
  // NoteAllFields checks all fields.
  void NoteField(const Object& hash, int64_t expire_at_ms) const;
  void NoteAllFields(const Object& object) const;

  // --- writes: the key's stripe is held exclusively ---
  bool Delete(std::string_view key);
  // Removes the key if it has expired. Returns true only if the key's own time to live has passed,
  // and false for a hash that was removed because all its fields had expired.
  bool DeleteExpired(std::string_view key);
  // Sets the key's expiry; returns false if the key is missing. As in Redis, a time in the past
  // deletes the key.
  bool SetExpiry(std::string_view key, int64_t at_ms);
  bool ClearExpiry(std::string_view key);  // Returns true if the key had an expiry.
  // Moves the value and its expiry to the key `to`, overwriting that key if it exists. Returns
  // false if `from` is missing. The caller must hold the stripe locks of both keys.
  bool Rename(std::string_view from, Db& to_db, std::string_view to);
  // Copies the key, and overwrites `to` if it exists. Returns false if `from` is missing.
  bool Copy(std::string_view from, Db& to_db, std::string_view to);

  // --- whole database: all stripes are held ---
  uint64_t size() const;             // includes expired keys that are still stored, as in Redis
  uint64_t expiring_size() const;    // keys with a time to live
  uint64_t expiring_hashes() const;  // hashes with expiring fields
  int64_t average_ttl_ms() const;
  void Clear();
  // Returns the log index of the last Clear of any database, or 0. Recorded only in a sharded
  // cluster.
  uint64_t last_flush() const;
  // Visits every live key in cursor order.
  void ForEach(FunctionRef<void(const Object&)> visit) const;
  // Returns a roughly uniform random key, or null if no draw found a live one.
  const Object* DrawKey(Random& random) const;
  const Object* FirstKey() const;  // in cursor order; null if none is live
  // Visits about `count` keys from `cursor` (0 at the start), and returns the next cursor (0 at the
  // end). It visits fewer if it meets thousands of expired keys. `only_slot` restricts the scan to
  // one slot.
  //
  // Each key that exists throughout a scan is visited, and exactly once unless keys are renamed.
  // Keys are ordered by slot and then by seeded hash, and results depend only on the set of keys.
  // So a cursor stays valid across writes, restarts and nodes.
  uint64_t Scan(uint64_t cursor, size_t count, FunctionRef<void(const Object&)> visit,
                std::optional<uint16_t> only_slot = std::nullopt) const;
  // The following functions need only the lock of the slot's stripe. They also work on hidden slots
  // (slot_states.h).
  uint64_t CountInSlot(uint16_t slot) const;
  uint64_t BytesInSlot(uint16_t slot) const;
  // Stops when `visit` returns false.
  void ForEachInSlot(uint16_t slot, FunctionRef<bool(const Object&)> visit) const;

 private:
  friend class Edit;
  friend class Keyspace;
  const Object* FindStored(std::string_view key) const;
  // Visits the keys from `cursor` on, as they were when access().yielding began. `walk` visits
  // current keys, and returns the cursor at which it has stopped.
  using Visit = FunctionRef<void(const Object&)>;
  uint64_t WalkPast(uint64_t cursor, Visit visit,
                    FunctionRef<uint64_t(const Db&, Visit)> walk) const;
  void NoteAccess(std::string_view key, const Object& object) const;
  bool IsLive(const Object& object) const { return !object.may_expire() || IsLiveExpiring(object); }
  bool IsLiveExpiring(const Object& object) const;

  Keyspace& keyspace_;
  const int index_;
  AccessContext access_;
};

}  // namespace kiwi::keyspace
