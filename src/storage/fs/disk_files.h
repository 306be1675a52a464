#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/status.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::storage {

// Accesses a database's directory for the checks around an engine, through `fault_fs` unless that
// is null. Short-lived and not thread-safe.
class DiskFiles {
 public:
  DiskFiles(std::string directory, FaultInjectionFs* fault_fs);

  std::string Path(const std::string& name) const { return directory_ + "/" + name; }
  Result<std::vector<std::string>> List() const;
  Result<uint64_t> Size(const std::string& name) const;
  Result<std::string> Read(const std::string& name) const;
  // Truncates a file durably.
  Status Cut(const std::string& name, uint64_t size) const;
  // Makes all files durable as far as that needs no space, and drops them from the page cache. Later
  // reads then return only what would survive a power failure.
  Status SyncAll() const;
  // Returns false if the disk's free space is known to be less than the size of the files.
  bool HasRoomForCopy() const;
  // Writes, syncs and removes a file of this many bytes.
  Status ProveWritable(uint64_t bytes) const;

 private:
  const std::string directory_;
  FaultInjectionFs* const fault_fs_;
  const uint64_t session_;
};

}  // namespace kiwi::storage
