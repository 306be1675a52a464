// The storage backend adapter for LevelDB 1.23.
#include <leveldb/cache.h>
#include <leveldb/comparator.h>
#include <leveldb/db.h>
#include <leveldb/env.h>
#include <leveldb/filter_policy.h>
#include <leveldb/iterator.h>
#include <leveldb/options.h>
#include <leveldb/table.h>
#include <leveldb/write_batch.h>
#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cstdarg>
#include <cstdint>
#include <cstdlib>
#include <fstream>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/bounded_iterator.h"
#include "storage/kv/factory.h"
#include "storage/kv/leveldb/env.h"
#include "storage/kv/managed_backend.h"
#include "storage/kv/recovery_check.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {
namespace {

using leveldb::Slice;

bool Passes(leveldb::Env* env, const std::string& path) {
  uint64_t size = 0;
  leveldb::RandomAccessFile* opened = nullptr;
  if (!env->GetFileSize(path, &size).ok()) return false;
  if (!env->NewRandomAccessFile(path, &opened).ok()) return false;
  const std::unique_ptr<leveldb::RandomAccessFile> file(opened);
  leveldb::Options options;
  options.paranoid_checks = true;
  leveldb::Table* raw = nullptr;
  if (!leveldb::Table::Open(options, file.get(), size, &raw).ok()) return false;
  const std::unique_ptr<leveldb::Table> table(raw);
  leveldb::ReadOptions read;
  read.verify_checksums = true;
  read.fill_cache = false;
  const std::unique_ptr<leveldb::Iterator> it(table->NewIterator(read));
  for (it->SeekToFirst(); it->Valid(); it->Next()) {
  }
  return it->status().ok();
}

// Returns the path of the first table in the directory that fails its checksum, or an empty string.
// Reads every table, so call it only after an error.
std::string FindDamagedTable(leveldb::Env* env, const std::string& directory) {
  std::vector<std::string> names;
  if (!env->GetChildren(directory, &names).ok()) return {};
  for (const std::string& name : names) {
    if (!name.ends_with(".ldb") && !name.ends_with(".sst")) continue;
    const std::string path = directory + "/" + name;
    if (!Passes(env, path)) return path;
  }
  return {};
}

// Maps each table file named in the MANIFEST to whether the database still needs it.
using NamedTables = std::map<std::string, bool>;

// Consumes one field of a version edit. Returns false if the field is malformed. Sets *complete if
// the field is kTagNextFileNumber, which LevelDB requires in every valid MANIFEST.
bool TakeEditField(std::string_view* edit, NamedTables* tables, bool* complete) {
  uint64_t tag = 0;
  uint64_t number = 0;
  std::string_view text;
  if (!GetVarint(edit, &tag)) return false;
  *complete |= tag == kTagNextFileNumber;
  switch (tag) {
    case kTagComparator:
      return GetLengthPrefixed(edit, &text);
    case kTagLogNumber:
    case kTagNextFileNumber:
    case kTagLastSequence:
    case kTagPrevLogNumber:
      return GetVarint(edit, &number);
    case kTagCompactPointer:
      return GetVarint(edit, &number) && GetLengthPrefixed(edit, &text);
    case kTagDeletedTable:
    case kTagNewTable:
      break;
    default:
      return false;
  }
  uint64_t level = 0;
  if (!GetVarint(edit, &level) || !GetVarint(edit, &number)) return false;
  (*tables)[fmt::format("{:06}.ldb", number)] = tag == kTagNewTable;
  if (tag == kTagDeletedTable) return true;
  uint64_t size = 0;
  std::string_view last_key;
  return GetVarint(edit, &size) && GetLengthPrefixed(edit, &text) &&
         GetLengthPrefixed(edit, &last_key);
}

// Returns the table files that no MANIFEST edit mentions. To be safe, returns none if there are
// several MANIFESTs, the MANIFEST is damaged, or a live table is missing. The caller may remove the
// files only while the database is closed, and only after CheckBeforeRecovery has confirmed that no
// writes are missing.
std::vector<std::string> FindLeftoverTables(const DiskFiles& files) {
  const Result<std::vector<std::string>> names = files.List();
  const auto is_manifest = [](const std::string& name) { return name.starts_with("MANIFEST-"); };
  if (!names.ok() || std::ranges::count_if(*names, is_manifest) != 1) return {};
  const Result<std::string> manifest = files.Read(*std::ranges::find_if(*names, is_manifest));
  if (!manifest.ok()) return {};
  NamedTables tables;
  bool understood = true;
  bool complete = false;
  const LogScan scan = ScanLog(*manifest, std::string::npos, [&](std::string_view edit) {
    while (understood && !edit.empty()) understood = TakeEditField(&edit, &tables, &complete);
  });
  if (!understood || !complete || scan.verdict == LogScan::Verdict::kDamaged) return {};
  for (const auto& [name, needed] : tables) {
    if (needed && std::ranges::find(*names, name) == names->end()) return {};
  }
  // Do not treat a table as a leftover just because the MANIFEST lists it as deleted. The edit that
  // deletes it may not be durable yet.
  std::vector<std::string> leftovers;
  for (const std::string& name : *names) {
    if (name.ends_with(".ldb") && !tables.contains(name)) leftovers.push_back(name);
  }
  return leftovers;
}

Slice S(std::string_view s) { return ToSlice<Slice>(s); }

// Discards LevelDB's log output, so that no LOG file is written. The lines have no severity level,
// and add nothing to the errors that LevelDB returns.
class NullLogger final : public leveldb::Logger {
 public:
  void Logv(const char*, std::va_list) override {}
};

// A write batch that emulates DeleteRange, which LevelDB lacks. The batch is stored as segments of
// ordinary mutations, separated by the ranges to delete. Write() expands each range into individual
// key deletions.
class LevelBatch final : public WriteBatch {
 public:
  struct Range {
    std::string begin;
    std::string end;
  };

  void Put(std::string_view key, std::string_view value) override {
    segments_.back().Put(S(key), S(value));
  }
  void PutParts(std::string_view key, const std::string_view* parts, size_t count) override {
    joined_.clear();
    for (size_t i = 0; i < count; ++i) joined_.append(parts[i]);
    Put(key, joined_);
  }
  void Delete(std::string_view key) override { segments_.back().Delete(S(key)); }
  void DeleteRange(std::string_view begin, std::string_view end) override {
    if (begin >= end) return;
    ranges_.push_back({std::string(begin), std::string(end)});
    segments_.emplace_back();
  }
  void Clear() override {
    ranges_.clear();
    segments_.resize(1);
    segments_.back().Clear();
  }
  size_t SizeBytes() const override {
    size_t bytes = 0;
    for (const auto& segment : segments_) bytes += segment.ApproximateSize();
    for (const auto& range : ranges_) bytes += range.begin.size() + range.end.size();
    return bytes;
  }

  bool has_ranges() const { return !ranges_.empty(); }
  leveldb::WriteBatch* simple() { return &segments_.front(); }

  // Builds a LevelDB batch in *out, with each range replaced by deletions of its keys. No other
  // write may happen until that batch is written.
  Status Expand(leveldb::DB* db, leveldb::WriteBatch* out) const {
    leveldb::ReadOptions read;
    read.verify_checksums = true;
    read.fill_cache = false;
    for (size_t i = 0; i < segments_.size(); ++i) {
      out->Append(segments_[i]);
      if (i == ranges_.size()) break;
      const Range& range = ranges_[i];
      std::unique_ptr<leveldb::Iterator> it(db->NewIterator(read));
      for (it->Seek(range.begin); it->Valid() && ToView(it->key()) < range.end; it->Next()) {
        out->Delete(it->key());
      }
      KIWI_RETURN_IF_ERROR(FromLevel(it->status()));
      DeletePutKeys(range, i, out);
    }
    return {};
  }

 private:
  // Adds deletions for the keys in `range` that this batch itself puts, in segments_[0] through
  // segments_[last]. The iterator in Expand misses these keys, because they are not in the database
  // yet.
  void DeletePutKeys(const Range& range, size_t last, leveldb::WriteBatch* out) const {
    struct Collector final : public leveldb::WriteBatch::Handler {
      void Put(const Slice& key, const Slice&) override {
        if (ToView(key) >= range->begin && ToView(key) < range->end) keys.push_back(key.ToString());
      }
      void Delete(const Slice&) override {}
      const Range* range = nullptr;
      std::vector<std::string> keys;
    } collector;
    collector.range = &range;
    for (size_t i = 0; i <= last; ++i) (void)segments_[i].Iterate(&collector);
    for (const std::string& key : collector.keys) out->Delete(key);
  }

  std::vector<leveldb::WriteBatch> segments_ = std::vector<leveldb::WriteBatch>(1);
  std::vector<Range> ranges_;  // ranges_[i] follows segment i
  std::string joined_;
};

class LevelSnapshot final : public Snapshot {
 public:
  LevelSnapshot(leveldb::DB* db, std::atomic<int>* views)
      : view_(views), db_(db), native_(db->GetSnapshot()) {}
  ~LevelSnapshot() override { db_->ReleaseSnapshot(native_); }
  const leveldb::Snapshot* native() const { return native_; }

 private:
  View view_;
  leveldb::DB* db_;
  const leveldb::Snapshot* native_;
};

uint64_t NumberProperty(leveldb::DB* db, const char* name) {
  std::string text;
  db->GetProperty(name, &text);
  return std::strtoull(text.c_str(), nullptr, 10);
}

// Returns half of write_buffer_bytes, because a second memtable may be waiting for its flush.
size_t MemtableBytes(const BackendOptions& options) {
  return std::max(options.write_buffer_bytes / 2, size_t{64} << 10);
}

// Returns true if `thread`, which belongs to this process, is running, runnable or waiting for disk
// I/O.
bool IsThreadBusy(pid_t thread) {
  std::ifstream file(fmt::format("/proc/self/task/{}/stat", thread));
  std::string line;
  if (!std::getline(file, line)) return false;
  // In the stat file, the state follows the thread's name, which is in parentheses.
  const size_t name_end = line.rfind(") ");
  return name_end != std::string::npos && line[name_end + 2] != 'S';
}

// Controls LevelDB's background work (flushes and compactions), so that it cannot keep a full disk
// full. LevelDB schedules one piece of work at a time, and runs all pieces on one thread.
//
//   - With `hold`, the compaction that LevelDB starts on opening is deferred until a memtable is
//     full or flushed.
//   - During CompactAll, the steps of the manual compaction run before any automatic compaction.
//   - The tables of a failed piece of work are removed at once. LevelDB keeps them until it is
//     reopened, which happens only after a write has failed. Until then they would take the space
//     that the next checkpoint needs, and a node that refuses writes may never send that write.
class CompactionEnv final : public leveldb::EnvWrapper {
 public:
  CompactionEnv(std::unique_ptr<leveldb::Env> target, bool hold)
      : EnvWrapper(target.get()), owned_(std::move(target)), holding_(hold) {}
  // Waits for background work to finish. Closing the database waits for LevelDB's own part of that
  // work, but not for this class's cleanup after it.
  ~CompactionEnv() override {
    MutexLock lock(mu_);
    while (unfinished_ > 0) finished_.Wait(mu_);
  }

  void Schedule(void (*work)(void*), void* argument) override {
    MutexLock lock(mu_);
    work_ = work;
    argument_ = argument;
    held_ = holding_;
    if (!held_) Start();
  }
  leveldb::Status NewWritableFile(const std::string& path,
                                  leveldb::WritableFile** result) override {
    if (IsWalPath(path)) Release();
    NoteNewFile(path);
    return EnvWrapper::NewWritableFile(path, result);
  }

  void Opened() {
    MutexLock lock(mu_);
    holding_ = false;
  }
  bool holds_work() {
    MutexLock lock(mu_);
    return held_;
  }
  // Call before a flush. Starts the deferred compaction if level 0 is so full that the flush would
  // wait for it.
  void ReleaseIfFlushWaits(leveldb::DB* db) {
    constexpr uint64_t kStopWritesTables = 12;
    if (NumberProperty(db, "leveldb.num-files-at-level0") >= kStopWritesTables) Release();
  }
  // Compacts all levels from the top down, so that deleted keys are dropped before they are copied.
  // One thread at a time may call this.
  void CompactAll(leveldb::DB* db) {
    ReleaseIfFlushWaits(db);
    compacting_thread_ = gettid();
    db->CompactRange(nullptr, nullptr);
    compacting_thread_ = 0;
  }
  // Starts the deferred compaction, if any. Call before closing the database, which waits for that
  // compaction.
  void Release() {
    MutexLock lock(mu_);
    if (std::exchange(held_, false)) Start();
  }

 private:
  using Work = void (*)(void*);

  struct NewTable {
    std::string path;
    uint64_t manifest_bytes = 0;  // The size of the MANIFEST when the table was created.
  };

  void Start() KIWI_REQUIRES(mu_) {
    ++unfinished_;
    EnvWrapper::Schedule([](void* env) { static_cast<CompactionEnv*>(env)->Run(); }, this);
  }

  void Run() {
    Work work = nullptr;
    void* argument = nullptr;
    {
      MutexLock lock(mu_);
      work = work_;
      argument = argument_;
      // Forget earlier tables, such as those created while the database was being opened.
      new_tables_.clear();
    }
    AwaitManualStep();
    work(argument);
    RemoveAbandonedTables();
    MutexLock lock(mu_);
    --unfinished_;
    finished_.NotifyAll();
  }

  // If CompactAll is running, waits until it has queued its next step. Otherwise LevelDB would
  // choose an automatic compaction, which may need much more space. LevelDB does not report that a
  // step is queued, so this watches the thread that is in CompactRange: that thread wakes when a
  // piece of work ends, queues the next step, and goes back to sleep.
  void AwaitManualStep() const {
    const auto queued = [this] {
      const pid_t thread = compacting_thread_;
      return thread == 0 || !IsThreadBusy(thread);
    };
    runtime::System().Never().Poll(queued, {100us, 100us});
  }

  void NoteNewFile(const std::string& path) {
    MutexLock lock(mu_);
    if (FileName(path).starts_with("MANIFEST-")) manifest_ = path;
    uint64_t bytes = 0;
    if (path.ends_with(".ldb") && !manifest_.empty() && GetFileSize(manifest_, &bytes).ok())
      new_tables_.push_back({.path = path, .manifest_bytes = bytes});
  }

  // Removes the tables that the last piece of background work created but abandoned. A table
  // becomes part of the database only through a MANIFEST edit, so it is abandoned if the MANIFEST
  // has not grown since the table was created.
  void RemoveAbandonedTables() {
    std::vector<NewTable> tables;
    std::string manifest;
    {
      MutexLock lock(mu_);
      tables.swap(new_tables_);
      manifest = manifest_;
    }
    uint64_t bytes = 0;
    if (tables.empty() || !GetFileSize(manifest, &bytes).ok()) return;
    for (const NewTable& table : tables) {
      if (table.manifest_bytes != bytes || !FileExists(table.path)) continue;
      // Truncate the file first. LevelDB keeps it open, so removing it would free no space.
      leveldb::WritableFile* file = nullptr;
      (void)EnvWrapper::NewWritableFile(table.path, &file);
      const std::unique_ptr<leveldb::WritableFile> truncated(file);
      (void)RemoveFile(table.path);
    }
  }

  const std::unique_ptr<leveldb::Env> owned_;
  std::atomic<pid_t> compacting_thread_{0};  // The thread in CompactAll, or 0.
  Mutex mu_;
  CondVar finished_;
  bool holding_ KIWI_GUARDED_BY(mu_);
  bool held_ KIWI_GUARDED_BY(mu_) = false;  // True while work_ is deferred.
  Work work_ KIWI_GUARDED_BY(mu_) = nullptr;
  void* argument_ KIWI_GUARDED_BY(mu_) = nullptr;
  int unfinished_ KIWI_GUARDED_BY(mu_) = 0;  // Calls of Run that are queued or running.
  std::string manifest_ KIWI_GUARDED_BY(mu_);
  std::vector<NewTable> new_tables_ KIWI_GUARDED_BY(mu_);  // Created by the current work.
};

// Resources that a database uses and that must outlive it.
struct Resources {
  // Converts a LevelDB status. For corruption, adds the path of the damaged table, which LevelDB
  // does not report.
  Status Explain(const leveldb::Status& s) const {
    if (!s.IsCorruption()) return FromLevel(s);
    const std::string table = FindDamagedTable(env.get(), path);
    return table.empty() ? FromLevel(s) : FromLevel(s).WithContext(table + " is damaged");
  }

  std::string path;
  NullLogger logger;
  WalOrder wals;
  std::unique_ptr<CompactionEnv> env;
  std::unique_ptr<leveldb::Cache> cache;
};

class LevelCursor {
 public:
  LevelCursor(leveldb::DB* db, const leveldb::ReadOptions& options, const Resources* resources,
              std::atomic<int>* views)
      : resources_(resources),
        view_(std::make_unique<View>(views)),
        it_(db->NewIterator(options)) {}

  // Also checks the status, because LevelDB's iterator skips a damaged block and only records the
  // error.
  bool Valid() const { return it_->Valid() && it_->status().ok(); }
  void SeekToFirst() { it_->SeekToFirst(); }
  void Seek(std::string_view target) { it_->Seek(S(target)); }
  void Next() { it_->Next(); }
  std::string_view key() const { return ToView(it_->key()); }
  std::string_view value() const { return ToView(it_->value()); }
  Status status() const { return resources_->Explain(it_->status()); }

 private:
  const Resources* resources_;
  std::unique_ptr<View> view_;
  std::unique_ptr<leveldb::Iterator> it_;
};

class LevelEngine final : public DiskEngine {
 public:
  LevelEngine(const BackendOptions& options, std::unique_ptr<Resources> resources,
              std::unique_ptr<leveldb::DB> db, std::atomic<int>* views)
      : fault_fs_(options.fault_fs),
        profile_(options.profile),
        memtable_bytes_(MemtableBytes(options)),
        resources_(std::move(resources)),
        db_(std::move(db)),
        views_(views) {
    resources_->env->Opened();
  }
  ~LevelEngine() override { resources_->env->Release(); }

  Status Write(const WriteOptions& options, WriteBatch* batch) override {
    ReaderLock no_compaction(compaction_mu_);
    KIWI_RETURN_IF_ERROR(WriteSyncNote());
    auto* level = static_cast<LevelBatch*>(batch);
    if (!level->has_ranges()) {
      ReaderLock lock(ranges_mu_);
      return WriteNative(options.sync, level->simple());
    }
    WriterLock lock(ranges_mu_);
    leveldb::WriteBatch expanded;
    KIWI_RETURN_IF_ERROR(level->Expand(db_.get(), &expanded));
    return WriteNative(options.sync, &expanded);
  }

  Status Sync() override {
    ReaderLock no_compaction(compaction_mu_);
    leveldb::WriteBatch empty;
    return WriteNative(true, &empty);
  }

  // Flushes by compacting an empty range, since LevelDB flushes its memtable at the start of every
  // manual compaction. CompactRange returns no status, so an empty write follows to pick up any
  // error.
  Status Flush() override {
    // On a nearly full disk, call Compact instead. It needs less space than the automatic
    // compaction that follows a flush.
    if (profile_ == Profile::kLog && !DiskFiles(resources_->path, fault_fs_).HasSpaceForCopy())
      return Compact();
    ReaderLock no_compaction(compaction_mu_);
    resources_->env->ReleaseIfFlushWaits(db_.get());
    const Slice nowhere;
    db_->CompactRange(&nowhere, &nowhere);
    leveldb::WriteBatch empty;
    return WriteNative(false, &empty);
  }
  Status Compact() override {
    WriterLock lock(compaction_mu_);
    resources_->env->CompactAll(db_.get());
    leveldb::WriteBatch empty;
    return WriteNative(false, &empty);
  }

  Status Get(const ReadOptions& options, std::string_view key, std::string* value) const override {
    return resources_->Explain(db_->Get(NativeRead(options), S(key), value));
  }
  std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const override {
    return std::make_unique<BoundedIterator<LevelCursor>>(
        LevelCursor(db_.get(), NativeRead(options), resources_.get(), views_), options.lower,
        options.upper);
  }
  std::unique_ptr<const Snapshot> GetSnapshot() const override {
    return std::make_unique<LevelSnapshot>(db_.get(), views_);
  }

  Stats GetStats() const override {
    Stats stats;
    stats.memory_bytes = MemoryBytes();
    const DiskFiles files(resources_->path, fault_fs_);
    const auto names = files.List();
    if (!names.ok()) return stats;
    for (const std::string& name : *names) {
      const auto size = files.Size(name);
      if (!size.ok()) continue;  // deleted meanwhile
      stats.disk_bytes += *size;
      if (IsWalPath(name)) stats.wal_bytes += *size;
    }
    return stats;
  }

  uint64_t LeftoverBytes() const override {
    const DiskFiles files(resources_->path, fault_fs_);
    uint64_t bytes = 0;
    for (const std::string& name : FindLeftoverTables(files)) {
      if (const Result<uint64_t> size = files.Size(name); size.ok()) bytes += *size;
    }
    return bytes;
  }

 private:
  // Writes a pending sync note (wal_order.h). The note is written as the deletion of a key, because
  // LevelDB logs only mutations. Checkpoint databases get no notes: the extra keys would make their
  // tables overlap, and a checkpoint is valid only once it is fully flushed anyway.
  Status WriteSyncNote() {
    const std::string note = profile_ == Profile::kLog ? resources_->wals.TakeSyncNote() : "";
    return note.empty() ? Status() : FromLevel(db_->Delete({}, note));
  }

  Status WriteNative(bool sync, leveldb::WriteBatch* batch) {
    leveldb::WriteOptions native;
    native.sync = sync;
    const leveldb::Status s = db_->Write(native, batch);
    // If the memtable is full, the next write will flush it, so make sure that the flush does not
    // wait for the deferred compaction. MemoryBytes also counts the block cache, which is why reads
    // do not fill the cache while the compaction is deferred: a few large cached blocks would
    // otherwise start the compaction too early.
    CompactionEnv& env = *resources_->env;
    if (env.holds_work() && MemoryBytes() >= memtable_bytes_) env.ReleaseIfFlushWaits(db_.get());
    return FromLevel(s);
  }

  leveldb::ReadOptions NativeRead(const ReadOptions& options) const {
    leveldb::ReadOptions native;
    native.verify_checksums = true;
    native.fill_cache = !resources_->env->holds_work();  // See WriteNative.
    if (options.snapshot != nullptr) {
      native.snapshot = static_cast<const LevelSnapshot*>(options.snapshot)->native();
    }
    return native;
  }

  uint64_t MemoryBytes() const {
    return NumberProperty(db_.get(), "leveldb.approximate-memory-usage");
  }

  FaultInjectionFs* const fault_fs_;
  const Profile profile_;
  const size_t memtable_bytes_;
  std::unique_ptr<Resources> resources_;
  std::unique_ptr<leveldb::DB> db_;
  std::atomic<int>* views_;
  // Keeps writes and flushes out of Compact. If a sync or a flush fails during a manual compaction,
  // LevelDB 1.23 cancels the running step, which then dereferences a null pointer.
  SharedMutex compaction_mu_;
  // Held exclusively from the time a DeleteRange is expanded until the deletions have been written.
  SharedMutex ranges_mu_;
};

// LevelDB's bytewise comparator, under the same name, but without shortened index keys. With
// shortened keys, a search for an absent key could read the preceding block, which may hold an
// entry of hundreds of megabytes.
class PlainIndexKeys final : public leveldb::Comparator {
 public:
  int Compare(const leveldb::Slice& a, const leveldb::Slice& b) const override {
    return a.compare(b);
  }
  const char* Name() const override { return leveldb::BytewiseComparator()->Name(); }
  void FindShortestSeparator(std::string*, const leveldb::Slice&) const override {}
  void FindShortSuccessor(std::string*) const override {}
};

leveldb::Options NativeOptions(const BackendOptions& options, Resources* resources) {
  leveldb::Options native;
  native.env = resources->env.get();
  native.info_log = &resources->logger;
  native.block_cache = resources->cache.get();
  native.create_if_missing = true;
  native.paranoid_checks = true;
  native.write_buffer_size = MemtableBytes(options);
  native.max_open_files = options.max_open_files;
  static const PlainIndexKeys plain_index_keys;
  if (options.profile == Profile::kLog) native.comparator = &plain_index_keys;
  if (options.profile == Profile::kCold) {
    static const auto* const bloom = leveldb::NewBloomFilterPolicy(kBloomBitsPerKey);
    native.filter_policy = bloom;
    native.max_file_size = 32 << 20;  // Reopening a table for a read would be slow.
  }
  native.compression = leveldb::kNoCompression;
  return native;
}

// Returns kCorruption if the MANIFEST refers to a write-ahead log that is missing. LevelDB itself
// would not notice that.
Status CheckLogIsThere(const std::string& path, const RecoveryCheck& check) {
  const std::string name = fmt::format("{:06}.log", check.manifest.log_number);
  if (check.manifest.log_number == 0 ||
      std::find(check.files.begin(), check.files.end(), name) != check.files.end()) {
    return {};
  }
  return {
      StatusCode::kCorruption,
      fmt::format("{}/{} is missing: the file or the end of the MANIFEST was lost", path, name)};
}

// Removes the tables that an interrupted compaction has left behind. LevelDB removes them only
// after opening, but may need their space in order to open.
void RemoveLeftoverTables(const BackendOptions& options, leveldb::Env* env) {
  const DiskFiles files(options.path, options.fault_fs);
  for (const std::string& name : FindLeftoverTables(files)) (void)env->RemoveFile(files.Path(name));
}

Result<std::unique_ptr<DiskEngine>> OpenEngine(const BackendOptions& options,
                                               std::atomic<int>* views) {
  KIWI_ASSIGN_OR_RETURN(const RecoveryCheck check,
                        CheckBeforeRecovery(options.path, options.fault_fs));
  KIWI_RETURN_IF_ERROR(CheckLogIsThere(options.path, check));
  auto resources = std::make_unique<Resources>();
  resources->path = options.path;
  resources->env =
      std::make_unique<CompactionEnv>(NewLevelEnv(options, &resources->wals),
                                      !DiskFiles(options.path, options.fault_fs).HasSpaceForCopy());
  resources->cache.reset(leveldb::NewLRUCache(options.block_cache_bytes));
  RemoveLeftoverTables(options, resources->env.get());
  leveldb::DB* native = nullptr;
  const leveldb::Status s =
      leveldb::DB::Open(NativeOptions(options, resources.get()), options.path, &native);
  std::unique_ptr<leveldb::DB> db(native);
  if (!s.ok()) {
    if (s.IsIOError() && SaysLocked(s.ToString())) return LockedError(options.path);
    if (SaysNoSpace(s.ToString())) RemoveLeftoverTables(options, resources->env.get());
    return resources->Explain(s).WithContext("cannot open " + options.path);
  }
  return std::unique_ptr<DiskEngine>(
      std::make_unique<LevelEngine>(options, std::move(resources), std::move(db), views));
}

std::unique_ptr<WriteBatch> NewBatch() { return std::make_unique<LevelBatch>(); }

}  // namespace

Result<std::unique_ptr<Backend>> OpenLevelDb(const BackendOptions& options) {
  return ManagedBackend::Open({"leveldb", OpenEngine, NewBatch}, options);
}

}  // namespace kiwi::storage
