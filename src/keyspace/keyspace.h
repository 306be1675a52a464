// The data: databases of keys in memory, split into lock stripes by hash slot.
//
// Locking. A stripe is 256 consecutive slots, over all databases. Who executes a command first takes
// the stripes of all its keys, in ascending order (StripeLock): shared for reads, exclusive for
// writes. Only the applier writes. Nothing in keyspace/ takes a stripe lock by itself.
//
// Determinism. Every mutation is a function of the state, the arguments and the AccessContext; after the
// same log each node holds the same state, in the same order of iteration.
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
#include "base/may_block.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"
#include "keyspace/object.h"
#include "keyspace/scripts.h"
#include "keyspace/settings.h"

namespace kiwi::keyspace {

inline constexpr int kStripeCount = 64;
inline constexpr int kSlotsPerStripe = kSlotCount / kStripeCount;

// A set of stripes, a bit each.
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
  uint64_t bits() const { return bits_; }

 private:
  explicit StripeSet(uint64_t bits) : bits_(bits) {}

  uint64_t bits_ = 0;
};

class DueKeys;         // due_keys.h
class Records;         // records.h
class SlotStates;      // slot_states.h
class SlotWatch;       // slot_watch.h
class Uploads;         // uploads.h
class WriteChecksum;   // write_checksum.h
class ChangeListener;  // change.h
struct Cause;          // likewise

struct MissedKey {
  int db = 0;
  std::string key;
};

struct LookupCounts {
  uint64_t hits = 0;
  uint64_t misses = 0;
};

// The moment at which a command acts: that of the log entry which is applied, or for a read that of
// the last entry whose effects it may see.
struct AccessContext {
  int64_t now_ms = 0;          // the replicated clock: keys whose time is at or before it are gone
  int64_t unix_offset_ms = 0;  // of Unix time to the replicated clock
  uint64_t log_index = 0;      // of the entry that is applied; 0 for reads
  const Cause* cause = nullptr;  // of changes, for those who are told of them
  uint32_t access_s = 0;         // of a read: accesses are noted as of this second, if it is later
  DueKeys* due = nullptr;        // of a read, told of each object that expires; null in apply
  bool notes_access = true;      // finding a key counts as an access to it
  std::vector<MissedKey>* missed = nullptr;  // of a read, told of keys that Find does not find
  LookupCounts* lookups = nullptr;           // of a read: what Find has found, and not

  // Between the times of keys, which are of the replicated clock, and Unix time. They end where
  // numbers do; no key's time is before 0.
  int64_t FromUnixMs(int64_t unix_ms) const;
  int64_t ToUnixMs(int64_t at_ms) const;
};

class Keyspace;

enum class LockMode : uint8_t {
  kShared,
  kSharedBriefly,  // beside present readers though a writer waits for them: for reads that are over at once
  kExclusive,
};

// Holds the locks of a set of stripes. Taken in ascending order, so that holders cannot deadlock;
// never take a second one while holding one.
class StripeLock {
 public:
  // may_block: kNo takes the stripes only if nobody has to be waited for; shared ones as kSharedBriefly.
  StripeLock(Keyspace& keyspace, StripeSet stripes, LockMode mode,
             MayBlock may_block = MayBlock::kYes);
  ~StripeLock();
  StripeLock(const StripeLock&) = delete;
  StripeLock& operator=(const StripeLock&) = delete;

  // False, only with MayBlock::kNo: somebody else has one of the stripes, and nothing is held.
  bool held() const { return held_; }

 private:
  bool TakeEach(MayBlock may_block);
  bool Take(SharedMutex& mu, MayBlock may_block);
  void Release(uint64_t bits);

  Keyspace& keyspace_;
  const uint64_t bits_;
  const LockMode mode_;
  const bool held_;
};

class Keyspace {
 public:
  explicit Keyspace(const KeyspaceOptions& options);
  ~Keyspace();
  Keyspace(const Keyspace&) = delete;
  Keyspace& operator=(const Keyspace&) = delete;

  // A stripe is held, or nobody changes settings meanwhile.
  const KeyspaceOptions& options() const;
  // One of the settings, for any thread: Get(&KeyspaceOptions::maxmemory).
  int64_t Get(int64_t KeyspaceOptions::* setting) const;
  int databases() const { return static_cast<int>(Get(&KeyspaceOptions::databases)); }
  bool settled() const;        // likewise
  uint64_t hash_seed() const;  // likewise; a snapshot may bring another one
  SharedMutex& stripe_mutex(int stripe);

  // Changes the settings. All stripes held exclusively. kInvalidArgument, and nothing has changed: a
  // value is out of its range, or a database that would go holds keys.
  Status ChangeSettings(const KeyspaceOptions& wanted);

  // Named texts that are equal on all nodes, such as the ACL users.
  Records& records();
  const Records& records() const;

  // Says which slots are served here.
  SlotStates& slots();
  const SlotStates& slots() const;
  // Collects the changed keys of slots that migrate.
  SlotWatch& slot_watch();

  // Large arguments that come through the log in pieces.
  Uploads& uploads();

  // Returns the running checksum of writes.
  WriteChecksum& checksum();

  // The stored scripts and functions. It guards itself.
  ScriptStore& scripts();

  // Before the first command. The listener outlives the last one.
  void SetChangeListener(ChangeListener* listener);
  // From now on, or no longer, it is told of each command that is applied, whatever that changes. A command
  // that is being applied meanwhile may be told of in part. Any thread.
  void FollowCommands(bool on);
  // These tell the listener. The applier calls them.
  void TellRecordApplied();
  void TellEntryApplied();
  void TellPublished(bool sharded, std::string_view channel, std::string_view message,
                     uint64_t barrier);

  // Sets a function that long reads call between two holds of their locks. Call this before the first read. The
  // function is never called by a thread that holds a stripe.
  void SetBetweenHolds(std::function<void()> run);
  void BetweenHolds();

  // Exchanges two databases (SWAPDB). All stripes held exclusively.
  void SwapDatabases(int a, int b, const AccessContext& access);

  // Puts all that another keyspace holds in the place of what this one holds: data, seed, settings,
  // modification cells. Watches stay exact, since the cells are part of the state. `loaded`, which
  // nobody else uses and no checkpoint runs on, is spent: it may only be destroyed. All stripes of
  // this one held exclusively, no checkpoint running; what was here is freed in the background.
  void TakeContents(Keyspace& loaded);

  // Keys whose time has come, or that of a field, for the leader's active expiry: up to `limit` of (db, key), those
  // collected ordered by their time. Costs nothing to speak of while none is due. Takes no lock
  // itself: the caller holds the stripe (shared is enough).
  struct ExpiredKey {
    int db;
    std::string key;
    size_t fields = 0;  // So many fields of a live hash are to be removed. 0: the key has expired.
  };
  static constexpr size_t kCollectedFieldsMax = 16384;  // The hashes of one call share this number.
  void CollectExpired(int stripe, int64_t now_ms, size_t limit, std::vector<ExpiredKey>* out) const;

  // Returns the number of keys from which SampleKeys picks. The caller holds the stripe.
  uint64_t CountKeys(int stripe, bool expiring) const;
  // Visits about `count` keys of the stripe, picked at random, for eviction; expiring: only keys with a
  // time to live. The caller holds the stripe.
  void SampleKeys(int stripe, size_t count, bool expiring, Random& random,
                  FunctionRef<void(int db, const Object&)> visit) const;

  // Bytes of all objects and tables, as accounted (for maxmemory and INFO). Any thread.
  uint64_t memory_bytes() const;
  // Keys that commands have changed or deleted since the start; a key counts once for each command. Any thread.
  uint64_t changes() const;
  // These return how many keys and fields were removed since the start because they had expired. Any thread.
  uint64_t expired_keys() const;
  uint64_t expired_fields() const;
  void CountExpiredFields(uint64_t count);
  // Number of flushed or deleted values that the reaper has not freed yet. Any thread.
  size_t pending_frees() const;
  uint64_t background_frees() const;  // since the start

  // Equal data gives an equal digest, whatever the order in which it came (DEBUG DIGEST): 20 bytes,
  // all zero when empty. All stripes held. Live keys only at now_ms.
  std::array<uint8_t, 20> Digest(int64_t now_ms) const;
  static std::array<uint8_t, 20> ValueDigest(const Object& object);

  struct Impl;
  Impl& impl() { return *impl_; }

 private:
  std::unique_ptr<Impl> impl_;
};

// One database as seen and changed at one moment, under the stripe locks that the caller holds. A
// cheap value: make one a command.
//
// Reads treat a key that is expired at the moment as missing and leave it in place. Mutations
// remove such a key first.
class Db {
 public:
  Db(Keyspace& keyspace, int index, const AccessContext& access);

  Keyspace& keyspace() const { return keyspace_; }
  int index() const;
  const AccessContext& access() const;
  // For what is shown and decides nothing (TTL, OBJECT IDLETIME): for a read, the replicated clock as
  // it runs on. The moment's stands still while nobody writes.
  int64_t display_ms() const;

  // --- reads: the key's stripe is held, shared or exclusive ---
  const Object* Find(std::string_view key) const;  // null: missing; notes the access (LRU/LFU)
  const Object* Look(std::string_view key) const;  // the same, but it is no access (EXISTS, TTL)
  // For the server's own needs: a missing key is no miss, either.
  const Object* FindNoTouch(std::string_view key) const;
  // Returns true if the key has expired and has not been removed yet.
  bool HoldsExpired(std::string_view key) const;
  // Tells the moment's `due` of the key, as reading all of it would, or of all that the database holds (all
  // stripes held).
  void NoteExpired(std::string_view key) const;
  void NoteAllExpired() const;
  // Tells the moment's `due` that a read depends on a field with this time, which may be kNoExpiry, or on all
  // fields of the object.
  void NoteField(const Object& hash, int64_t expire_at_ms) const;
  void NoteAllFields(const Object& object) const;
  // Returns true if the key was modified after the log index `since`, even if it has the same value again.
  // existed: whether it existed at that index. Expiry counts as a modification; the later removal of the expired
  // key does not. Can return true for an unmodified key, because keys share cells and a swapped database changes
  // as a whole, but never false for a modified one.
  bool ChangedSince(std::string_view key, uint64_t since, bool existed) const;

  // --- writes: the key's stripe is held exclusively ---
  bool Delete(std::string_view key);
  // Removes the key if it has expired. Returns true if it was past its own time, and not only those of its fields.
  bool DeleteExpired(std::string_view key);
  // The key must exist. at_ms at or before the moment deletes the key (as Redis does).
  bool SetExpiry(std::string_view key, int64_t at_ms);
  bool ClearExpiry(std::string_view key);  // true if there was one
  // Moves the value with its expiry over whatever `to` held, in this or another database. False if
  // `from` is missing. The two stripes are held.
  bool Rename(std::string_view from, Db& to_db, std::string_view to);
  // Copies the key. The caller has made sure that `to` does not exist or may be replaced.
  bool Copy(std::string_view from, Db& to_db, std::string_view to);

  // --- whole database: all stripes are held ---
  uint64_t size() const;           // keys, those expired but not yet removed included, as in Redis
  uint64_t expiring_size() const;  // keys with a time to live
  uint64_t expiring_hashes() const;  // hashes in which a field has one
  int64_t average_ttl_ms() const;
  void Clear();
  // Returns the log index of the last Clear of any database in a shard, or 0.
  uint64_t last_flush() const;
  // Visits every live key in cursor order.
  void ForEach(FunctionRef<void(const Object&)> visit) const;
  // Uniform enough; null when empty, or when no draw met a live key.
  const Object* DrawKey(Random& random) const;
  const Object* FirstKey() const;  // in that order; null when none is live
  // Visits `count` keys from the cursor on (0: the start), fewer where thousands have expired, and
  // returns the next cursor (0: the end was reached). Keys and cursor depend only on the set of keys.
  // Each key that stays throughout is visited, exactly once while no key is renamed. Works between
  // any mutations, restarts and on other nodes: the order is by slot, then seeded hash.
  // With `only_slot`, the walk begins and ends with that slot.
  uint64_t Scan(uint64_t cursor, size_t count, FunctionRef<void(const Object&)> visit,
                std::optional<uint16_t> only_slot = std::nullopt) const;
  // The following functions need only the slot's stripe, and also see hidden slots (slot_states.h).
  uint64_t CountInSlot(uint16_t slot) const;
  uint64_t BytesInSlot(uint16_t slot) const;
  void ForEachInSlot(uint16_t slot, FunctionRef<bool(const Object&)> visit) const;  // false: stop

 private:
  friend class Edit;
  friend class Keyspace;
  const Object* FindStored(std::string_view key) const;
  void NoteAccess(const Object& object) const;
  const Object* Live(std::string_view key) const;
  bool IsLive(const Object& object) const { return !object.may_expire() || IsLiveExpiring(object); }
  bool IsLiveExpiring(const Object& object) const;
  void NoteContents(const Db& contents, uint64_t* floor);

  Keyspace& keyspace_;
  const int index_;
  const AccessContext access_;
};

}  // namespace kiwi::keyspace
