// Makes write-ahead logs durable in order: before a new one is created, all older ones are synced.
// Otherwise, a crash soon after an engine changed its log could keep records of the new file and
// lose some of the old one. LevelDB would even acknowledge a sync of the new file while the end of
// the old one is only in memory. With this order, all log files but the last must be complete when
// a database is opened. The cost is one sync per memtable.
//
// Within the last file, a power failure may keep any pages that were not synced. So the first write
// after a sync carries a sync note, which says how much of the file was durable. A gap that a note
// covers is damage; any other gap is a torn write (recovery_check.h). A clean close writes a last note.
#pragma once

#include <atomic>
#include <cstdint>
#include <set>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::storage {

inline bool IsWalPath(std::string_view path) { return path.ends_with(".log"); }
// Returns the number in the name of a log file.
uint64_t WalNumber(std::string_view path);
// Returns how many bytes of the log file `number` were durable, by the sync notes in `bytes`.
uint64_t NotedSyncedBytes(uint64_t number, std::string_view bytes);

// One object per database. Thread-safe.
class WalOrder {
 public:
  // An open log file. Its adapter calls Appended() after an append, and Synced() after a sync.
  class File {
   public:
    explicit File(std::string_view path) : number_(WalNumber(path)) {}
    virtual ~File() = default;
    // Syncs this file before a newer log file is created. The engine may append or sync concurrently.
    virtual Status SyncForSuccessor() = 0;

    void Appended(uint64_t bytes) { size_ += bytes; }
    uint64_t size() const { return size_; }
    // The first `bytes` bytes are durable.
    void Synced(uint64_t bytes) { synced_ = bytes; }

   private:
    friend class WalOrder;

    const uint64_t number_;
    std::atomic<uint64_t> size_{0};
    std::atomic<uint64_t> synced_{0};
    std::atomic<uint64_t> noted_{0};  // synced_ as of the last sync note
  };

  void Add(File* file) {
    MutexLock lock(mu_);
    open_.insert(file);
  }
  // Waits until no thread is syncing the file.
  void Remove(File* file) {
    MutexLock lock(mu_);
    open_.erase(file);
  }
  // Syncs all open log files. Call before creating a new one.
  Status SyncOpen() {
    MutexLock lock(mu_);
    for (File* file : open_) {
      if (file->size_ != file->synced_) KIWI_RETURN_IF_ERROR(file->SyncForSuccessor());
    }
    return {};
  }
  // Returns bytes that the engine must put into its log with the next write, or an empty string if
  // nothing was synced since the last call. As a key, a note sorts before all printable ones.
  std::string TakeSyncNote();

 private:
  Mutex mu_;
  std::set<File*> open_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::storage
