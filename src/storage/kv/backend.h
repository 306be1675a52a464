// The interface of a storage backend: an ordered map of byte strings. The implementations are
// rocksdb and leveldb (factory.h); docs/guides/add-a-storage-backend.md explains how to add one.
//
// Every implementation must meet this contract (tests/unit/storage/kv/backend_contract_test.cc):
//
// - Keys are ordered as unsigned bytes. Keys and values may contain any bytes.
// - Write() applies its batch atomically, even across a crash.
// - Writes survive a crash in order: if one is present, so are all that returned before it.
// - A write with `sync`, or a call to Sync(), also makes all earlier writes durable.
// - After the first failed write or sync, all later writes return its error until Resume() succeeds
//   or the backend is reopened. A failed fsync is never retried. Reads keep working.
// - Opening an existing database succeeds on a full disk, but leaves the backend in the failed
//   state.
// - Opening refuses damaged data with kCorruption, naming the file and offset if known. It removes
//   an incomplete write at the end of the write-ahead log, since that was never acknowledged.
//
// All functions are thread-safe, but an Iterator or a WriteBatch must be used by one thread at a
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
  kLog,    // The Raft log: little memory, frequent syncs, and short-lived entries.
  kState,  // Keyspace checkpoints: pre-compressed rows, written in key order.
  kCold,   // The cold store: rows that are written in key order, and read one by one.
};

struct BackendOptions {
  std::string name = "rocksdb";  // a name from Backends()
  std::string path;              // The backend's directory, created if missing.
  Profile profile = Profile::kState;

  // Maximum memory for unflushed writes. As long as the Raft log stays below a third of this size,
  // it causes little I/O, because most entries are deleted before they are flushed to a table.
  size_t write_buffer_bytes = size_t{64} << 20;
  size_t block_cache_bytes = size_t{16} << 20;
  int max_open_files = 256;

  // Not owned; must outlive the backend. Null: use the operating system's files directly.
  FaultInjectionFs* fault_fs = nullptr;
};

// Collects mutations; if several affect the same key, the last one wins. Created by
// Backend::NewBatch, and valid only for that backend.
class WriteBatch {
 public:
  virtual ~WriteBatch() = default;
  virtual void Put(std::string_view key, std::string_view value) = 0;
  // Like Put, but the value is the concatenation of `parts`, which saves the caller a copy.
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
  virtual std::string_view key() const = 0;  // Valid until the iterator moves.
  virtual std::string_view value() const = 0;
  // Returns an error if the iterator ran into damage or a failed read. Valid() is then false.
  virtual Status status() const = 0;
};

struct ReadOptions {
  const Snapshot* snapshot = nullptr;  // If null, reads see the latest data.
  std::string lower;                   // For iterators: the inclusive lower bound, or empty.
  std::string upper;                   // For iterators: the exclusive upper bound, or empty.
};

struct WriteOptions {
  bool sync = false;
};

struct Stats {
  uint64_t disk_bytes = 0;    // live files
  uint64_t memory_bytes = 0;  // write buffers and caches
  uint64_t wal_bytes = 0;
  // Totals since the backend was opened. Only on-disk backends fill these in.
  uint64_t writes = 0;          // The number of batches written.
  uint64_t bytes_written = 0;   // total size of the batches
  uint64_t errors = 0;          // writes and syncs that failed
  metrics::HistogramSum syncs;  // durations of synced writes and of Sync calls
};

class Backend {
 public:
  virtual ~Backend() = default;

  virtual std::unique_ptr<WriteBatch> NewBatch() const = 0;
  virtual Status Write(const WriteOptions& options, WriteBatch* batch) = 0;
  virtual Status Sync() = 0;
  // Writes out and frees the write buffers (memtables), so that memory and log files shrink.
  virtual Status Flush() = 0;
  // Frees the disk space used by deleted data. This may rewrite all remaining data.
  virtual Status Compact() { return Flush(); }
  // Returns kNotFound if the key does not exist.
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
