#include "backup/rdb_saver.h"

#include <fcntl.h>
#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <csignal>
#include <utility>

#include "backup/file_ledger.h"
#include "base/log.h"
#include "base/numbers.h"
#include "clients/replicas/data_file.h"
#include "config/table.h"
#include "engine/engine.h"
#include "storage/crypt/cipher.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

constexpr int64_t kSaverSecondNs = 1'000'000'000;
constexpr int64_t kSavePointTickMs = 500;
constexpr int64_t kSaveRetryNs = 5 * kSaverSecondNs;  // As in Redis.
// One large sync at the end would stall the log's syncs.
constexpr uint64_t kUnsyncedRdbBytesMax = uint64_t{4} << 20;

constexpr char kNotInMemory[] = "storage.backend is memory, so this node stores nothing on disk";
constexpr char kNotEncrypted[] =
    "the data are encrypted at rest, and an RDB file would hold them in plain text; use kiwi-ctl "
    "backup instead";

Status SaveCancelled() { return {StatusCode::kAborted, "the save was cancelled"}; }

// Returns 0 if the file does not exist.
int64_t ModifiedUnixS(const std::string& path) {
  struct stat file{};
  return stat(path.c_str(), &file) == 0 ? file.st_mtime : 0;
}

}  // namespace

// --- Options ---

config::Rows SaveRows(SaveOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  constexpr std::string_view kAtSignal = "default|save|nosave|now|force|failover";
  return {
      Text("storage.dbfilename", &o.file_name, kFromField, kRedis,
           "Name of the RDB file that SAVE and BGSAVE write in dir. It must end in .rdb. A "
           "single node that has never held data adopts this file when it starts."),
      Row(OptionType::kSavePoints, "storage.save", &o.points, "", kRedis | kMutable,
          "Pairs of seconds and changes. BGSAVE runs by itself once both numbers of a pair have "
          "been reached since the last save. Writes are durable without this option."),
      Enum("storage.rdb-dialect", &o.redis_dialect, "valkey", "valkey|redis", kMutable,
           "Server that can load the file of SAVE and BGSAVE if any hash field has a TTL: Valkey 9 "
           "or Redis 7.4, and later versions. Without such fields, both can load it."),
      EnumSet("storage.shutdown-on-sigint", &o.on_sigint, "default", kAtSignal,
              kRedis | kMutable | kRestricted, "Like shutdown-on-sigterm, but for SIGINT."),
      EnumSet("storage.shutdown-on-sigterm", &o.on_sigterm, "default", kAtSignal,
              kRedis | kMutable | kRestricted,
              "Whether SIGTERM writes the RDB file first: save, nosave, or by default only if the "
              "option save is set. nosave and now skip the last checkpoint. A leader always hands "
              "over, and a shutdown is never refused."),
  };
}

std::vector<config::Conflict> FindPersistenceConflicts(std::span<const config::Value> values) {
  std::vector<config::Conflict> conflicts;
  const auto text = [values](std::string_view name) -> const std::string& {
    return values[config::IndexOf(name)].text;
  };
  // No other file of the data directory has this ending, so a save cannot overwrite one.
  const std::string& name = text("dbfilename");
  if (!name.ends_with(".rdb") ||
      name.find_first_of(std::string_view("/\0", 2)) != std::string::npos)
    conflicts.push_back({"dbfilename", "must be a file name that ends in .rdb, and not a path"});

  const bool in_memory = text("storage.backend") == "memory";
  const bool encrypted = !text("storage.encryption-key-file").empty() ||
                         !text("storage.encryption-key-command").empty();
  for (const std::string_view option : {"save", "shutdown-on-sigint", "shutdown-on-sigterm"}) {
    const std::vector<std::string>& words = values[config::IndexOf(option)].words;
    const bool saves = option == "save" ? !words.empty() : std::ranges::count(words, "save") != 0;
    if (saves && (in_memory || encrypted))
      conflicts.push_back({option, in_memory ? kNotInMemory : kNotEncrypted});
  }

  const bool appends = text("appendonly") == "yes";
  if (appends && in_memory) conflicts.push_back({"appendonly", kNotInMemory});
  // The default of appendfsync is everysec, so that value is a request only with appendonly.
  const std::string& wanted = text("appendfsync");
  const std::string& actual = text("raft.fsync");
  if ((wanted == "always" && actual != "always") ||
      (wanted == "everysec" && actual == "no" && appends)) {
    conflicts.push_back(
        {.option = "appendfsync",
         .reason = fmt::format("raft.fsync decides when writes are synced, and it is "
                               "{}; give both options the same value",
                               actual),
         .with = "appendonly"});
  }
  return conflicts;
}

// --- Requests ---

void RdbSaver::SetOptions(const SaveOptions& options) {
  MutexLock lock(mu_);
  options_ = options;
}

void RdbSaver::ReadSaveTime() {
  const uint64_t cluster_id = engine_.node().membership().cluster_id;
  MutexLock lock(mu_);
  const std::string path = FilePath();
  if (ClusterOfRdbFile(path) == cluster_id) saved_unix_s_ = ModifiedUnixS(path);
}

std::string RdbSaver::FilePath() const { return engine_.disk().path() + "/" + options_.file_name; }

// A save may wait for a checkpoint, so its thread is joined only once the Raft node is closed.
RdbSaver::RdbSaver(engine::Engine* engine, FileLedger* ledger, Clock* clock)
    : engine_(*engine),
      ledger_(*ledger),
      clock_(*clock),
      thread_("kiwi-save", &engine->node().runtime(), runtime::Phase::kAfterClose) {
  engine->node().runtime().OnStop(runtime::Phase::kBeforeDrain, [this] {
    MutexLock lock(mu_);
    interrupted_ = true;
    cancelled_ = true;
    save_ended_.NotifyAll();
  });
}

Status RdbSaver::Start(std::function<Status()> catch_up, uint64_t reserve_bytes) {
  catch_up_ = std::move(catch_up);
  reserve_bytes_ = reserve_bytes;
  ReadSaveTime();
  {
    MutexLock lock(mu_);
    path_ = FilePath();
    saved_ns_ = clock_.MonotonicNs();
    if (engine_.disk().loaded_index() == 0) saved_version_.store = engine_.snapshots().store();
  }
  if (!engine_.disk().persistent() && !ledger_.rdb_is_only_copy()) return {};
  (void)storage::RemoveAll(path_ + storage::kPartialSuffix);  // The next save tries again.
  return thread_.Start(kSavePointTickMs * 1ms, [this] { Tick(); });
}

Status RdbSaver::CheckPossible() const {
  if (ledger_.rdb_is_only_copy()) {
    KIWI_RETURN_IF_ERROR(storage::CreateDirectories(engine_.disk().path()));
  } else if (!engine_.disk().persistent()) {
    return {StatusCode::kFailedPrecondition, kNotInMemory};
  }
  if (engine_.disk().keys().current() != storage::kNoKey)
    return {StatusCode::kFailedPrecondition, kNotEncrypted};
  KIWI_RETURN_IF_ERROR(CheckSpace());
  // Do not pass on kBusy, which means that another save is running.
  const Status current = catch_up_();
  return current.ok() ? current : Status(StatusCode::kUnavailable, std::string(current.message()));
}

// The log must be able to grow and to regain its reserve, and the next checkpoint must fit.
Status RdbSaver::CheckSpace() const {
  KIWI_ASSIGN_OR_RETURN(const storage::DiskSpace disk, storage::DiskSpaceOf(engine_.disk().path()));
  const uint64_t kept_bytes = 2 * reserve_bytes_ + engine_.snapshots().disk_bytes();
  if (disk.free_bytes >= kept_bytes) return {};
  return {StatusCode::kNoSpace,
          fmt::format("the disk has too little space for {}, because {} MB must stay free for the "
                      "log and the next checkpoint; free some space, or use kiwi-ctl backup",
                      path_, kept_bytes >> 20)};
}

// Backup scripts often ignore the reply to BGSAVE, and look only at rdb_last_bgsave_status.
Status RdbSaver::Admit() {
  Status status = CheckPossible();
  MutexLock lock(mu_);
  if (interrupted_) return SaveCancelled();
  if (!status.ok()) last_ = status;
  return status;
}

uint64_t RdbSaver::Request() {
  requested_ = begun_ + 1;
  thread_.Wake();
  return requested_;
}

Status RdbSaver::Save() {
  KIWI_RETURN_IF_ERROR(Admit());
  const raft::CheckpointScheduler::Hurry hurry(&engine_.node().checkpoints());
  MutexLock lock(mu_);
  const uint64_t number = Request();
  while (ended_ < number && !interrupted_) save_ended_.Wait(mu_);
  return ended_ < number ? SaveCancelled() : ended_status_;
}

Status RdbSaver::SaveInBackground() {
  KIWI_RETURN_IF_ERROR(Admit());
  MutexLock lock(mu_);
  if (running()) return {StatusCode::kBusy, "a save is running"};
  Request();
  return {};
}

bool RdbSaver::Cancel() {
  MutexLock lock(mu_);
  if (running()) cancelled_ = true;
  return running();
}

bool RdbSaver::has_save_points() const {
  MutexLock lock(mu_);
  return !options_.points.empty();
}

void RdbSaver::SaveAtSignal(int signal, int64_t timeout_ms) {
  MutexLock lock(mu_);
  const auto& words = signal == SIGINT ? options_.on_sigint : options_.on_sigterm;
  if (skips_signal_ || std::ranges::count(words, "nosave") != 0) return;
  if (options_.points.empty() && std::ranges::count(words, "save") == 0) return;
  if (begun_ != ended_) cancelled_ = true;  // The running save is out of date already.
  const raft::CheckpointScheduler::Hurry hurry(&engine_.node().checkpoints());
  const uint64_t number = Request();
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::milliseconds(timeout_ms);
  while (ended_ < number) {
    const auto left = deadline - std::chrono::steady_clock::now();
    if (left.count() <= 0) {
      KIWI_LOG(kError, "cannot save the RDB file within shutdown-timeout file=\"{}\"", path_);
      return;
    }
    save_ended_.WaitFor(mu_, left);
  }
}

// --- The thread ---

uint64_t RdbSaver::UnsavedChanges() const {
  const uint64_t changes = engine_.keyspace().changes();
  const bool loaded = saved_version_.store.lock() != engine_.snapshots().store();
  return changes - std::min(changes, saved_version_.changes) + (loaded ? 1 : 0);
}

bool RdbSaver::SavePointIsDue() const {
  const int64_t now_ns = clock_.MonotonicNs();
  if (now_ns < retry_ns_ || engine_.disk().adopting()) return false;
  for (size_t i = 0; i + 1 < options_.points.size(); i += 2) {
    int64_t seconds = 0;
    uint64_t changes = 0;
    if (ParseInt64(options_.points[i], &seconds) && ParseUint64(options_.points[i + 1], &changes) &&
        (now_ns - saved_ns_) / kSaverSecondNs >= seconds && UnsavedChanges() >= changes) {
      return true;
    }
  }
  return false;
}

void RdbSaver::Tick() {
  bool redis_dialect = false;
  {
    MutexLock lock(mu_);
    if (interrupted_ || (!running() && !SavePointIsDue())) return;
    requested_ = ++begun_;
    begun_ns_ = clock_.MonotonicNs();
    redis_dialect = options_.redis_dialect;
  }
  Version version;
  const Result<int64_t> saved_unix_s = WriteFile(redis_dialect, &version);
  if (saved_unix_s.ok()) {
    KIWI_LOG(kInfo, "RDB file saved file=\"{}\"", path_);
  } else {
    KIWI_LOG(kWarn, "cannot save the RDB file file=\"{}\" error=\"{}\"", path_,
             saved_unix_s.status().message());
  }

  MutexLock lock(mu_);
  const int64_t now_ns = clock_.MonotonicNs();
  ended_ = begun_;
  ended_status_ = !saved_unix_s.ok() && cancelled_ ? SaveCancelled() : saved_unix_s.status();
  if (saved_unix_s.ok() || !cancelled_) last_ = ended_status_;
  cancelled_ = interrupted_;
  duration_s_ = (now_ns - begun_ns_) / kSaverSecondNs;
  if (saved_unix_s.ok()) {
    ++saves_;
    saved_version_ = std::move(version);
    saved_unix_s_ = *saved_unix_s;
    saved_ns_ = now_ns;
  } else {
    retry_ns_ = now_ns + kSaveRetryNs;
  }
  save_ended_.NotifyAll();
}

Result<int64_t> RdbSaver::WriteFile(bool redis_dialect, Version* version) {
  // Check again, because neither a save point nor a BGSAVE inside MULTI has caught up.
  KIWI_RETURN_IF_ERROR(CheckPossible());
  *version = {.changes = engine_.keyspace().changes(), .store = engine_.snapshots().store()};
  KIWI_RETURN_IF_ERROR(engine_.node().applier().WaitCheckpoint(cancelled_));
  KIWI_ASSIGN_OR_RETURN(const datadir::SnapshotKeeper::Checkpoint checkpoint,
                        engine_.snapshots().OpenCheckpoint());
  const uint64_t cluster_id = engine_.node().membership().cluster_id;

  // storage::Files is of no use here: it truncates a replaced file, which a script may be copying.
  storage::NewFile file(path_, storage::NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  (void)file.CopyAccess(path_);  // After a failure, the file is only more private.
  uint64_t unsynced_bytes = 0;
  const auto write = [&](std::string_view bytes) -> Status {
    if (cancelled_) return SaveCancelled();
    // A single value may be huge, so check the free space between pieces.
    for (; !bytes.empty(); bytes.remove_prefix(std::min<size_t>(bytes.size(), config::kMiB))) {
      const std::string_view piece = bytes.substr(0, config::kMiB);
      KIWI_RETURN_IF_ERROR(CheckSpace());
      KIWI_RETURN_IF_ERROR(file.Append(piece));
      unsynced_bytes += piece.size();
      if (unsynced_bytes < kUnsyncedRdbBytesMax) continue;
      unsynced_bytes = 0;
      KIWI_RETURN_IF_ERROR(storage::SyncForeignFile(file.partial_path()));
    }
    return {};
  };
  KIWI_RETURN_IF_ERROR(replicas::ConvertToRdb(
      checkpoint, {.redis_dialect = redis_dialect, .cluster_id = cluster_id}, write));

  // The next process reads LASTSAVE from the file's time, and must find the same value.
  const int64_t unix_s = clock_.WallMs() / 1000;
  const std::array<timespec, 2> times = {{{.tv_sec = unix_s}, {.tv_sec = unix_s}}};
  (void)utimensat(AT_FDCWD, file.partial_path().c_str(), times.data(), 0);
  KIWI_RETURN_IF_ERROR(ledger_.CommitSave(&file));
  return unix_s;
}

// --- Statistics ---

RdbSaver::Report RdbSaver::report() const {
  MutexLock lock(mu_);
  return {.running = running(), .last = last_, .saved_unix_s = saved_unix_s_};
}

void RdbSaver::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoPersistence);
  if (!rows) return;
  MutexLock lock(mu_);
  rows.Field("rdb_changes_since_last_save", UnsavedChanges());
  rows.Field("rdb_bgsave_in_progress", running());
  rows.Field("rdb_last_save_time", saved_unix_s_);
  rows.Field("rdb_last_bgsave_status", last_.ok() ? "ok" : "err");
  rows.Field("rdb_last_bgsave_time_sec", duration_s_);
  rows.Field("rdb_current_bgsave_time_sec",
             begun_ == ended_ ? -1 : (clock_.MonotonicNs() - begun_ns_) / kSaverSecondNs);
  rows.Field("rdb_saves", saves_);
}

}  // namespace kiwi::backup
