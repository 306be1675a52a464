// Loads a backup, or replays an archive up to a Target, to get the initial data of a cloned or
// recovered cluster.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "backup/frame.h"
#include "backup/target.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "datadir/state_store.h"
#include "keyspace/keyspace.h"

namespace kiwi::backup {

struct RestoreSource {
  std::string path;       // A backup or an archive.
  Target until = {};      // Only for an archive.
  bool keep_ttl = false;  // Keys keep the TTL that they had at the restored point.
};

class Reader;
struct Backup;

using KeyFilter = std::function<bool(std::string_view key)>;

// Holds restored data in memory. Only one thread may use it, so callers need not lock the keyspace.
class Image {
 public:
  // Reads and verifies the whole source. Fails if a file is damaged, an encryption key is missing,
  // or the data requires a feature level above `feature_level`. Before loading an archive, the
  // caller must call lua::ReserveApplyInterpreter.
  static Result<Image> Load(const RestoreSource& source, const Keys& keys, uint64_t feature_level,
                            Clock* clock);
  // Loads this very backup, replays the archive up to `last_index`, and discards the result. Fails
  // like Load.
  static Status Verify(const Reader& archive, const Backup& backup, raft::LogIndex last_index,
                       const Keys& keys, uint64_t feature_level);

  keyspace::Keyspace& keyspace() const { return *keyspace_; }
  // Returns the Raft metadata at the restored point. Its membership is that of the source cluster.
  const datadir::CheckpointHost& host() const { return host_; }
  // Returns an identifier of the restored data. Two images with the same name hold the same data.
  const std::string& name() const { return name_; }
  // Returns the Unix time of the restored point.
  int64_t unix_ms() const { return unix_ms_; }
  // Returns database `index`, with its clock set to the time of the restored point.
  keyspace::Db db(int index) const;

  // Deletes all keys of the slots for which `drops` returns true, and those of the other slots that
  // are not `wanted`. Returns their memory to the system.
  void DropSlots(FunctionRef<bool(uint16_t slot)> drops, const KeyFilter& wanted = nullptr);
  // Copies the keys in `slots` from `other`, in all databases. If `wanted` is set, copies only the
  // keys for which it returns true.
  Status Merge(const Image& other, const shards::SlotSet& slots, const KeyFilter& wanted = nullptr);
  // Works like Load and Merge for a backup file, but holds only a small part of it in memory.
  Status MergeBackup(const RestoreSource& source, const shards::SlotSet& slots, const Keys& keys,
                     uint64_t feature_level, Clock* clock);
  // Removes the "shard:" metadata items, which hold the state of sharding. Deletes no keys.
  void ForgetShard();
  // Converts a shard's data into that of an unsharded cluster, keeping only the keys that the shard
  // owned.
  void MakeClone();
  // Durably replaces the file at `path` with a backup of the image, encrypted with the current key.
  Status Save(const std::string& path, const Keys& keys);

 private:
  Image() = default;
  // With `visit_part`, the image holds only one part of the keys during each call, and none at the
  // end.
  Status LoadBackup(const std::string& path, const Keys& keys, uint64_t feature_level,
                    const std::function<Status()>& visit_part = nullptr);
  // Makes the restored point count as `unix_ms`, so that keys keep their TTL.
  void KeepTtl(int64_t unix_ms);
  Status CopyKeys(const Image& other, const shards::SlotSet& slots, const KeyFilter& wanted) const;
  Status LoadArchive(const RestoreSource& source, const Keys& keys, uint64_t feature_level);

  std::unique_ptr<keyspace::Keyspace> keyspace_;
  datadir::CheckpointHost host_;
  std::string name_;
  int64_t unix_ms_ = 0;
};

}  // namespace kiwi::backup
