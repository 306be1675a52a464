// Makes write-ahead log files durable in order: before a new file is created, all older ones are
// synced. Otherwise, a crash soon after an engine has switched files could keep records in the new
// file and lose some in the old one. LevelDB would even acknowledge a sync of the new file while
// the end of the old one is only in memory. Because of this order, recovery can require all log
// files but the last to be complete. The cost is one sync per memtable.
//
// Within the last file, a power failure may keep any subset of the unsynced pages. So the first
// write after a sync carries a sync note, which says how much of the file was durable. Zeroed
// sectors within the durable part indicate damage, whereas zeroed sectors after it indicate a torn
// write (recovery_check.h). A clean close writes a final note.
#pragma once

#include <atomic>
#include <cstdint>
#include <set>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::storage {

// Returns true for a name that RocksDB and LevelDB give to a log file: at least six digits, and
// ".log".
bool IsWalPath(std::string_view path);
// Returns true for any other name that ends in ".log". The engines would take a text log such as
// 6379.log for their own, so their adapters leave these names out of directory listings.
bool IsForeignLog(std::string_view name);
// Returns the number in the name of a log file.
uint64_t WalNumber(std::string_view path);
// Scans `bytes`, the contents of write-ahead log `number`, for sync notes, and returns how many
// bytes they say were durable.
uint64_t NotedSyncedBytes(uint64_t number, std::string_view bytes);

// One object per database. Thread-safe.
class WalOrder {
 public:
  // An open log file. Its adapter calls Appended() after an append, and Synced() after a sync.
  class File {
   public:
    explicit File(std::string_view path) : number_(WalNumber(path)) {}
    virtual ~File() = default;
    // Syncs this file before a newer log file is created. The engine may append or sync
    // concurrently.
    virtual Status SyncForSuccessor() = 0;

    void Appended(uint64_t bytes) { size_ += bytes; }
    uint64_t size() const { return size_; }
    // Records that the first `bytes` bytes are durable.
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
  // Unregisters the file. If SyncOpen is running, waits for it to finish first.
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
  // Returns a sync note that the engine must put into its write-ahead log with the next write, or
  // an empty string if nothing was synced since the last call. If the note is used as a key, it
  // sorts before all printable keys.
  std::string TakeSyncNote();

 private:
  Mutex mu_;
  std::set<File*> open_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::storage
