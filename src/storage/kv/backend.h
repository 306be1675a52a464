// Interface of all persistent storage: an ordered map of byte strings. Implementations: memory,
// rocksdb, leveldb (factory.h). src/storage/README.md explains how to add one.
//
// Contract of every implementation (tests/unit/storage/kv/backend_contract_test.cc):
//   - keys are ordered bytewise, unsigned; keys and values may contain any bytes;
//   - Write() applies its batch atomically: even after a crash, all of it or none;
//   - writes survive a crash in order: if one is present, so are all that returned before it;
//   - a write with sync, or Sync(), makes itself AND all earlier writes durable;
//   - after the first failed write or sync, all later writes return its error, until Resume()
//     succeeds or the backend is opened again (a failed fsync is never retried as success); reads
//     continue;
//   - on a full disk, Open() succeeds for an existing database, which then counts as failed;
//   - Open() refuses damaged data (kCorruption, naming file and offset if known), but removes an
//     incomplete write at the end of the write-ahead log, which was never acknowledged.
// Threads: all functions are thread-safe, but an Iterator or WriteBatch belongs to one thread at a
// time. A backend must outlive its snapshots and iterators.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/metrics/histogram.h"
#include "base/status.h"

namespace kiwi::storage {

class FaultInjectionFs;

// Selects how the engine is tuned.
enum class Profile {
  kLog,    // the Raft log: little memory, writes are synced soon, and entries are deleted soon
  kState,  // checkpoints of the keyspace: rows that are compressed already, written in order
};

struct BackendOptions {
  std::string name = "rocksdb";  // a name from Backends()
  std::string path;              // its directory, created if missing; not used by memory
  Profile profile = Profile::kState;

  // Maximum memory for unflushed writes. A Raft log causes little I/O while it is smaller than a
  // third of this: most of its entries are then deleted before they are written to a table.
  size_t write_buffer_bytes = size_t{64} << 20;
  size_t block_cache_bytes = size_t{16} << 20;
  int max_open_files = 256;
  int background_threads = 2;

  // Not owned; must outlive the backend. Null: use the operating system's files directly.
  FaultInjectionFs* fault_fs = nullptr;
};

// Collects mutations; later ones win. Created by Backend::NewBatch, and valid for that backend
// only.
class WriteBatch {
 public:
  virtual ~WriteBatch() = default;
  virtual void Put(std::string_view key, std::string_view value) = 0;
  // The value is the concatenation of the parts, which need not be copied first.
  virtual void PutParts(std::string_view key, const std::string_view* parts, size_t count) = 0;
  virtual void Delete(std::string_view key) = 0;
  // Deletes all keys in [begin, end).
  virtual void DeleteRange(std::string_view begin, std::string_view end) = 0;
  virtual void Clear() = 0;
  virtual size_t SizeBytes() const = 0;
};

// A consistent view of the data at the time of its creation. Destroy it to release it.
class Snapshot {
 public:
  virtual ~Snapshot() = default;
};

class Iterator {
 public:
  virtual ~Iterator() = default;
  virtual bool Valid() const = 0;
  virtual void SeekToFirst() = 0;
  virtual void Seek(std::string_view target) = 0;  // moves to the first key at or after target
  virtual void Next() = 0;
  virtual std::string_view key() const = 0;  // valid until the next move
  virtual std::string_view value() const = 0;
  // Not ok: the iterator found damage or a read error. Valid() is false then.
  virtual Status status() const = 0;
};

struct ReadOptions {
  const Snapshot* snapshot = nullptr;  // null: the latest
  std::string lower;                   // iterators: first key, inclusive; empty: no bound
  std::string upper;                   // exclusive; empty: no bound
};

struct WriteOptions {
  bool sync = false;
};

struct Stats {
  uint64_t disk_bytes = 0;    // live files
  uint64_t memory_bytes = 0;  // write buffers and caches
  uint64_t wal_bytes = 0;
  // Totals since the backend was opened; only for backends on a disk.
  uint64_t writes = 0;          // batches
  uint64_t bytes_written = 0;   // size of the batches as given
  uint64_t errors = 0;          // writes and syncs that failed
  metrics::HistogramSum syncs;  // synced writes, and syncs alone
};

class Backend {
 public:
  virtual ~Backend() = default;

  virtual std::unique_ptr<WriteBatch> NewBatch() const = 0;
  virtual Status Write(const WriteOptions& options, WriteBatch* batch) = 0;
  virtual Status Sync() = 0;
  // Writes out and frees the write buffers (memtables), so that memory and log files shrink.
  virtual Status Flush() = 0;
  // Frees the disk space of all deleted data. It may rewrite all other data.
  virtual Status Compact() { return Flush(); }
  // kNotFound if the key does not exist.
  virtual Status Get(const ReadOptions& options, std::string_view key,
                     std::string* value) const = 0;
  virtual std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const = 0;
  virtual std::unique_ptr<const Snapshot> GetSnapshot() const = 0;
  virtual Stats GetStats() const = 0;
  // Makes the backend accept writes again, after checking that the disk is writable. Call once the
  // cause of an error is gone (for example, there is space again). Failed writes are not retried.
  // If Resume returns an error, the backend keeps refusing writes.
  virtual Status Resume() = 0;
  virtual std::string_view Name() const = 0;
};

}  // namespace kiwi::storage
