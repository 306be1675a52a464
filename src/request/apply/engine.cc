#include "request/apply/engine.h"

#include <algorithm>
#include <cstdio>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "acl/users.h"
#include "base/log.h"
#include "base/random.h"
#include "commands/cluster/reconnect_log.h"
#include "datadir/checkpoint_host.h"
#include "datadir/identity.h"
#include "keyspace/checkpoint_file.h"
#include "raft/core/confchange.h"
#include "raft/node/entry_codec.h"
#include "raft/storage/segment_log.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::request {
namespace {

// A node that has lost its log skips this many terms. No cluster holds that many elections between
// two checkpoints.
constexpr raft::Term kTermsForgotten = 1'000'000;
constexpr int64_t kTellNs = 10'000'000'000;
// The log is compacted in whole segments, so each checkpoint interval should span a few of them.
constexpr uint64_t kSegmentBytesMin = 1 << 20;
constexpr uint64_t kSegmentBytesMax = 16 << 20;
constexpr uint64_t kSegmentsPerCheckpoint = 4;
// A log that resumes takes two segments of the reserve. The rest is for a checkpoint.
constexpr uint64_t kSegmentsPerReserve = 4;
// A checkpoint is written and read in order, so its database needs little memory.
constexpr size_t kStateBufferBytes = 16 << 20;
constexpr size_t kStateCacheBytes = 4 << 20;
// A record hangs once it has computed for longer than the sum of these. The slowest unit of work takes 25 ns, and a
// command may read all data without charge.
constexpr double kHangNsMin = 5e9;
constexpr double kHangNsPerWork = 60;
constexpr double kHangNsPerByte = 50;

// The keyspace that is never freed. The pointer also keeps leak checkers quiet, so the compiler must keep the stores.
const keyspace::Keyspace* volatile g_left_keyspace = nullptr;

// Returns the applied index of the checkpoint in the state directory `name`, or 0 if there is none.
uint64_t CheckpointIndex(const datadir::StateOptions& options, const std::string& name) {
  const auto store = datadir::StateStore::Open(options, name);
  if (!store.ok()) return 0;
  const auto file = keyspace::CheckpointFile::Open((*store)->files());
  return file.ok() ? (*file)->meta().applied_index : 0;
}

uint64_t ReserveBytesOf(const EngineOptions& options) {
  return datadir::ReserveBytes(options.log_dir.empty() ? options.dir : options.log_dir,
                               options.log_buffer_bytes);
}

// Returns the argument that --recover-as-new-cluster needs for this node.
std::string NodeInCluster(raft::NodeId node, const raft::Membership& membership) {
  return std::to_string(node) + "@" + std::to_string(membership.cluster_id);
}

// A node that waits to join persists nothing, so it can still be restarted with a configuration
// that bootstraps a cluster.
bool WaitsToJoin(const EngineOptions& options) {
  return options.bootstrap.membership == raft::Membership();
}

// Returns the data of the entry that follows a gap in the cluster's history. A shard may have forgotten migrations
// there, so the entry detaches it. It does nothing in a cluster without shards.
//
// The entry has no time, because the entries before it may not be applied yet, and may change the clock's offset.
raft::Payload MakeLossNotice(const raft::Membership& membership) {
  const std::string cluster_id = std::to_string(membership.cluster_id);
  const std::string_view args[] = {commands::kShardDetachCommand, cluster_id, "0"};
  auto data = std::make_shared<std::string>();
  raft::AppendEnvelope({.time = {}}, data.get());
  raft::AppendCommand(/*db=*/0, args, data.get());
  return data;
}

std::string EncodeUsers(keyspace::Keyspace& keyspace) {
  keyspace::Records::Frozen users;
  {
    keyspace::StripeSet one;
    one.AddSlot(0);
    const keyspace::StripeLock lock(keyspace, one, keyspace::LockMode::kShared);
    keyspace.records().ForEach(
        acl::kUserRecords, [&users](std::string_view name, const keyspace::Records::Text& text) {
          users.emplace_back(name, text);
        });
  }
  return users.empty() ? std::string() : keyspace::Records::Encode(users);
}

}  // namespace

raft::OpenLogOptions LogOptionsOf(const EngineOptions& options) {
  raft::OpenLogOptions log;
  log.backend.name = options.log_engine;
  log.backend.path = options.log_dir.empty() ? options.dir + "/log" : options.log_dir;
  log.backend.profile = storage::Profile::kLog;
  const uint64_t reserve_bytes = ReserveBytesOf(options);
  log.backend.write_buffer_bytes = std::min<uint64_t>(options.log_buffer_bytes, reserve_bytes);
  log.backend.block_cache_bytes = 1 << 20;  // Entries are read only once, at startup.
  log.backend.max_open_files = options.max_open_files;
  log.backend.background_threads = options.background_threads;
  log.backend.fault_fs = options.fault_fs;
  log.cache_bytes = options.log_cache_bytes;
  log.keys = options.keys;
  log.segment_bytes =
      std::clamp(std::min(options.node.checkpoints.growth_bytes / kSegmentsPerCheckpoint,
                          reserve_bytes / kSegmentsPerReserve),
                 kSegmentBytesMin, kSegmentBytesMax);
  return log;
}

datadir::StateOptions StateOptionsOf(const EngineOptions& options, uint64_t incarnation) {
  datadir::StateOptions state{.data_dir = options.dir,
                              .in_memory = options.log_engine == "memory",
                              .fault_fs = options.fault_fs,
                              .keys = options.keys,
                              .owner = datadir::OwnerOf(incarnation)};
  if (state.in_memory || options.log_engine == raft::kSegmentsEngine) return state;
  storage::BackendOptions& backend = state.backend.emplace();
  backend.name = options.log_engine;
  backend.write_buffer_bytes = kStateBufferBytes;
  backend.block_cache_bytes = kStateCacheBytes;
  backend.max_open_files = options.max_open_files / 2;  // A state holds two checkpoints at times.
  backend.background_threads = options.background_threads;
  return state;
}

datadir::DataPlace PlaceOf(const EngineOptions& options) {
  // A joining node has already told the cluster the incarnation of its new log.
  const raft::Member* const self = options.bootstrap.membership.Find(options.node.core.id);
  return {.dir = options.dir,
          .log_path = LogOptionsOf(options).backend.path,
          .log_engine = options.log_engine,
          .node_id = options.node.core.id,
          .incarnation = self != nullptr ? self->incarnation : 0,
          .accepted_loss = options.accepted_loss,
          .keys = options.keys};
}

Result<std::unique_ptr<Engine>> Engine::Open(const EngineOptions& options, Clock* clock) {
  const datadir::DataPlace place = PlaceOf(options);
  KIWI_ASSIGN_OR_RETURN(auto lock, datadir::LockDataDir(options.dir));
  KIWI_RETURN_IF_ERROR(datadir::WipeIfMarked(options.dir, place.log_path));
  std::unique_ptr<Engine> engine(new Engine(options, clock));
  const Status opened = engine->OpenData(options);
  if (!opened.ok()) {
    const std::optional<datadir::Damage> damage = engine->FindDamage(options, opened);
    if (!damage) return opened;
    engine.reset(new Engine(options, clock));                    // This closes all files.
    if (options.fault_fs != nullptr) options.fault_fs->Crash();  // It must forget them, too.
    KIWI_RETURN_IF_ERROR(datadir::HandleDamage(place, *damage));
    KIWI_RETURN_IF_ERROR(engine->OpenData(options));
  }
  engine->lock_ = std::move(lock);
  engine->CreateNode(options);
  if (const std::vector<storage::KeyId> needed = engine->needed_keys(); needed.size() > 1) {
    KIWI_LOG(kWarn, "the data need several keys until kiwi-ctl rotate-key has finished keys={}",
             storage::KeyNames(needed));
  }
  if (!opened.ok()) ++engine->node_->damage().found;
  return engine;
}

Status Engine::OpenData(EngineOptions options) {
  KIWI_RETURN_IF_ERROR(ClaimDirectory(&options));
  KIWI_RETURN_IF_ERROR(OpenLog(options));
  suspect_ = Suspect::kState;
  KIWI_RETURN_IF_ERROR(CheckInitialMembers(options));
  KIWI_RETURN_IF_ERROR(OpenState(options));
  KIWI_RETURN_IF_ERROR(MarkRun(options));
  const int64_t start_ns = clock_->MonotonicNs();
  KIWI_RETURN_IF_ERROR(Load(options));
  if (!WaitsToJoin(options))
    KIWI_RETURN_IF_ERROR(datadir::CompleteDataLabel(PlaceOf(options), &label_));
  KIWI_LOG(kInfo, "state loaded applied={} ms={}", applied_index_,
           (clock_->MonotonicNs() - start_ns) / 1'000'000);
  if (options.log_engine == "memory") return {};
  for (const std::string& name : datadir::ListStateDirs(dir_)) {
    if (name == store_->name()) continue;
    KIWI_LOG(kInfo, "removing unreferenced state directory dir={}", name);
    KIWI_RETURN_IF_ERROR(datadir::RemoveStateDir(dir_, name));
  }
  return {};
}

// A node that has set its data aside begins like one that has just joined, with the same incarnation.
Status Engine::ClaimDirectory(EngineOptions* options) {
  const datadir::DataPlace place = PlaceOf(*options);
  KIWI_ASSIGN_OR_RETURN(const auto stored, datadir::ReadDataLabel(dir_));
  if (stored) {
    KIWI_ASSIGN_OR_RETURN(summary_, datadir::ReadLogSummary(dir_, stored->incarnation));
  }
  KIWI_ASSIGN_OR_RETURN(label_, datadir::ClaimData(place));
  {
    MutexLock lock(needed_keys_mu_);
    needed_keys_ = label_.keys;
  }
  if (summary_.incarnation != label_.incarnation) summary_ = {.incarnation = label_.incarnation};
  KIWI_RETURN_IF_ERROR(datadir::FinishQuarantine(place, &label_));
  if (!label_.repairing || label_.phase == datadir::DataLabel::Phase::kComplete) return {};
  raft::Membership& known = options->bootstrap.membership;
  known = datadir::WithoutRoles(summary_.membership.members.empty() ? known : summary_.membership);
  for (raft::Member& member : known.members) {
    if (member.id == place.node_id) member.incarnation = label_.incarnation;
  }
  summary_.durable = 0;
  return datadir::WriteLogSummary(dir_, summary_);
}

std::optional<datadir::Damage> Engine::FindDamage(const EngineOptions& options,
                                                  Status error) const {
  const bool in_log = suspect_ == Suspect::kLog;
  // RocksDB and LevelDB report an unreadable file like any other error of the system.
  if (in_log && error.code() == StatusCode::kIo) {
    error = datadir::FindUnreadableFile(PlaceOf(options).log_path);
  }
  if (error.code() != StatusCode::kCorruption || suspect_ == Suspect::kNone) return std::nullopt;
  raft::Membership known = summary_.membership;
  if (!in_log) known = datadir::NewerMembership(initial_.membership, known);
  if (known.members.empty()) known = options.bootstrap.membership;
  // A survivor that is told to continue alone has no peers left.
  if (options.recover_as_new_cluster == NodeInCluster(options.node.core.id, known)) known = {};
  return datadir::Damage{
      .error = std::move(error), .in_log = in_log, .membership = std::move(known)};
}

void Engine::CreateNode(const EngineOptions& options) {
  snapshots_ = std::make_unique<datadir::SnapshotKeeper>(
      datadir::SnapshotKeeperOptions{.state = StateOptionsOf(options, label_.incarnation),
                                     .keyspace = options.keyspace,
                                     .load_threads = options.load_threads,
                                     .restart_now = options.restart_now},
      std::move(store_), checkpointer_.get());
  applier_ = std::make_unique<Applier>(keyspace_.get(), checkpointer_.get(), snapshots_.get(),
                                       entry_time_);
  raft::NodeOptions node = options.node;
  node.core.applied = applied_index_;
  node.clock = entry_time_;
  node.incarnation = initial_.incarnation;
  node.log_on_disk = log_on_disk();
  if (log_on_disk())
    node.last_run = applier_->watch().Open(dir_, label_.incarnation, log_->LastIndex());
  node.core.random_seed = EntropySeed();
  node.core.loss_notice = MakeLossNotice;
  repairing_ = label_.repairing;
  loss_marked_ = label_.repairing || (shutdown_marker_ && shutdown_marker_->log_maybe_truncated());
  node.core.log_maybe_truncated = loss_marked_;
  node.core.vote_maybe_lost = label_.repairing;
  raft::DurableLog* const log = log_.get();
  node_ = std::make_unique<raft::Node>(
      node, log, [this] { return ResumeLog(); }, [log] { return log->ReleaseSpace(); },
      applier_.get(), clock_);
  node_->persister().SetStorageCheck([this] {
    KIWI_RETURN_IF_ERROR(CheckFolders());
    return reserve_ ? reserve_->Restore() : Status();
  });
  applier_->SetForwarded(node.core.id, &node_->proposer());
  if (!log_on_disk()) return;
  reserve_ = std::make_unique<datadir::DiskReserve>(
      PlaceOf(options).log_path, ReserveBytesOf(options), log, &node_->checkpoints());
  // On a full disk the node begins with a failed log, which resumes like any other.
  Status writable = FlushRunMark();
  if (writable.ok()) writable = log->Sync();
  if (!writable.ok()) node_->driver().SetStorageStatus(writable);
  scrubber_ = std::make_unique<datadir::Scrubber>(
      options.scrub,
      datadir::Scrubber::Parts{.dir = dir_,
                               .node = node_.get(),
                               .log = log,
                               .snapshots = snapshots_.get(),
                               .check_folders = [this] { return CheckFolders(); },
                               .encode_users = [this] { return EncodeUsers(*keyspace_); },
                               .keys = keys_},
      summary_);
}

void Engine::StartWatch(std::vector<std::string> restart_args) {
  const auto probe = [node = node_.get(), keyspace = keyspace_.get()] {
    const auto work =
        static_cast<double>(keyspace->Get(&keyspace::KeyspaceOptions::apply_work_limit));
    const auto bytes = static_cast<double>(keyspace->memory_bytes());
    const double ns = kHangNsMin + kHangNsPerWork * work + kHangNsPerByte * bytes;
    return ApplyWatch::Probe{.applied = node->applied_index(),
                             .processor_ms_max = static_cast<int64_t>(ns / 1e6),
                             .writes_checkpoint = node->checkpoints().stats().running};
  };
  if (!log_on_disk()) restart_args.clear();
  applier_->watch().Start(probe, std::move(restart_args));
}

void Engine::KeepVoided(std::string_view record) const {
  if (!log_on_disk() || keys_->current() != storage::kNoKey) return;
  const std::string path = dir_ + "/" + datadir::kVoidedRecordFileName;
  if (const Status kept = storage::ReplaceFile(path, record); !kept.ok())
    KIWI_LOG(kWarn, "cannot keep the voided record error=\"{}\"", kept.message());
}

Status Engine::StartScrubber(std::function<void()> restart) {
  return scrubber_ ? scrubber_->Start(std::move(restart)) : Status();
}

void Engine::StopScrubber() {
  MutexLock lock(scrubber_mu_);
  scrubber_.reset();
}

Status Engine::ResealSummary() {
  MutexLock lock(scrubber_mu_);
  if (scrubber_) return scrubber_->ResealSummary();
  return log_on_disk() ? Status(StatusCode::kAborted, "the server is shutting down") : Status();
}

Result<std::string> Engine::RememberedUsers() const {
  if (summary_.users.empty()) return std::string();
  Result<std::string> users = storage::UnsealText(keys_, summary_.users_binding(), summary_.users);
  if (!users.ok()) return users.status().WithContext(dir_ + "/" + datadir::kLogSummaryFileName);
  return users;
}

std::vector<storage::KeyId> Engine::needed_keys() const {
  MutexLock lock(needed_keys_mu_);
  return needed_keys_;
}

Status Engine::SetNeededKeys(std::vector<storage::KeyId> keys) {
  if (log_on_disk()) {
    MutexLock lock(label_mu_);
    datadir::DataLabel label = label_;
    label.keys = keys;
    if (keys_->current() != storage::kNoKey)
      std::remove((dir_ + "/" + datadir::kVoidedRecordFileName).c_str());
    KIWI_RETURN_IF_ERROR(datadir::WriteDataLabel(dir_, label));
    label_ = std::move(label);
  }
  MutexLock lock(needed_keys_mu_);
  needed_keys_ = std::move(keys);
  return {};
}

Engine::~Engine() {
  if (node_) node_->Stop();
  StopScrubber();
  if (node_ && node_->stopped_clean() && shutdown_marker_) {
    PersistLossMark();
    if (shutdown_marker_->running()) {
      const Status s = shutdown_marker_->End();
      if (!s.ok()) KIWI_LOG(kWarn, "cannot record the clean shutdown error=\"{}\"", s.ToString());
    }
  }
  if (applier_) applier_->watch().Stop();
  node_.reset();
  applier_.reset();
  checkpointer_.reset();
  snapshots_.reset();  // This closes the state's files.
  if (keyspace_.get() == g_left_keyspace) g_left_keyspace = keyspace_.release();
}

bool Engine::HoldsKeys() {
  keyspace::StripeSet all;
  all.AddAll();
  const keyspace::StripeLock lock(*keyspace_, all, keyspace::LockMode::kShared);
  for (int i = 0; i < keyspace_->databases(); ++i) {
    const keyspace::Db db(*keyspace_, i, {});
    // Db::size would miss hidden keys.
    for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
      if (db.CountInSlot(slot) != 0) return true;
    }
  }
  return false;
}

// Threads that end with their owners, such as that of the joiner, may use the keyspace until the engine is destroyed.
void Engine::LeaveMemory() { g_left_keyspace = keyspace_.get(); }

Status Engine::OpenLog(const EngineOptions& options) {
  raft::OpenLogOptions log_options = LogOptionsOf(options);
  log_options.must_exist = label_.phase == datadir::DataLabel::Phase::kComplete;
  KIWI_ASSIGN_OR_RETURN(log_, raft::OpenLog(log_options));
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  KIWI_RETURN_IF_ERROR(
      raft::CheckFeatureLevel(initial_.membership.FeatureLevel(), options.node.feature_level));
  if (initial_.incarnation == 0 && label_.phase != datadir::DataLabel::Phase::kComplete) {
    initial_.incarnation = label_.incarnation;
    raft::LogBatch batch;
    batch.incarnation = &initial_.incarnation;
    KIWI_RETURN_IF_ERROR(log_->Write(batch));
  }
  const datadir::DataPlace place = PlaceOf(options);
  if (options.log_engine != "memory") {
    folders_ = {storage::FolderWatch(place.dir), storage::FolderWatch(place.log_path)};
  }
  KIWI_RETURN_IF_ERROR(datadir::CheckIncarnation(place, label_, initial_.incarnation));
  return datadir::CheckLogEnd(summary_, place.log_path, log_->LastIndex());
}

// Members of a cluster ignore raft.initial-members, which may remain in their configuration. A node
// that has always been alone must reject it, because the others would form a cluster without it.
Status Engine::CheckInitialMembers(const EngineOptions& options) const {
  const raft::NodeId self = options.node.core.id;
  const raft::Membership& stored = initial_.membership;
  const bool always_alone = stored.voters == std::vector<raft::NodeId>{self} &&
                            stored.voters_term == 0 && stored.last_id <= self;
  const size_t wanted = options.bootstrap.membership.voters.size();
  if (wanted < 2 || !always_alone) return {};
  return {StatusCode::kConfig,
          "raft.initial-members names " + std::to_string(wanted) +
              " nodes for a new cluster, but " + options.dir +
              " holds the data of a single node. To keep the data, remove the option here and let "
              "the other nodes join this one (RAFT.CLUSTER JOIN). To start without the data, use "
              "an empty dir"};
}

// Makes the survivor of a lost majority the only member of a new cluster. Its whole log counts as
// committed, and the new membership supersedes all membership changes in that log. The option names
// the old cluster's id, so it takes effect only once, however often the server restarts.
Status Engine::MaybeRecover(const EngineOptions& options) {
  if (options.recover_as_new_cluster.empty()) return {};
  const raft::NodeId self = options.node.core.id;
  const raft::Membership old = initial_.membership;
  const std::string own = NodeInCluster(self, old);
  if (options.recover_as_new_cluster != own) {
    KIWI_LOG(kWarn,
             "--recover-as-new-cluster has no effect, it names another node or cluster given={} "
             "this_node={}",
             options.recover_as_new_cluster, own);
    return {};
  }
  // Initial members derive the cluster's id from their configuration, so the old id returns when
  // they lose their data. An option that was left in place would then split the cluster.
  const raft::LogIndex last = log_->LastIndex();
  if (old.voters.empty() || last == 0) {
    return {StatusCode::kConfig,
            "there is nothing to recover: this node has not received any data from its cluster; "
            "remove --recover-as-new-cluster"};
  }
  raft::Membership alone;
  alone.voters = {self};
  alone.index = last;
  KIWI_ASSIGN_OR_RETURN(alone.voters_term, log_->TermAt(last));
  alone.cluster_id = EntropySeed() | 1;
  alone.last_id = old.last_id;
  if (const raft::Member* const known = old.Find(self); known != nullptr) {
    raft::Member member = *known;
    member.incarnation = label_.incarnation;  // It is new if the log was lost.
    alone.Put(member);
  }
  const raft::HardState hard_state{
      .term = std::max(initial_.hard_state.term, alone.voters_term) + 1,
      .vote = self,
      .commit = last};
  const std::vector<raft::Entry> notice = {
      {.term = hard_state.term, .index = last + 1, .data = MakeLossNotice(alone)}};
  raft::LogBatch batch;
  batch.membership = &alone;
  batch.hard_state = &hard_state;
  batch.entries = &notice;
  // With its proof, this node alone would void a record that the lost members may have acknowledged.
  if (ReadApplyMark(dir_, label_.incarnation).mark.proof)
    KIWI_RETURN_IF_ERROR(RemoveApplyMark(dir_));
  KIWI_RETURN_IF_ERROR(log_->Write(batch));
  KIWI_LOG(
      kWarn,
      "continuing alone as a new cluster old_cluster={} new_cluster={} entries={} committed={}",
      old.cluster_id, alone.cluster_id, last, initial_.hard_state.commit);
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  return shutdown_marker_ ? ClearLossMarks() : Status();
}

Status Engine::CheckFolders() const {
  for (const storage::FolderWatch& folder : folders_) KIWI_RETURN_IF_ERROR(folder.Check());
  return snapshots_->CheckFolder();
}

Status Engine::ResumeLog() {
  KIWI_RETURN_IF_ERROR(CheckFolders());
  if (log_on_disk()) {
    if (node_->driver().storage_status().code() == StatusCode::kNoSpace) reserve_->Release();
    KIWI_RETURN_IF_ERROR(FlushRunMark());
  }
  return log_->Resume();
}

Status Engine::FlushRunMark() {
  MutexLock lock(label_mu_);
  return shutdown_marker_->Flush();
}

Status Engine::MarkRun(const EngineOptions& options) {
  if (options.log_engine == "memory") return {};
  std::string boot_id = options.boot_id;
  if (boot_id.empty()) {
    // Without a boot id, assume that the machine has rebooted before every start.
    Result<std::string> id = datadir::MachineBootId();
    boot_id = id.ok() ? *std::move(id) : "unknown-" + std::to_string(EntropySeed());
  }
  const bool lax = options.node.fsync != raft::FsyncMode::kAlways;
  KIWI_ASSIGN_OR_RETURN(shutdown_marker_,
                        datadir::UncleanShutdownMarker::Begin(options.dir, lax, boot_id));
  if (label_.phase == datadir::DataLabel::Phase::kLogLost)
    return shutdown_marker_->MarkLogMaybeTruncated();
  return {};
}

bool Engine::CheckLossMark() {
  const raft::LogIdentity& identity = node_->log_identity();
  if (identity.recovers_at_restart() != loss_marked_.load(std::memory_order_relaxed))
    return log_on_disk();
  if (!identity.maybe_truncated()) return false;
  const int64_t now_ns = clock_->MonotonicNs();
  if (node_->leader() != raft::kNoNode) told_ns_ = now_ns;
  if (told_ns_ != 0 && now_ns - told_ns_ < kTellNs) return false;
  told_ns_ = now_ns;
  KIWI_LOG(kError,
           "this node may have lost acknowledged writes: {}. It neither votes nor leads until a "
           "leader has caught it up, and no leader is known node={}. If a majority of the nodes is "
           "in this state, none can lead. To continue with the remaining data, run "
           "RAFT.ACCEPT_LOSS on each node of a majority",
           repairing() ? "its files were damaged"
                       : "the machine has restarted, and raft.fsync was not always",
           node_->id());
  return false;
}

void Engine::PersistLossMark() {
  const bool lost = node_->log_identity().recovers_at_restart();
  if (lost == loss_marked_) return;
  Status status = lost ? MarkRepairing(true) : log().Sync();
  if (status.ok() && !lost) status = ClearLossMarks();
  if (status.ok()) {
    loss_marked_ = lost;
  } else {
    KIWI_LOG(kWarn, "cannot record whether this node may vote error=\"{}\"", status.ToString());
  }
}

Status Engine::MarkRepairing(bool repairing) {
  MutexLock lock(label_mu_);
  if (label_.repairing == repairing) return {};
  datadir::DataLabel label = label_;
  label.repairing = repairing;
  KIWI_RETURN_IF_ERROR(datadir::WriteDataLabel(dir_, label));
  label_ = std::move(label);
  repairing_ = repairing;
  return {};
}

Status Engine::ClearLossMarks() {
  if (MutexLock lock(label_mu_); shutdown_marker_->log_maybe_truncated())
    KIWI_RETURN_IF_ERROR(shutdown_marker_->MarkLogComplete());
  return MarkRepairing(false);
}

Status Engine::AcceptLoss() {
  if (!node_->log_identity().maybe_truncated() && !node_->log_identity().diverged()) {
    return {StatusCode::kInvalidArgument, "nothing to accept: this node has not lost any writes"};
  }
  KIWI_LOG(kWarn, "an operator accepts that acknowledged writes may be lost node={}", node_->id());
  node_->driver().Update([](raft::Core& core) { core.AcceptLoss(); });
  return {};
}

Status Engine::OpenState(const EngineOptions& options) {
  KIWI_ASSIGN_OR_RETURN(const std::string name, ChooseState(options));
  KIWI_ASSIGN_OR_RETURN(
      store_, datadir::StateStore::Open(StateOptionsOf(options, label_.incarnation), name));
  return {};
}

Result<std::string> Engine::ChooseState(const EngineOptions& options) const {
  if (options.log_engine == "memory") return std::string(datadir::kFirstStateDir);
  const std::vector<std::string> found = datadir::ListStateDirs(options.dir);
  const bool log_begun = !initial_.membership.voters.empty() || log_->LastIndex() != 0;
  if (label_.phase == datadir::DataLabel::Phase::kLogLost && !log_begun) {
    // Choose the newest state, which may be a snapshot that was about to be installed.
    std::pair<uint64_t, std::string> newest = {0, datadir::kFirstStateDir};
    for (const std::string& name : found) {
      newest = std::max(newest,
                        {CheckpointIndex(StateOptionsOf(options, label_.incarnation), name), name});
    }
    return newest.second;
  }
  const std::string named =
      initial_.state_dir.empty() ? datadir::kFirstStateDir : initial_.state_dir;
  const bool there = std::find(found.begin(), found.end(), named) != found.end();
  if (there || label_.phase == datadir::DataLabel::Phase::kBeginning) return named;
  return Status(StatusCode::kCorruption, "the log in " + PlaceOf(options).log_path + " names " +
                                             options.dir + "/" + named +
                                             " as the state directory, which is missing");
}

Status Engine::Load(const EngineOptions& options) {
  keyspace::KeyspaceOptions keyspace = options.keyspace;
  keyspace.hash_seed = options.bootstrap.hash_seed != 0
                           ? options.bootstrap.hash_seed
                           : EntropySeed();  // A checkpoint replaces this with its stored seed.
  keyspace_ = std::make_unique<keyspace::Keyspace>(keyspace);
  checkpointer_ = std::make_unique<keyspace::Checkpointer>(keyspace_.get(), &store_->files());
  const Result<keyspace::CheckpointMeta> loaded = checkpointer_->Load(options.load_threads);
  if (loaded.status().code() == StatusCode::kCorruption &&
      datadir::VerifyCheckpoint(store_->files(), [](uint64_t) { return Status(); }).ok()) {
    suspect_ = Suspect::kNone;
  }
  KIWI_RETURN_IF_ERROR(loaded.status().WithContext(options.dir + "/" + store_->name() + "/" +
                                                   keyspace::kCheckpointName));
  const keyspace::CheckpointMeta& meta = *loaded;
  applied_index_ = meta.applied_index;
  const bool fresh_log = initial_.membership.voters.empty();
  const std::string* const state_dir =
      initial_.state_dir.empty() && store_->name() != datadir::kFirstStateDir ? &store_->name()
                                                                              : nullptr;
  datadir::CheckpointHost host;
  if (!meta.host.empty()) {
    KIWI_ASSIGN_OR_RETURN(host, datadir::DecodeCheckpointHost(applied_index_, meta.host));
    entry_time_ = host.clock;
  }
  const auto write_checkpoint = [&] {
    keyspace::StripeSet all;
    all.AddAll();
    {
      const keyspace::StripeLock lock(*keyspace_, all, keyspace::LockMode::kExclusive);
      checkpointer_->Begin(
          {.applied_index = applied_index_, .host = datadir::EncodeCheckpointHost(host)});
    }
    return checkpointer_->Run();
  };

  if (meta.host.empty() && !WaitsToJoin(options)) {
    if (label_.phase == datadir::DataLabel::Phase::kComplete) {
      return {StatusCode::kCorruption, options.dir + "/" + store_->name() + " holds no checkpoint"};
    }
    // The seed must be on disk before the first entry: replay depends on it.
    host.meta.membership = options.bootstrap.membership;
    KIWI_RETURN_IF_ERROR(write_checkpoint());
  }
  if (fresh_log && applied_index_ == 0) {
    KIWI_RETURN_IF_ERROR(BeginLog(host.meta.membership, state_dir));
    KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
    return MaybeRecover(options);
  }
  KIWI_RETURN_IF_ERROR(AlignLog(host.meta, options.node.core.id, state_dir));
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  KIWI_RETURN_IF_ERROR(MaybeRecover(options));
  if (host.meta.membership.cluster_id == initial_.membership.cluster_id) return {};
  // This node has left its cluster since the checkpoint. Write a new one, or joining nodes would get
  // the old membership from it.
  host.meta.membership = initial_.membership;
  return write_checkpoint();
}

// Gives the log what only the checkpoint has, because only the log is consulted from here on.
Status Engine::AlignLog(const raft::SnapshotMeta& checkpoint, raft::NodeId node_id,
                        const std::string* state_dir) {
  if (applied_index_ + 1 < log_->FirstIndex()) {
    return {StatusCode::kCorruption, "the log begins at " + std::to_string(log_->FirstIndex()) +
                                         ", but the checkpoint ends at " +
                                         std::to_string(applied_index_)};
  }
  // The log lacks the checkpoint's last entry: it was lost, or could not be synced when the checkpoint was written.
  // Uncommitted entries of another term may stand in its place. The checkpoint is then the newest state.
  const Result<raft::Term> term = log_->TermAt(applied_index_);
  const bool stale =
      term.ok() && *term != checkpoint.term && applied_index_ > initial_.hard_state.commit;
  if (log_->LastIndex() < applied_index_ || stale)
    return BeginLogBehind(checkpoint, node_id, state_dir);
  // After a crash the log may lack the newest membership.
  const raft::Membership& newest =
      datadir::NewerMembership(initial_.membership, checkpoint.membership);
  return newest == initial_.membership ? Status() : log_->SetMembership(newest);
}

Status Engine::BeginLog(const raft::Membership& membership, const std::string* state_dir) {
  raft::LogBatch batch;
  batch.membership = &membership;
  batch.state_dir = state_dir;
  // A member that lost its log before its first checkpoint skips terms, as in BeginLogBehind.
  const raft::HardState forgotten{.term = kTermsForgotten};
  if (label_.phase == datadir::DataLabel::Phase::kLogLost && membership.voters.size() > 1) {
    batch.hard_state = &forgotten;
  }
  return log_->Write(batch);
}

Status Engine::BeginLogBehind(const raft::SnapshotMeta& snapshot, raft::NodeId node_id,
                              const std::string* state_dir) {
  KIWI_LOG(
      kWarn,
      "log is older than the checkpoint, continuing from the checkpoint log_end={} checkpoint={}",
      log_->LastIndex(), applied_index_);
  raft::HardState hard_state = initial_.hard_state;
  const bool alone = snapshot.membership.voters == std::vector<raft::NodeId>{node_id};
  if (alone && hard_state.term < snapshot.term) {
    hard_state = {.term = snapshot.term, .vote = node_id};
  } else if (!alone && hard_state.term < snapshot.term) {
    // Terms and votes are always synced, so an older term means that the whole log is gone, along
    // with this node's votes. The node skips every term in which it may have voted.
    KIWI_LOG(
        kError,
        "the log is lost, this node will not vote until it has caught up with a leader node={}",
        node_id);
    hard_state.term = snapshot.term + kTermsForgotten;
    if (shutdown_marker_) KIWI_RETURN_IF_ERROR(shutdown_marker_->MarkLogMaybeTruncated());
  }
  hard_state.commit = snapshot.index;
  raft::LogBatch batch;
  std::vector<raft::Entry> notice;
  if (alone && label_.phase == datadir::DataLabel::Phase::kLogLost) {
    ++hard_state.term;
    notice.push_back({.term = hard_state.term,
                      .index = snapshot.index + 1,
                      .data = MakeLossNotice(snapshot.membership)});
    batch.entries = &notice;
  }
  batch.hard_state = &hard_state;
  batch.snapshot = &snapshot;
  batch.state_dir = state_dir;
  return log_->Write(batch);
}

}  // namespace kiwi::request
