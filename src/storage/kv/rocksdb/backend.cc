// The storage backend adapter for RocksDB 7.8.
#include <rocksdb/cache.h>
#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/listener.h>
#include <rocksdb/options.h>
#include <rocksdb/sst_file_reader.h>
#include <rocksdb/table.h>
#include <rocksdb/write_batch.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdarg>
#include <cstdio>
#include <string>
#include <utility>

#include "base/log.h"
#include "storage/fs/files.h"
#include "storage/kv/factory.h"
#include "storage/kv/managed_backend.h"
#include "storage/kv/recovery_check.h"
#include "storage/kv/rocksdb/files.h"

namespace kiwi::storage {
namespace {

constexpr int kBackgroundJobs = 2;  // Concurrent flushes and compactions.
// The cold store has small blocks for its point reads. Without readahead, compactions and scans
// would wait for the disk once for each of them, and writes would stall behind the compactions.
constexpr size_t kColdReadaheadBytes = 256 << 10;

// Returns the path of the first table in the directory that cannot be opened or fails its checksum,
// or an empty string. Reads every table, so call it only after an error.
std::string FindDamagedTable(const rocksdb::Options& options, const DiskFiles& files) {
  const auto names = files.List();
  if (!names.ok()) return {};
  for (const std::string& name : *names) {
    if (!name.ends_with(".sst")) continue;
    rocksdb::SstFileReader reader(options);
    if (!reader.Open(files.Path(name)).ok() || !reader.VerifyChecksum().ok()) {
      return files.Path(name);
    }
  }
  return {};
}

rocksdb::Slice ToRocksSlice(std::string_view s) { return ToSlice<rocksdb::Slice>(s); }

Status FromRocks(const rocksdb::Status& s) {
  if (s.ok()) return {};
  const std::string text = "rocksdb: " + s.ToString();
  if (s.IsNotFound()) return {StatusCode::kNotFound, text};
  if (s.IsCorruption()) return {StatusCode::kCorruption, text};
  if (s.IsNoSpace() || SaysNoSpace(text)) return {StatusCode::kNoSpace, text};
  if (s.IsInvalidArgument() || s.IsNotSupported()) return {StatusCode::kInvalidArgument, text};
  if (s.IsBusy() || s.IsTryAgain()) return {StatusCode::kBusy, text};
  return {StatusCode::kIo, text};
}

// Forwards RocksDB's log lines to Kiwi's log, so that no LOG files grow in the data directory.
// Their level is lowered, because RocksDB's warnings are mostly routine (such as a full memtable),
// and its errors are also returned as statuses.
class LogForwarder final : public rocksdb::Logger {
 public:
  LogForwarder() : rocksdb::Logger(rocksdb::InfoLogLevel::WARN_LEVEL) {}
  using rocksdb::Logger::Logv;
  void Logv(const rocksdb::InfoLogLevel level, const char* format, va_list args) override {
    if (level < GetInfoLogLevel()) return;
    std::array<char, 512> line{};
    std::vsnprintf(line.data(), line.size(), format, args);
    std::replace(line.begin(), line.end(), '\n', ' ');
    if (level >= rocksdb::InfoLogLevel::ERROR_LEVEL) {
      KIWI_LOG(kWarn, "rocksdb {}", line.data());
    } else {
      KIWI_LOG(kDebug, "rocksdb {}", line.data());
    }
  }
  void Logv(const char*, va_list) override {}
};

// Makes every background error final, so that all writes fail until ManagedBackend::Resume reopens
// the database. This also disables RocksDB's own recovery from a full disk, which can deadlock: the
// recovery waits for a stalled writer, which in turn waits for the recovery (seen in 9.10).
class StopOnError final : public rocksdb::EventListener {
 public:
  void OnBackgroundError(rocksdb::BackgroundErrorReason, rocksdb::Status* error) override {
    *error = rocksdb::Status(*error, rocksdb::Status::kFatalError);
  }
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, rocksdb::Status,
                            bool* auto_recovery) override {
    *auto_recovery = false;
  }
};

class RocksBatch final : public WriteBatch {
 public:
  void Put(std::string_view key, std::string_view value) override {
    Take(batch_.Put(ToRocksSlice(key), ToRocksSlice(value)));
  }
  void PutParts(std::string_view key, const std::string_view* parts, size_t count) override {
    constexpr size_t kOnStack = 8;
    std::array<rocksdb::Slice, kOnStack> few;
    std::vector<rocksdb::Slice> many;
    rocksdb::Slice* slices = few.data();
    if (count > kOnStack) {
      many.resize(count);
      slices = many.data();
    }
    for (size_t i = 0; i < count; ++i) slices[i] = ToRocksSlice(parts[i]);
    const rocksdb::Slice key_slice = ToRocksSlice(key);
    Take(batch_.Put(rocksdb::SliceParts(&key_slice, 1),
                    rocksdb::SliceParts(slices, static_cast<int>(count))));
  }
  void Delete(std::string_view key) override { Take(batch_.Delete(ToRocksSlice(key))); }
  void DeleteRange(std::string_view begin, std::string_view end) override {
    if (begin < end) Take(batch_.DeleteRange(ToRocksSlice(begin), ToRocksSlice(end)));
  }
  void Clear() override {
    batch_.Clear();
    error_ = {};
  }
  size_t SizeBytes() const override { return batch_.GetDataSize(); }

  rocksdb::WriteBatch* native() { return &batch_; }
  // Returns the error if RocksDB refused one of the batch's mutations. RocksDB limits keys, values
  // and batches to 4 GB.
  const rocksdb::Status& error() const { return error_; }

 private:
  void Take(const rocksdb::Status& s) {
    if (!s.ok()) error_ = s;
  }

  rocksdb::WriteBatch batch_;
  rocksdb::Status error_;
};

class RocksSnapshot final : public Snapshot {
 public:
  RocksSnapshot(rocksdb::DB* db, std::atomic<int>* views)
      : view_(views), db_(db), native_(db->GetSnapshot()) {}
  ~RocksSnapshot() override { db_->ReleaseSnapshot(native_); }
  const rocksdb::Snapshot* native() const { return native_; }

 private:
  View view_;
  rocksdb::DB* db_;
  const rocksdb::Snapshot* native_;
};

rocksdb::ReadOptions NativeRead(const ReadOptions& options) {
  rocksdb::ReadOptions native;
  native.verify_checksums = true;
  if (options.snapshot != nullptr) {
    native.snapshot = static_cast<const RocksSnapshot*>(options.snapshot)->native();
  }
  return native;
}

class RocksIterator final : public Iterator {
 public:
  RocksIterator(rocksdb::DB* db, const ReadOptions& options, size_t readahead_bytes,
                std::atomic<int>* views)
      : view_(views),
        lower_(options.lower),
        upper_(options.upper),
        lower_slice_(lower_),
        upper_slice_(upper_) {
    rocksdb::ReadOptions native = NativeRead(options);
    native.readahead_size = readahead_bytes;
    if (!lower_.empty()) native.iterate_lower_bound = &lower_slice_;
    if (!upper_.empty()) native.iterate_upper_bound = &upper_slice_;
    it_.reset(db->NewIterator(native));
  }
  bool Valid() const override { return it_->Valid(); }
  void SeekToFirst() override { it_->SeekToFirst(); }
  void Seek(std::string_view target) override { it_->Seek(ToRocksSlice(target)); }
  void Next() override { it_->Next(); }
  std::string_view key() const override { return ToView(it_->key()); }
  std::string_view value() const override { return ToView(it_->value()); }
  Status status() const override { return FromRocks(it_->status()); }

 private:
  View view_;
  const std::string lower_;
  const std::string upper_;
  const rocksdb::Slice lower_slice_;
  const rocksdb::Slice upper_slice_;
  std::unique_ptr<rocksdb::Iterator> it_;
};

class RocksEngine final : public DiskEngine {
 public:
  RocksEngine(std::unique_ptr<rocksdb::Env> env, std::shared_ptr<WalOrder> wals,
              std::unique_ptr<rocksdb::DB> db, std::atomic<int>* views)
      : env_(std::move(env)), wals_(std::move(wals)), db_(std::move(db)), views_(views) {}

  Status Write(const WriteOptions& options, WriteBatch* batch) override {
    auto* rocks = static_cast<RocksBatch*>(batch);
    if (!rocks->error().ok()) {
      return {StatusCode::kInvalidArgument, "rocksdb: " + rocks->error().ToString()};
    }
    rocksdb::WriteOptions native;
    native.sync = options.sync;
    rocksdb::WriteBatch* const noted = rocks->native();
    noted->SetSavePoint();
    const std::string note = wals_->TakeSyncNote();
    rocksdb::Status s = note.empty() ? rocksdb::Status() : noted->PutLogData(note);
    if (s.ok()) s = db_->Write(native, noted);
    (void)noted->RollbackToSavePoint();
    return FromRocks(s);
  }

  Status Sync() override { return FromRocks(db_->SyncWAL()); }
  Status Flush() override {
    KIWI_RETURN_IF_ERROR(FromRocks(db_->Flush(rocksdb::FlushOptions())));
    if (!db_->GetOptions().disable_auto_compactions) return {};
    return FromRocks(db_->EnableAutoCompaction({db_->DefaultColumnFamily()}));
  }
  Status Compact() override {
    rocksdb::CompactRangeOptions options;
    options.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForceOptimized;
    return FromRocks(db_->CompactRange(options, nullptr, nullptr));
  }

  Status Get(const ReadOptions& options, std::string_view key, std::string* value) const override {
    return FromRocks(db_->Get(NativeRead(options), ToRocksSlice(key), value));
  }
  std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const override {
    return std::make_unique<RocksIterator>(db_.get(), options, readahead_bytes_, views_);
  }
  std::unique_ptr<const Snapshot> GetSnapshot() const override {
    return std::make_unique<RocksSnapshot>(db_.get(), views_);
  }

  Stats GetStats() const override {
    Stats stats;
    uint64_t part = 0;
    for (const auto* property : {"rocksdb.cur-size-all-mem-tables", "rocksdb.block-cache-usage",
                                 "rocksdb.estimate-table-readers-mem"}) {
      if (db_->GetIntProperty(property, &part)) stats.memory_bytes += part;
    }
    if (db_->GetIntProperty("rocksdb.total-sst-files-size", &part)) stats.disk_bytes = part;
    rocksdb::VectorLogPtr logs;
    if (db_->GetSortedWalFiles(logs).ok()) {
      for (const auto& log : logs) stats.wal_bytes += log->SizeFileBytes();
    }
    stats.disk_bytes += stats.wal_bytes;
    return stats;
  }

 private:
  std::unique_ptr<rocksdb::Env> env_;
  std::shared_ptr<WalOrder> wals_;
  std::unique_ptr<rocksdb::DB> db_;
  std::atomic<int>* views_;
  const size_t readahead_bytes_ = db_->GetDBOptions().compaction_readahead_size;  // 0: adaptive.
};

rocksdb::Options NativeOptions(const BackendOptions& options, rocksdb::Env* env) {
  rocksdb::Options native;
  native.env = env;
  native.create_if_missing = true;
  native.disable_auto_compactions = !DiskFiles(options.path, options.fault_fs).HasSpaceForCopy();
  native.paranoid_checks = true;
  // Disable preallocation. It takes about 10 MB per database, which may be more than the reserve
  // that Kiwi keeps for when the disk fills up.
  native.allow_fallocate = false;
  native.max_open_files = options.max_open_files;
  native.max_background_jobs = kBackgroundJobs;
  native.info_log = std::make_shared<LogForwarder>();
  native.listeners.push_back(std::make_shared<StopOnError>());
  native.max_bgerror_resume_count = 0;
  native.stats_dump_period_sec = 0;
  native.stats_persist_period_sec = 0;
  native.skip_stats_update_on_db_open = true;
  // CheckBeforeRecovery has already cut off a torn tail. A more tolerant recovery mode would
  // mistake damage for a torn tail, and drop acknowledged records.
  native.wal_recovery_mode = rocksdb::WALRecoveryMode::kAbsoluteConsistency;
  native.track_and_verify_wals_in_manifest = true;
  // Use three memtables: one that receives writes, one that is being flushed, and a spare so that
  // writes do not have to wait for the flush.
  constexpr int kMemtables = 3;
  native.write_buffer_size = std::max(options.write_buffer_bytes / kMemtables, size_t{64} << 10);
  native.max_write_buffer_number = kMemtables;
  native.compression = rocksdb::kNoCompression;

  rocksdb::BlockBasedTableOptions table;
  table.block_cache = rocksdb::NewLRUCache(options.block_cache_bytes);
  if (options.profile == Profile::kState) {
    native.level_compaction_dynamic_level_bytes = true;
    table.block_size = 16 << 10;
  } else if (options.profile == Profile::kCold) {
    native.level_compaction_dynamic_level_bytes = true;
    native.allow_concurrent_memtable_write = false;
    // Start the writeback early, because a container counts dirty pages toward its limit.
    native.bytes_per_sync = 1 << 20;
    native.compaction_readahead_size = kColdReadaheadBytes;
    // The applier waits for these writes. Many level-0 files cost a read little, because few of
    // them overlap.
    native.level0_slowdown_writes_trigger = 64;
    native.level0_stop_writes_trigger = 128;
    table.filter_policy.reset(rocksdb::NewBloomFilterPolicy(kBloomBitsPerKey));
  } else {
    // There is only one writer, so concurrent inserts would only add overhead.
    native.allow_concurrent_memtable_write = false;
    native.enable_write_thread_adaptive_yield = false;
    // Log entries are soon deleted by range, so compacting them earlier is wasted work. Allow as
    // many level-0 files as the log produces between two checkpoints.
    native.level0_file_num_compaction_trigger = 16;
    native.level0_slowdown_writes_trigger = 64;
    native.level0_stop_writes_trigger = 128;
    // Do not shorten index keys. With shortened keys, a search for an absent key could read the
    // preceding block, which may hold an entry of hundreds of megabytes.
    table.index_shortening = rocksdb::BlockBasedTableOptions::IndexShorteningMode::kNoShortening;
  }
  native.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  return native;
}

Result<std::unique_ptr<DiskEngine>> OpenRocksEngine(const BackendOptions& options,
                                                    std::atomic<int>* views) {
  KIWI_RETURN_IF_ERROR(CheckBeforeRecovery(options.path, options.fault_fs).status());
  const std::shared_ptr<rocksdb::FileSystem> files =
      options.fault_fs != nullptr ? NewRocksFaultFiles(options.fault_fs)
                                  : NewRocksSystemFiles(options.profile == Profile::kCold);
  auto wals = std::make_shared<WalOrder>();
  std::unique_ptr<rocksdb::Env> env = rocksdb::NewCompositeEnv(NewRocksOrderedWals(files, wals));
  const rocksdb::Options native_options = NativeOptions(options, env.get());
  rocksdb::DB* native = nullptr;
  const rocksdb::Status s = rocksdb::DB::Open(native_options, options.path, &native);
  std::unique_ptr<rocksdb::DB> db(native);
  if (!s.ok()) {
    if (s.IsIOError() && SaysLocked(s.ToString())) return LockedError(options.path);
    Status status = FromRocks(s).WithContext("cannot open " + options.path);
    if (!s.IsCorruption()) return status;
    const std::string table =
        FindDamagedTable(native_options, DiskFiles(options.path, options.fault_fs));
    return table.empty() ? status : status.WithContext(table + " is damaged");
  }
  return std::unique_ptr<DiskEngine>(
      std::make_unique<RocksEngine>(std::move(env), std::move(wals), std::move(db), views));
}

std::unique_ptr<WriteBatch> NewRocksBatch() { return std::make_unique<RocksBatch>(); }

}  // namespace

Result<std::unique_ptr<Backend>> OpenRocksDb(const BackendOptions& options) {
  return ManagedBackend::Open({"rocksdb", OpenRocksEngine, NewRocksBatch}, options);
}

}  // namespace kiwi::storage
