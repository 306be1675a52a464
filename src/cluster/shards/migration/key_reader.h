// Reads the keys of migrating slots, and later changes to those keys, so that they can be sent to
// the target.
//
// Everything goes through one queue, which the target applies in order. A key is current if its
// value and all its changes have been queued, and stale otherwise. At first all keys are stale, and
// a scan queues their values.
//
// A write to a large current key is queued as a command, which the target repeats with the source's
// timestamp. The command's other keys are made current first. Any other change only marks its key
// stale, and the next round queues the value again. Resending the value is correct for every kind
// of write, and is cheap for a small key however often the key changes.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>
#include <unordered_set>
#include <variant>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "base/status.h"
#include "cluster/shards/log/migration_log.h"
#include "cluster/shards/node/local_shard.h"
#include "commands/keys/dump.h"
#include "keyspace/change.h"

namespace kiwi::shards {

struct Chunk {
  std::string keys;    // Encoded commands::ChunkEntry values.
  uint64_t count = 0;  // The number of keys that begin in this chunk.
  uint64_t growth_bytes = 0;
  int64_t work_ns = 0;  // Estimated time that the target needs to apply the chunk.
};

// Returns the error that ends a migration when it cannot keep up with the writes to its slots.
Status KeysChangeTooFast();

// The public methods must be called from a single thread, with no stripe lock held. A keyspace has
// at most one KeyReader at a time.
class KeyReader final : private keyspace::SlotWatch::Listener {
 public:
  using Send = FunctionRef<Status(Chunk)>;

  // The reader converts all times to Unix times with the fixed `unix_offset_ms`, so that a wall
  // clock change does not alter the intervals between them.
  KeyReader(const LocalShard& local, SlotSet slots, int64_t unix_offset_ms);
  ~KeyReader() override;
  KeyReader(const KeyReader&) = delete;
  KeyReader& operator=(const KeyReader&) = delete;

  // Returns the memory used by the slots that have not been fully scanned. This covers all slots at
  // first, and is 0 after the first round.
  uint64_t Bytes() const;
  // Sends everything that changed before the call; the first round sends all keys. The reader is
  // unusable after an error.
  Status SendRound(Send send);

 private:
  using Keys = std::unordered_set<std::string, StringHash, std::equal_to<>>;
  struct Item {
    commands::ChunkEntry entry;
    // For a large key, its value, which is then not stored in `entry`.
    commands::HeldPieces pieces = nullptr;
    uint64_t growth_bytes = 0;
    int64_t work_ns = 0;
    uint64_t charged_bytes = 0;  // The item's share of backlog_bytes_.

    int64_t WorkOfWriteNs() const {
      return std::holds_alternative<commands::RepeatedWrite>(entry) ? work_ns : 0;
    }
  };
  // How the write being applied is sent to the target: by resending whole values (kValues), by
  // repeating the command (kCommand), or as an HDEL of expired hash fields (kExpiredFields).
  enum class Route : uint8_t { kValues, kCommand, kExpiredFields };

  void BeginWrite(const keyspace::Db& db) override;
  void EndWrite(const keyspace::Db& db, bool complete) override;
  void OnKeyChanged(uint16_t slot, std::string_view key) override;
  void OnFieldsExpired(std::string_view key, const keyspace::ExpiredFields& fields) override;
  void OnKeysReplaced() override;

  uint64_t BytesOfKeys() const;  // Returns the memory of the objects named in keys_.

  bool IsCurrent(std::string_view key) const KIWI_REQUIRES(mu_);
  void MakeStale(std::string_view key) KIWI_REQUIRES(mu_);
  void MakeCurrent(std::string_view key) KIWI_REQUIRES(mu_);
  void QueueWrite(commands::RepeatedWrite write, uint64_t growth_bytes, int64_t work_ns)
      KIWI_REQUIRES(mu_);
  void Queue(Item item, uint64_t bytes) KIWI_REQUIRES(mu_);
  void Charge(uint64_t bytes) KIWI_REQUIRES(mu_);

  void Listen(Listener* listener);
  // Returns a view of database 0 that includes expired keys.
  keyspace::Db StoredKeys() const;
  // Returns the queue item for a key. The caller must hold the key's stripe lock. `object` is null
  // if the key does not exist.
  Item ReadKey(std::string_view key, const keyspace::Object* object) const;
  void ReadPage();
  // Queues the value of one key that is stale in this round. Returns false if no such key is left.
  bool ReadStaleKey();
  // Sends the items that are currently queued. The last few may remain in chunk_ until that chunk
  // is full.
  Status SendQueued(Send send);
  Status SendItem(Item item, Send send);
  Status SendEntry(const commands::ChunkEntry& entry, uint64_t growth_bytes, int64_t work_ns,
                   Send send);

  const LocalShard local_;
  const SlotSet slots_;
  const int64_t unix_offset_ms_;

  // Reader's thread only.
  std::deque<uint16_t> unread_;  // Slots that the scan has not finished.
  Chunk chunk_;
  int64_t large_values_ns_ = 0;  // Time spent on sending values in pieces.

  // State of the write that is being applied. Only the applier uses it.
  Route route_ = Route::kValues;
  bool changed_ = false;
  std::vector<std::string_view> keys_;
  uint64_t bytes_before_ = 0;
  int64_t begin_ns_ = 0;
  uint64_t feature_level_ = 0;

  // A key becomes current or stale only while both mu_ and the key's stripe lock are held.
  mutable Mutex mu_;
  uint32_t scan_slot_ KIWI_GUARDED_BY(mu_) = 0;  // The scan has finished all lower slots.
  uint64_t cursor_ KIWI_GUARDED_BY(mu_) = 0;  // The scan cursor within the first unfinished slot.
  Keys early_ KIWI_GUARDED_BY(mu_);           // Keys queued before the scan reached them.
  Keys this_round_ KIWI_GUARDED_BY(mu_);      // Stale keys that this round must send again.
  Keys next_round_ KIWI_GUARDED_BY(mu_);
  std::deque<Item> queue_ KIWI_GUARDED_BY(mu_);
  uint64_t backlog_bytes_ KIWI_GUARDED_BY(mu_) = 0;  // memory of the key sets and queued writes
  uint64_t backlog_bytes_max_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t backlog_work_ns_ KIWI_GUARDED_BY(mu_) = 0;  // work of the queued writes
  // How many more bytes of large values may be queued without counting toward backlog_bytes_. Such
  // values share their memory with the keyspace.
  uint64_t shared_bytes_left_ KIWI_GUARDED_BY(mu_) = 0;
  Status error_ KIWI_GUARDED_BY(mu_);  // Once this is set, every key counts as stale.
};

}  // namespace kiwi::shards
