// A storage backend on LMDB, a copy-on-write B+tree in one file (http://www.lmdb.tech/doc).
// docs/guides/add-a-storage-backend.md explains it.
//
// Every commit is synced, also those that need not be: only then does LMDB promise that a crash
// leaves the file intact. So writes are durable in their order, and Sync() has nothing to do.
//
// LMDB has no checksums. Each value carries one, and Open() reads them all. But LMDB trusts its own
// page headers: damage there can end the process instead of being refused.
#include <lmdb.h>
#include <sys/stat.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstring>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/mutex.h"
#include "storage/fs/file_faults.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/bounded_iterator.h"
#include "storage/kv/factory.h"
#include "storage/kv/managed_backend.h"

namespace kiwi::storage {
namespace {

constexpr size_t kMapBytes = size_t{64} << 30;  // the file's limit; costs only address space
constexpr unsigned kReadersMax = 1024;          // snapshots and iterators at a time

Status FromLmdb(int code) {
  switch (code) {
    case MDB_SUCCESS:
      return {};
    case MDB_NOTFOUND:
      return {StatusCode::kNotFound, "no such key"};
    case MDB_BAD_VALSIZE:
      return {StatusCode::kInvalidArgument, "a key is too long for LMDB"};
    case MDB_MAP_FULL:
    case ENOSPC:
      return {StatusCode::kNoSpace, mdb_strerror(code)};
    case MDB_CORRUPTED:
    case MDB_PAGE_NOTFOUND:
    case MDB_INVALID:
    case MDB_VERSION_MISMATCH:
      return {StatusCode::kCorruption, std::string("data.mdb: ") + mdb_strerror(code)};
    default:
      return {StatusCode::kIo, mdb_strerror(code)};
  }
}

MDB_val ToVal(const std::string& s) { return {s.size(), const_cast<char*>(s.data())}; }
std::string_view ToView(const MDB_val& v) {
  return {static_cast<const char*>(v.mv_data), v.mv_size};
}

// LMDB has no empty keys, so each gets a byte in front.
std::string StoredKey(std::string_view key) { return std::string(1, 'k').append(key); }

// A stored value ends with a checksum of the stored key and the value.
uint64_t ChecksumOf(std::string_view key, std::string_view value) {
  return Hash64(value, Checksum64(key));
}
Status CheckValue(const MDB_val& key, MDB_val* value) {
  uint64_t checksum = 0;
  if (value->mv_size >= sizeof(checksum)) {
    value->mv_size -= sizeof(checksum);
    std::memcpy(&checksum, static_cast<char*>(value->mv_data) + value->mv_size, sizeof(checksum));
    if (checksum == ChecksumOf(ToView(key), ToView(*value))) return {};
  }
  return {StatusCode::kCorruption, "data.mdb: a value fails its checksum"};
}

class LmdbBatch final : public WriteBatch {
 public:
  struct Op {
    bool is_put;
    std::string key;    // or the first key of the range to delete
    std::string value;  // or the end of the range
  };

  void Put(std::string_view key, std::string_view value) override { PutParts(key, &value, 1); }
  void PutParts(std::string_view key, const std::string_view* parts, size_t count) override {
    Op op{.is_put = true, .key = StoredKey(key), .value = {}};
    for (size_t i = 0; i < count; ++i) op.value.append(parts[i]);
    const uint64_t checksum = ChecksumOf(op.key, op.value);
    op.value.append(reinterpret_cast<const char*>(&checksum), sizeof(checksum));
    Add(std::move(op));
  }
  void Delete(std::string_view key) override {
    DeleteRange(key, std::string(key).append(1, '\0'));  // the next possible key
  }
  void DeleteRange(std::string_view begin, std::string_view end) override {
    Add({.is_put = false, .key = StoredKey(begin), .value = StoredKey(end)});
  }
  void Clear() override {
    ops_.clear();
    bytes_ = 0;
  }
  size_t SizeBytes() const override { return bytes_; }
  const std::vector<Op>& ops() const { return ops_; }

 private:
  void Add(Op op) {
    bytes_ += op.key.size() + op.value.size();
    ops_.push_back(std::move(op));
  }

  std::vector<Op> ops_;
  size_t bytes_ = 0;
};

struct Database {
  MDB_env* env = nullptr;
  MDB_dbi table = 0;
  std::atomic<int>* views = nullptr;
};

// The data of one moment. LMDB allows one thread at a time in it.
class ReadTransaction {
 public:
  explicit ReadTransaction(const Database& db)
      : table_(db.table),
        view_(db.views),
        begun_(mdb_txn_begin(db.env, nullptr, MDB_RDONLY, &txn_)) {}
  ~ReadTransaction() {
    if (begun_ == MDB_SUCCESS) mdb_txn_abort(txn_);
  }
  ReadTransaction(const ReadTransaction&) = delete;
  ReadTransaction& operator=(const ReadTransaction&) = delete;

  int Get(MDB_val* key, MDB_val* value) {
    MutexLock lock(mu_);
    return begun_ == MDB_SUCCESS ? mdb_get(txn_, table_, key, value) : begun_;
  }
  int OpenCursor(MDB_cursor** cursor) {
    MutexLock lock(mu_);
    return begun_ == MDB_SUCCESS ? mdb_cursor_open(txn_, table_, cursor) : begun_;
  }
  int Move(MDB_cursor* cursor, MDB_cursor_op where, MDB_val* key, MDB_val* value) {
    MutexLock lock(mu_);
    return mdb_cursor_get(cursor, key, value, where);
  }

 private:
  Mutex mu_;
  const MDB_dbi table_;
  const View view_;
  MDB_txn* txn_ = nullptr;
  const int begun_;
};

struct LmdbSnapshot final : public Snapshot {
  explicit LmdbSnapshot(const Database& db) : reads(std::make_shared<ReadTransaction>(db)) {}
  const std::shared_ptr<ReadTransaction> reads;
};

// BoundedIterator makes an Iterator of it.
class LmdbCursor {
 public:
  explicit LmdbCursor(std::shared_ptr<ReadTransaction> reads) : reads_(std::move(reads)) {
    MDB_cursor* cursor = nullptr;
    status_ = FromLmdb(reads_->OpenCursor(&cursor));
    cursor_.reset(cursor);
  }

  bool Valid() const { return valid_; }
  void SeekToFirst() { Move(MDB_FIRST); }
  void Seek(std::string_view target) {
    const std::string stored = StoredKey(target);
    key_ = ToVal(stored);
    Move(MDB_SET_RANGE);
  }
  void Next() { Move(MDB_NEXT); }
  std::string_view key() const { return ToView(key_).substr(1); }
  std::string_view value() const { return ToView(value_); }
  Status status() const { return status_; }

 private:
  void Move(MDB_cursor_op where) {
    valid_ = false;
    if (!status_.ok()) return;
    const int code = reads_->Move(cursor_.get(), where, &key_, &value_);
    if (code == MDB_NOTFOUND) return;
    status_ = code == MDB_SUCCESS ? CheckValue(key_, &value_) : FromLmdb(code);
    valid_ = status_.ok();
  }

  struct Close {
    void operator()(MDB_cursor* cursor) const { mdb_cursor_close(cursor); }
  };
  std::shared_ptr<ReadTransaction> reads_;
  std::unique_ptr<MDB_cursor, Close> cursor_;
  MDB_val key_{};
  MDB_val value_{};
  Status status_;
  bool valid_ = false;
};

class LmdbEngine final : public DiskEngine {
 public:
  explicit LmdbEngine(std::atomic<int>* views) { db_.views = views; }
  ~LmdbEngine() override { mdb_env_close(db_.env); }

  Status Open(const std::string& path) {
    path_ = path;
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_create(&db_.env)));
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_set_mapsize(db_.env, kMapBytes)));
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_set_maxreaders(db_.env, kReadersMax)));
    // MDB_NOTLS: a thread may have several snapshots, and pass them on.
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_open(db_.env, path.c_str(), MDB_NOTLS, 0644)));
    KIWI_RETURN_IF_ERROR(RestoreLength());
    KIWI_RETURN_IF_ERROR(SyncDirectory(path));  // for the name of a new file
    MDB_txn* txn = nullptr;
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_txn_begin(db_.env, nullptr, MDB_RDONLY, &txn)));
    const int opened = mdb_dbi_open(txn, nullptr, 0, &db_.table);
    const int committed = mdb_txn_commit(txn);
    KIWI_RETURN_IF_ERROR(FromLmdb(opened != MDB_SUCCESS ? opened : committed));
    return CheckAll();
  }

  Status Write(const WriteOptions&, WriteBatch* batch) override {
    KIWI_RETURN_IF_ERROR(InjectIntoGrowth(path_, batch->SizeBytes()));
    KIWI_RETURN_IF_ERROR(InjectIntoSync(path_));
    MDB_txn* txn = nullptr;
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_txn_begin(db_.env, nullptr, 0, &txn)));
    for (const LmdbBatch::Op& op : static_cast<LmdbBatch*>(batch)->ops()) {
      const int code = op.is_put ? Put(txn, op) : DeleteRange(txn, op);
      if (code != MDB_SUCCESS) {
        mdb_txn_abort(txn);
        return FromLmdb(code);
      }
    }
    return FromLmdb(mdb_txn_commit(txn));
  }
  Status Sync() override { return {}; }
  Status Flush() override { return {}; }
  Status Compact() override { return {}; }

  Status Get(const ReadOptions& options, std::string_view key, std::string* value) const override {
    const std::shared_ptr<ReadTransaction> reads = ReadsOf(options);
    const std::string stored = StoredKey(key);
    MDB_val native_key = ToVal(stored);
    MDB_val found{};
    KIWI_RETURN_IF_ERROR(FromLmdb(reads->Get(&native_key, &found)));
    KIWI_RETURN_IF_ERROR(CheckValue(native_key, &found));
    *value = ToView(found);
    return {};
  }
  std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const override {
    return std::make_unique<BoundedIterator<LmdbCursor>>(LmdbCursor(ReadsOf(options)),
                                                         options.lower, options.upper);
  }
  std::unique_ptr<const Snapshot> GetSnapshot() const override {
    return std::make_unique<LmdbSnapshot>(db_);
  }

  Stats GetStats() const override {
    Stats stats;
    stats.disk_bytes = FileBytes();
    return stats;
  }

 private:
  std::shared_ptr<ReadTransaction> ReadsOf(const ReadOptions& options) const {
    if (options.snapshot == nullptr) return std::make_shared<ReadTransaction>(db_);
    return static_cast<const LmdbSnapshot*>(options.snapshot)->reads;
  }

  int Put(MDB_txn* txn, const LmdbBatch::Op& op) const {
    MDB_val key = ToVal(op.key);
    MDB_val value = ToVal(op.value);
    return mdb_put(txn, db_.table, &key, &value, 0);
  }

  int DeleteRange(MDB_txn* txn, const LmdbBatch::Op& range) const {
    MDB_cursor* cursor = nullptr;
    int code = mdb_cursor_open(txn, db_.table, &cursor);
    if (code != MDB_SUCCESS) return code;
    MDB_val key = ToVal(range.key);
    MDB_val value{};
    code = mdb_cursor_get(cursor, &key, &value, MDB_SET_RANGE);
    while (code == MDB_SUCCESS && ToView(key) < range.value) {
      code = mdb_cursor_del(cursor, 0);
      if (code == MDB_SUCCESS) code = mdb_cursor_get(cursor, &key, &value, MDB_NEXT);
    }
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? MDB_SUCCESS : code;
  }

  uint64_t FileBytes() const {
    int fd = -1;
    struct stat file = {};
    if (mdb_env_get_fd(db_.env, &fd) != MDB_SUCCESS || fstat(fd, &file) != 0) return 0;
    return static_cast<uint64_t>(file.st_size);
  }

  // Reading a page behind the end of the file would end the process (SIGBUS). LMDB itself leaves
  // unused pages there; of a file that was cut short, CheckAll() finds zeros in used ones.
  Status RestoreLength() const {
    MDB_envinfo info{};
    MDB_stat pages{};
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_info(db_.env, &info)));
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_stat(db_.env, &pages)));
    const uint64_t bytes = (info.me_last_pgno + 1) * pages.ms_psize;
    int fd = -1;
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_get_fd(db_.env, &fd)));
    if (FileBytes() >= bytes || ftruncate(fd, static_cast<off_t>(bytes)) == 0) return {};
    return FromLmdb(errno);
  }

  Status CheckAll() const {
    LmdbCursor cursor(std::make_shared<ReadTransaction>(db_));
    size_t found = 0;
    for (cursor.SeekToFirst(); cursor.Valid(); cursor.Next()) ++found;
    KIWI_RETURN_IF_ERROR(cursor.status());
    MDB_stat table{};
    KIWI_RETURN_IF_ERROR(FromLmdb(mdb_env_stat(db_.env, &table)));
    if (found == table.ms_entries) return {};
    return {StatusCode::kCorruption, "data.mdb: some keys are lost"};
  }

  std::string path_;
  Database db_;
};

Result<std::unique_ptr<DiskEngine>> OpenEngine(const BackendOptions& options,
                                               std::atomic<int>* views) {
  auto engine = std::make_unique<LmdbEngine>(views);
  KIWI_RETURN_IF_ERROR(engine->Open(options.path).WithContext("cannot open " + options.path));
  return std::unique_ptr<DiskEngine>(std::move(engine));
}

std::unique_ptr<WriteBatch> NewBatch() { return std::make_unique<LmdbBatch>(); }

Result<std::unique_ptr<Backend>> OpenLmdb(const BackendOptions& options) {
  return ManagedBackend::Open({"lmdb", OpenEngine, NewBatch}, options);
}

}  // namespace

// Takes the place of src/storage/kv/backends.cc.
std::span<const BackendKind> Backends() {
  static constexpr BackendKind kBackends[] = {
      {.name = "lmdb", .open = OpenLmdb, .fault_fs = false},
  };
  return kBackends;
}

}  // namespace kiwi::storage
