// Turns a backup, or an archive up to a target, into data from which a clone or a recovered cluster begins.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "backup/frame.h"
#include "backup/target.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "datadir/state_store.h"
#include "keyspace/keyspace.h"

namespace kiwi::backup {

struct RestoreSource {
  std::string path;       // A backup or an archive.
  Target until = {};      // Only for an archive.
  bool keep_ttl = false;  // The time since the restored point does not count against times to live.
};

// Holds restored data in memory. One thread uses it, and takes no stripe locks.
class Image {
 public:
  // Reads and verifies the whole source. It fails if a file is damaged, a key is missing, or the data need more than
  // `feature_level`. For an archive, the caller must have called script::ReserveApplyInterpreter.
  static Result<Image> Load(const RestoreSource& source, const Keys& keys, uint64_t feature_level,
                            Clock* clock);

  keyspace::Keyspace& keyspace() const { return *keyspace_; }
  // The membership is that of the cluster from which the data come.
  const datadir::CheckpointHost& host() const { return host_; }
  // Returns an identifier of the restored data. Two images with the same name hold the same data.
  const std::string& name() const { return name_; }
  // Returns the time at which the source had these data.
  int64_t unix_ms() const { return unix_ms_; }
  // Returns a database whose clock is set to the restored point.
  keyspace::Db db(int index) const;

  // Deletes all keys of the slots for which `drops` returns true.
  void DropSlots(FunctionRef<bool(uint16_t slot)> drops);
  // Removes the shard's state, but no keys.
  void ForgetShard();
  // Converts a shard's data into an unsharded cluster with the keys that the shard owned.
  void MakeClone();
  // Writes a backup under the current key, durably. It replaces the file at `path`.
  Status Save(const std::string& path, const Keys& keys);

 private:
  Image() = default;
  Status LoadBackup(const std::string& path, const Keys& keys, uint64_t feature_level);
  Status LoadArchive(const RestoreSource& source, const Keys& keys, uint64_t feature_level);

  std::unique_ptr<keyspace::Keyspace> keyspace_;
  datadir::CheckpointHost host_;
  std::string name_;
  int64_t unix_ms_ = 0;
};

}  // namespace kiwi::backup
