#include "engine/engine.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/random.h"
#include "commands/core/budget.h"
#include "commands/shared_state.h"
#include "datadir/disk_reserve.h"
#include "datadir/scrubber.h"
#include "datadir/state_store.h"
#include "engine/old_records.h"
#include "engine/thread_state.h"
#include "engine/upgrade_check.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/old_rules.h"
#include "raft/node/entry_codec.h"
#include "storage/fs/filesystem.h"

namespace kiwi::engine {

namespace {

constexpr int64_t kAdviceIntervalNs = 10'000'000'000;
// A record counts as hung once its CPU time exceeds the sum of three allowances: a fixed minimum,
// an allowance per work unit of apply_work_limit (the slowest unit takes 25 ns), and an allowance
// per byte in the keyspace. The last is needed because a command can read all the data without
// being charged work units for it.
constexpr double kHangNsMin = 5e9;
constexpr double kHangNsPerWork = 60;
constexpr double kHangNsPerByte = 50;
constexpr uint64_t kTailBytesWithoutPeers = 64 << 10;

// The keyspace that LeaveMemory leaks. The pointer keeps leak checkers quiet, and is volatile so
// that the compiler keeps the stores.
const keyspace::Keyspace* volatile g_left_keyspace = nullptr;

// Spares the node the work and the memory that only a disk or a peer would need.
void AdaptToLog(const datadir::DataDirOptions& options, bool on_disk, raft::NodeOptions* node) {
  const bool has_peers = options.self.raft_port != 0;
  node->log_on_disk = on_disk;
  node->log_records = on_disk || has_peers;
  node->log_tail_bytes = options.log_cache_bytes;
  if (!has_peers) node->core.max_tail_bytes = kTailBytesWithoutPeers;
  if (on_disk) return;
  node->fsync = raft::FsyncMode::kNo;
  // Entries that are queued for a stalled member stay in memory after the log has dropped them.
  node->core.max_inflight_bytes =
      std::clamp(std::min(node->checkpoints.log_max_bytes / 2, 2 * node->log_tail_bytes),
                 node->core.max_message_bytes, node->core.max_inflight_bytes);
}

Status ApplyUsersOfEntry(const raft::Entry& entry, keyspace::Metadata& metadata, bool* sharded) {
  std::string_view in = entry.bytes();
  if (entry.type != raft::EntryType::kNormal || in.empty()) return {};
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&in, &envelope));
  std::string translated;
  in = TranslateForInspection(in, envelope.feature_level, &translated);
  // Like TranslateForInspection, this cannot tell 0.11 from 0.10.
  const uint64_t level = envelope.feature_level <= keyspace::kLevelOfVersion11
                             ? keyspace::kLevelOfVersion10
                             : envelope.feature_level;
  raft::RecordReader reader;
  while (reader.Next(&in)) {
    // The guard of an ACL change checks only the client's user, never the slot state version, so
    // any slots_version will do.
    if (reader.kind() == raft::RecordKind::kGuard &&
        !GuardHolds(reader.guard(), metadata, /*slots_version=*/0)) {
      in.remove_prefix(reader.guard().length);
    } else if (reader.kind() == raft::RecordKind::kCommand) {
      commands::ApplyUserChange(reader.command().args, metadata, level);
      if (sharded != nullptr && commands::ChangesShard(reader.command().args.front()))
        *sharded = true;
    }
  }
  return reader.status();
}

// Replays the ACL user changes of some entries from `next` on. Returns the index after them.
Result<raft::LogIndex> ApplyUsersOfPiece(const raft::LogReader& log, raft::LogIndex next,
                                         keyspace::Metadata& metadata, bool* sharded) {
  constexpr uint64_t kPieceBytes = 1 << 20;
  KIWI_ASSIGN_OR_RETURN(const std::vector<raft::Entry> entries,
                        log.Entries(next, log.LastIndex() + 1, kPieceBytes));
  for (const raft::Entry& entry : entries)
    KIWI_RETURN_IF_ERROR(ApplyUsersOfEntry(entry, metadata, sharded));
  return next + entries.size();
}

std::string EncodeUsers(keyspace::Keyspace& keyspace) {
  const keyspace::StripeLock lock(keyspace, keyspace::StripeSet::Of(0),
                                  keyspace::LockMode::kShared);
  return commands::EncodeUsers(keyspace.metadata());
}

}  // namespace

Result<std::unique_ptr<Engine>> Engine::Open(const datadir::DataDirOptions& options, Clock* clock) {
  KIWI_RETURN_IF_ERROR(CheckUpgrade(options));
  KIWI_ASSIGN_OR_RETURN(auto disk, datadir::DataDir::Open(options, clock));
  std::unique_ptr<Engine> engine(new Engine(std::move(disk), clock));
  datadir::LoadedState loaded = engine->disk_->TakeLoadedState();
  const bool found_damage = loaded.found_damage;
  engine->CreateNode(options, std::move(loaded));
  if (engine->disk_->repairing()) KIWI_RETURN_IF_ERROR(engine->disk_->LoadSurvivingMetadata());
  if (const std::vector<storage::KeyId> needed = engine->disk_->needed_keys(); needed.size() > 1) {
    KIWI_LOG(kWarn, "the data need several keys until kiwi-ctl rotate-key has finished keys={}",
             storage::KeyNames(needed));
  }
  if (found_damage) ++engine->node_->damage().found;
  return engine;
}

Engine::Engine(std::unique_ptr<datadir::DataDir> disk, Clock* clock)
    : disk_(std::move(disk)), clock_(clock) {}

void Engine::CreateNode(const datadir::DataDirOptions& options, datadir::LoadedState loaded) {
  keyspace_ = std::move(loaded.keyspace);
  checkpointer_ = std::move(loaded.checkpointer);
  snapshots_ = std::make_unique<datadir::SnapshotKeeper>(
      datadir::SnapshotKeeperOptions{.state = loaded.state_options,
                                     .keyspace = options.keyspace,
                                     .restart_now = options.restart_now},
      std::move(loaded.store), checkpointer_.get());
  applier_ = std::make_unique<Applier>(keyspace_.get(), checkpointer_.get(), snapshots_.get(),
                                       loaded.entry_time);
  raft::NodeOptions node = options.node;
  node.core.applied = disk_->loaded_index();
  node.clock = loaded.entry_time;
  node.disk_id = disk_->disk_id();
  AdaptToLog(options, disk_->log_on_disk(), &node);
  if (disk_->log_on_disk()) {
    node.last_run =
        applier_->watch().Open(disk_->path(), disk_->disk_id(), disk_->log().LastIndex());
    // If the log has a volume of its own, the mark may come from an older copy of the data
    // directory. Its bound would then deny records that were acknowledged since.
    if (!options.log_dir.empty() && !node.last_run.names_record())
      node.last_run.bound = raft::kNoBound;
  }
  node.core.random_seed = EntropySeed();
  node.core.term_entry = [this] { return keyspace_->settled() ? nullptr : first_entry_; };
  node.core.log_maybe_truncated = disk_->loss_marked();
  node.core.vote_maybe_lost = loaded.vote_maybe_lost;
  raft::DurableLog* const log = &disk_->log();
  node_ = std::make_unique<raft::Node>(
      node, log, [this] { return ResumeLog(); }, [log] { return log->ReleaseSpace(); },
      applier_.get(), clock_);
  node_->runtime().SetThreadCheck(ThreadMayBlock);
  node_->persister().SetStorageCheck([this] {
    KIWI_RETURN_IF_ERROR(CheckFolders());
    return reserve_ ? reserve_->Tick() : Status();
  });
  applier_->SetForwarded(node.core.id, &node_->proposer());
  if (!disk_->log_on_disk()) return;
  applier_->pacer().SetReplayEnd(log->LastIndex());
  // The disk must keep enough space for the next checkpoint, and for the log's growth until then.
  node_->persister().SetRoomCheck([this] {
    const Result<storage::DiskSpace> space = storage::DiskSpaceOf(disk_->log_path());
    return space.ok() &&
           space->free_bytes >= keyspace_->memory_bytes() + node_->checkpoints().log_bytes_max();
  });
  reserve_ = std::make_unique<datadir::DiskReserve>(
      disk_->log_path(), datadir::ReserveBytesOf(options), log, &node_->checkpoints());
  // On a full disk, the node starts with its log marked as failed. ResumeLog then retries, as after
  // any failed write.
  Status writable = disk_->FlushRunMark();
  if (writable.ok()) writable = log->Sync();
  if (!writable.ok()) node_->driver().SetStorageStatus(writable);
  scrubber_ = std::make_unique<datadir::Scrubber>(
      options.scrub,
      datadir::Scrubber::Parts{.dir = disk_->path(),
                               .node = node_.get(),
                               .log = log,
                               .snapshots = snapshots_.get(),
                               .check_folders = [this] { return CheckFolders(); },
                               .encode_users = [this] { return EncodeUsers(*keyspace_); },
                               .keys = disk_->shared_keys()},
      disk_->initial_summary());
  node_->runtime().OnStop(runtime::Phase::kBeforeDrain, [this] { snapshots_->CancelStaging(); });
  node_->runtime().OnStop(runtime::Phase::kAfterClose, [this] { StopScrubber(); });
}

bool Engine::ReservesForColdStore() const { return reserve_ && reserve_->covers_cold_store(); }

void Engine::StartWatch(std::vector<std::string> restart_args) {
  const auto probe = [node = node_.get(), keyspace = keyspace_.get()] {
    const auto work =
        static_cast<double>(keyspace->Get(&keyspace::KeyspaceOptions::apply_work_limit));
    const auto bytes = static_cast<double>(keyspace->memory_bytes());
    const double ns = kHangNsMin + kHangNsPerWork * work + kHangNsPerByte * bytes;
    return ApplyWatch::Probe{.applied = node->applied_index(),
                             .processor_ms_max = static_cast<int64_t>(ns / 1e6),
                             .growth_bytes = commands::Budget(*keyspace).growth_left(),
                             .data_bytes = keyspace->memory_bytes(),
                             .writes_checkpoint = node->checkpoints().stats().running};
  };
  if (!disk_->log_on_disk()) restart_args.clear();
  applier_->watch().Start(probe, std::move(restart_args));
}

Status Engine::StartScrubber(std::function<void()> restart) {
  return scrubber_ ? scrubber_->Start(std::move(restart)) : Status();
}

void Engine::StopScrubber() {
  MutexLock lock(scrubber_mu_);
  scrubber_.reset();
}

Status Engine::ResealUsers() {
  KIWI_RETURN_IF_ERROR(disk_->StoreIdentity());
  MutexLock lock(scrubber_mu_);
  if (scrubber_) return scrubber_->ResealSummary();
  return disk_->log_on_disk() ? Status(StatusCode::kAborted, "the server is shutting down")
                              : Status();
}

void Engine::SetFirstCommands(const std::vector<std::vector<std::string>>& commands,
                              uint64_t feature_level) {
  first_entry_ = datadir::EncodeFirstEntry(commands, feature_level);
}

void Engine::Close() {
  if (node_) node_->Close();
  StopScrubber();
  if (node_ && node_->stopped_clean() && disk_->log_on_disk()) {
    PersistLossMark();
    disk_->MarkCleanShutdown();
  }
}

Engine::~Engine() {
  if (node_) node_->Stop();
  Close();
  if (applier_) applier_->watch().Stop();
  node_.reset();
  applier_.reset();
  checkpointer_.reset();
  snapshots_.reset();  // This closes the state's files.
  if (keyspace_.get() == g_left_keyspace) g_left_keyspace = keyspace_.release();
}

identity::NodeView Engine::Describe(const raft::Member& self) const {
  const raft::NodeStatus status = node_->GetStatus();
  return disk_->Describe(self, status, snapshots_->store()->diverged());
}

// Applies the whole log if this node is fenced. Otherwise its last acknowledged writes could stay
// unapplied: after a crash, a node learns only from a leader that they are committed, and a fenced
// node has no leader.
void Engine::ApplyLogIfFenced() {
  if (disk_->identity().fenced_by == 0) return;
  node_->driver().Update([](raft::Core& core) { core.CommitRetired(); });
  const raft::LogIndex commit = node_->GetStatus().commit_index;
  node_->runtime().Never().Poll([&] {
    return node_->applied_index() >= commit || node_->poison().holds() || node_->storage_failed() ||
           node_->driver().stopping();
  });
}

Result<std::string> Engine::ReadUsers() {
  if (node_->membership().voters.empty()) return commands::EncodeUsers(disk_->surviving_metadata());
  if (disk_->identity().fenced_by == 0) return EncodeUsers(*keyspace_);
  ApplyLogIfFenced();
  // A fenced node may be stuck at a record that it cannot apply. Include the ACL user changes from
  // its unapplied entries too, because the node may have acknowledged them.
  keyspace::Metadata users;
  const raft::LogIndex applied = node_->applied_index();
  KIWI_RETURN_IF_ERROR(users.Load(EncodeUsers(*keyspace_)));
  for (raft::LogIndex next = applied + 1; next <= disk_->log().LastIndex();) {
    KIWI_ASSIGN_OR_RETURN(next, ApplyUsersOfPiece(disk_->log(), next, users, /*sharded=*/nullptr));
  }
  return commands::EncodeUsers(users);
}

std::string Engine::ReadDefinitions() {
  if (node_->membership().voters.empty()) return {};
  ApplyLogIfFenced();
  const keyspace::StripeLock lock(*keyspace_, keyspace::StripeSet::Of(0),
                                  keyspace::LockMode::kShared);
  return commands::EncodeDefinitions(*keyspace_);
}

Status Engine::StageOwn() {
  std::shared_ptr<datadir::StateStore> store;
  if (!node_->membership().voters.empty()) {
    ApplyLogIfFenced();
    KIWI_RETURN_IF_ERROR(node_->applier().WaitCheckpoint());
    store = snapshots_->store();  // Use even diverged data, which may be the last copy.
  } else {
    KIWI_ASSIGN_OR_RETURN(store, disk_->OpenSurvivingCheckpoint());
  }
  KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(store->files()));
  return disk_->staged().CopyFrom(file->stored());
}

// Only marks the keyspace for ~Engine to leak, because other threads may use it until the engine is
// destroyed.
void Engine::LeaveMemory() { g_left_keyspace = keyspace_.get(); }

Status Engine::CheckFolders() const {
  KIWI_RETURN_IF_ERROR(disk_->CheckFolders());
  return snapshots_->CheckFolder();
}

Status Engine::ResumeLog() {
  KIWI_RETURN_IF_ERROR(CheckFolders());
  if (disk_->log_on_disk()) {
    if (node_->driver().storage_status().code() == StatusCode::kNoSpace) reserve_->Release();
    KIWI_RETURN_IF_ERROR(disk_->FlushRunMark());
  }
  return disk_->log().Resume();
}

bool Engine::CheckLossMark() {
  const bool lost = node_->driver().log_maybe_truncated();
  if (lost != disk_->loss_marked()) return disk_->log_on_disk();
  if (!lost) return false;
  const int64_t now_ns = clock_->MonotonicNs();
  if (node_->leader() != raft::kNoNode) advised_ns_ = now_ns;
  if (advised_ns_ != 0 && now_ns - advised_ns_ < kAdviceIntervalNs) return false;
  advised_ns_ = now_ns;
  KIWI_LOG(
      kError,
      "this node may have lost acknowledged writes: {}. It neither votes nor leads until a "
      "leader has caught it up, and no leader is known node={}. If a majority of the nodes is "
      "in this state, none can lead. After machine crashes, the nodes recover by themselves once "
      "all voters run. Otherwise, to continue with the remaining data, run kiwi-ctl recover",
      disk_->repairing() ? "its files were damaged"
                         : "the machine has restarted, and raft.fsync was not always",
      node_->id());
  return false;
}

void Engine::PersistLossMark() { disk_->PersistLossMark(node_->driver().log_maybe_truncated()); }

Status ApplyUserChanges(datadir::DataDir& disk, keyspace::Metadata& metadata, bool* sharded) {
  raft::LogIndex next = disk.FindUserChange(disk.loaded_index() + 1);
  while (next <= disk.log().LastIndex()) {
    KIWI_ASSIGN_OR_RETURN(next, ApplyUsersOfPiece(disk.log(), next, metadata, sharded));
    next = disk.FindUserChange(next);
  }
  return {};
}

// --- Statistics ---

void Engine::AddStats(metrics::Report& out) {
  AddKeyspaceStats(out);
  AddPersistenceStats(out);
  AddStorageStats(out);
  AddApplyStats(out);
}

uint64_t Engine::CountKeys() {
  uint64_t total = 0;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    std::atomic<uint64_t>& count = key_counts_[static_cast<size_t>(stripe)];
    const keyspace::StripeLock lock(*keyspace_, keyspace::StripeSet::Of(stripe),
                                    keyspace::LockMode::kShared, MayBlock::kNo);
    if (lock.held()) count = keyspace_->CountKeys(stripe, /*expiring=*/false);
    total += count;
  }
  return total;
}

void Engine::AddKeyspaceStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoStats | metrics::kPageRuntime);
  rows.Gauges({"kiwi_keys", "Keys in all databases."},
              [this](metrics::Samples& samples) { samples.Add({}, CountKeys()); });
  rows.Resettable("expired_keys", {"kiwi_expired_keys_total", "Keys deleted because they expired."},
                  keyspace_->expired_keys());
  rows.Resettable("expired_fields", keyspace_->expired_fields());
  rows.Resettable("expired_subkeys", keyspace_->expired_fields());  // The name in Redis.

  const metrics::Rows memory(out, metrics::kInfoMemory);
  if (!memory) return;
  keyspace::ScriptStore& scripts = keyspace_->scripts();
  const auto libraries = scripts.Libraries();
  size_t functions = 0;
  for (const keyspace::LibraryRef& library : libraries) functions += library->functions.size();
  memory.Field("used_memory_raft_log", disk_->log().CachedBytes());
  memory.Field("used_memory_backends", disk_->log().GetStats().memory_bytes);
  memory.Bytes("used_memory_scripts", scripts.memory_bytes());
  memory.Field("number_of_cached_scripts", scripts.script_count());
  memory.Field("number_of_functions", functions);
  memory.Field("number_of_libraries", libraries.size());
  memory.Field("lazyfree_pending_objects", keyspace_->pending_frees());
  memory.Resettable("lazyfreed_objects", keyspace_->background_frees());
}

// Adds Redis's persistence fields. Kiwi reports its Raft log as the AOF, and a checkpoint as
// a rewrite of it. backup::RdbSaver adds the fields of the RDB file.
void Engine::AddPersistenceStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoPersistence | metrics::kPageStorage);
  if (!rows) return;
  const keyspace::Checkpointer::Progress progress = checkpointer_->progress();
  rows.Field("checkpoint_unsaved_changes", progress.unsaved_changes);
  rows.Field("aof_last_rewrite_time_sec", progress.duration_ms / 1000);
  rows.Field("aof_current_rewrite_time_sec",
             progress.running_ms < 0 ? -1 : progress.running_ms / 1000);
  rows.Gauge("checkpoint_last_ms",
             {"kiwi_checkpoint_seconds", "Duration of the last checkpoint.", metrics::kFromMs},
             progress.duration_ms);
  rows.Field("aof_enabled", disk_->persistent());
  rows.Constant("current_fork_perc", 0.0);
  rows.Zeros({"async_loading", "aof_rewrite_scheduled", "current_cow_peak", "current_cow_size",
              "current_cow_size_age", "current_save_keys_processed", "current_save_keys_total",
              "rdb_last_cow_size", "rdb_last_load_keys_expired", "rdb_last_load_keys_loaded",
              "aof_rewrites_consecutive_failures", "aof_last_cow_size", "module_fork_in_progress",
              "module_fork_last_cow_size"});
  if (!disk_->persistent() || !rows.in_info()) return;
  const uint64_t base_bytes = snapshots_->disk_bytes();
  rows.Field("aof_current_size", base_bytes + disk_->log().SizeBytes());
  rows.Field("aof_base_size", base_bytes);
  rows.Zeros(
      {"aof_pending_rewrite", "aof_buffer_length", "aof_pending_bio_fsync", "aof_delayed_fsync"});
}

void Engine::AddStorageStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kPageStorage);
  if (!rows) return;
  const storage::Stats stats = disk_->log().GetStats();
  const metrics::Rows store = rows.With("backend", disk_->log().EngineName()).With("store", "log");
  store.Gauge({"kiwi_storage_disk_bytes", "Size of the files in use."}, stats.disk_bytes);
  store.Gauge(
      {"kiwi_storage_wal_bytes", "Size of the write-ahead logs, which disk_bytes includes."},
      stats.wal_bytes);
  store.Gauge({"kiwi_storage_memory_bytes", "Memory of write buffers and caches."},
              stats.memory_bytes);
  store.Counter({"kiwi_storage_written_bytes_total", "Bytes of written batches."},
                stats.bytes_written);
  store.Counter({"kiwi_storage_writes_total", "Written batches."}, stats.writes);
  store.Histogram({"kiwi_storage_sync_seconds", "Time of synced writes, and of syncs alone."},
                  stats.syncs);
  store.Counter({"kiwi_storage_errors_total", "Writes and syncs that failed."}, stats.errors);
  rows.Gauge({"kiwi_checkpoint_bytes", "Size of the last checkpoint on disk."},
             snapshots_->disk_bytes());
  rows.Gauges({"kiwi_encryption_key",
               "Always 1 for each master key that the data need; none: unencrypted data. The label "
               "current is yes for the key that encrypts new data."},
              [this](metrics::Samples& samples) {
                for (const storage::KeyId key : disk_->needed_keys()) {
                  samples.Add({{"key", storage::KeyName(key)},
                               {"current", key == disk_->keys().current() ? "yes" : "no"}},
                              1);
                }
              });
  for (const auto& [folder, path] :
       {std::pair("data", disk_->path()), std::pair("log", disk_->log_path())}) {
    const Result<storage::DiskSpace> space = storage::DiskSpaceOf(path);
    const storage::DiskSpace bytes = space.ok() ? *space : storage::DiskSpace();
    const metrics::Rows disk = rows.With("folder", folder).If(space.ok() && disk_->persistent());
    disk.Gauge({"kiwi_disk_free_bytes",
                "Free space for the server on the disk of a folder: data or log (the Raft log)."},
               bytes.free_bytes);
    disk.Gauge({"kiwi_disk_size_bytes", "Size of the disk of a folder."}, bytes.total_bytes);
  }
}

void Engine::AddApplyStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoRaft | metrics::kPageRaft);
  rows.With("node", node_->id())
      .Gauges({"kiwi_raft_skipped_poison_records",
               "Poison records (commands that crashed or hung nodes) that the cluster has ever "
               "skipped."},
              [this](metrics::Samples& samples) {
                samples.Add({}, applier_->bans().poison_skipped());
              });
  if (!rows.in_info()) return;
  rows.Field("encryption_key", storage::KeyName(disk_->keys().current()));
  rows.Field("encryption_keys_needed", storage::KeyNames(disk_->needed_keys()));
  const auto stall = applier_->watch().stall().value_or(ApplyWatch::Stall());
  rows.Field("slow_apply", stall.command);
  rows.Field("slow_apply_ms", stall.ms);
  rows.Field("bans", applier_->bans().ToString());
  const auto checksum = keyspace_->checksum().history().samples.back();
  rows.Field("checksum", fmt::format("index={},since={},value={}", checksum.index, checksum.since,
                                     checksum.value));
}

}  // namespace kiwi::engine
