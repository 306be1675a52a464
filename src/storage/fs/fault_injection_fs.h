// A file system that simulates power failures and injects faults (FileFaults). It sits between an
// engine's adapter and the real files:
//
//   - Appended data stay in memory until the file is synced, and only then reach the real file.
//     Reads see them at once.
//   - Overwritten sectors stay in memory in the same way. A power failure may keep any of them.
//   - Creating, renaming or deleting a file happens only in memory until its directory is synced.
//     Then the operations are applied to the real directory, in order.
//
// So the real directory always contains exactly what would survive a power failure. Killing the
// process loses all unsynced data, and Crash() does the same within the process. The real files are
// never fsynced. Outside tests, it serves only as an in-memory overlay: with lying syncs it writes
// nothing, which lets an engine open on a full disk (managed_backend.h).
//
// A failed sync loses its data permanently, as on Linux: a later sync of that file succeeds, and
// leaves zeros or the old contents in their place. New directories are created at once.
//
// Thread-safe. Paths are absolute or relative to the working directory. Nothing else may access the
// files while a FaultInjectionFs manages them.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"
#include "storage/fs/file_faults.h"

namespace kiwi::storage {

class FaultInjectionFs {
 public:
  // The seed is used for partially lost writes and flipped bits.
  explicit FaultInjectionFs(uint64_t seed = 1) : faults_(seed), random_(seed) {}
  FaultInjectionFs(const FaultInjectionFs&) = delete;
  FaultInjectionFs& operator=(const FaultInjectionFs&) = delete;

  FileFaults& faults() { return faults_; }

  enum class Tails { kDrop, kTear };
  // Drops all data that are not durable. With kTear, a random part of each file's unsynced end
  // survives, and any of its overwritten sectors. All earlier users of the FaultInjectionFs get errors from now
  // on; see session().
  void Crash(Tails tails = Tails::kDrop);

  // Changes with each Crash. An adapter reads it once and passes it to every call, so that calls
  // from before a crash fail.
  uint64_t session() const;

  class Node;
  struct Handle {
    std::shared_ptr<Node> node;
    std::string path;
    uint64_t session = 0;
  };

  // Errors: kNotFound, kNoSpace, kIo.
  Result<Handle> Create(uint64_t session, const std::string& path);  // replaces a file of that name
  Result<Handle> Open(uint64_t session, const std::string& path);
  Status Append(const Handle& handle, std::string_view data);
  // Overwrites whole 512-byte sectors inside a synced file. Needs no free space.
  Status Overwrite(const Handle& handle, uint64_t offset, std::string_view sectors);
  Status Sync(const Handle& handle);
  Result<size_t> Read(const Handle& handle, uint64_t offset, size_t size, char* out);
  Result<uint64_t> Size(const Handle& handle);
  Status Truncate(const Handle& handle, uint64_t size);  // durable at return

  Status SyncDirectory(uint64_t session, const std::string& path);
  Status Rename(uint64_t session, const std::string& from, const std::string& to);
  Status Remove(uint64_t session, const std::string& path);
  bool Exists(uint64_t session, const std::string& path);
  Result<std::vector<std::string>> List(uint64_t session, const std::string& path);

 private:
  struct Operation {
    enum class Kind { kCreate, kRename, kRemove };
    Kind kind;
    std::string name;
    std::string to;              // kRename
    std::shared_ptr<Node> node;  // kCreate
  };
  struct Directory {
    std::map<std::string, std::shared_ptr<Node>> names;  // as the engine sees it
    std::map<std::string, std::shared_ptr<Node>> real;   // as it is on disk
    std::vector<Operation> pending;                      // operations that turn `real` into `names`
  };

  Status CheckSession(uint64_t session) const KIWI_REQUIRES(mu_);
  Result<Directory*> Load(const std::string& path) KIWI_REQUIRES(mu_);
  Result<std::shared_ptr<Node>> Find(const std::string& path) KIWI_REQUIRES(mu_);
  Status MakeReal(const std::string& directory, Directory* state, const Operation& operation)
      KIWI_REQUIRES(mu_);

  FileFaults faults_;

  mutable Mutex mu_;
  uint64_t session_ KIWI_GUARDED_BY(mu_) = 1;
  Random random_ KIWI_GUARDED_BY(mu_);
  std::map<std::string, Directory> directories_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::storage
