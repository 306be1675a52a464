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
// never fsynced. Outside tests, this class serves only as an in-memory overlay: with
// LieAboutAllSyncs it writes nothing, which lets an engine open on a full disk (managed_backend.h).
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
  // `seed` drives the random choices for torn writes and flipped bits.
  explicit FaultInjectionFs(uint64_t seed = 1) : faults_(seed), random_(seed) {}
  FaultInjectionFs(const FaultInjectionFs&) = delete;
  FaultInjectionFs& operator=(const FaultInjectionFs&) = delete;

  FileFaults& faults() { return faults_; }

  enum class Tails { kDrop, kTear };
  // Simulates a power failure, which drops all data that are not durable. With kTear, a random
  // prefix of each file's unsynced tail and a random subset of its overwritten sectors survive. All
  // existing handles and sessions get errors from now on; see session().
  void Crash(Tails tails = Tails::kDrop);

  // Returns the session number, which changes with each Crash. Callers read it once and pass it to
  // every call, so that objects created before a crash get errors after it.
  uint64_t session() const;

  class Node;
  struct Handle {
    std::shared_ptr<Node> node;
    std::string path;
    uint64_t session = 0;
  };

  // The file operations below return kNotFound, kNoSpace or kIo on error. Create replaces an
  // existing file.
  Result<Handle> Create(uint64_t session, const std::string& path);
  Result<Handle> Open(uint64_t session, const std::string& path);
  Status Append(const Handle& handle, std::string_view data);
  // Overwrites whole 512-byte sectors inside a synced file. Needs no free space.
  Status Overwrite(const Handle& handle, uint64_t offset, std::string_view sectors);
  Status Sync(const Handle& handle);
  Result<size_t> Read(const Handle& handle, uint64_t offset, size_t size, char* out);
  Result<uint64_t> Size(const Handle& handle);
  Status Truncate(const Handle& handle, uint64_t size);  // Durable when it returns.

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
    std::string to;              // The new name, for kRename.
    std::shared_ptr<Node> node;  // The new file, for kCreate.
  };
  struct Directory {
    std::map<std::string, std::shared_ptr<Node>> names;  // The entries that the engine sees.
    std::map<std::string, std::shared_ptr<Node>> real;   // The entries that are really on disk.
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
