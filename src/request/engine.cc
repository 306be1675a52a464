#include "request/engine.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/random.h"
#include "commands/acl/users.h"
#include "commands/shared_state.h"
#include "datadir/small_file.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/checkpoint_loader.h"
#include "raft/core/confchange.h"
#include "raft/identity/admission.h"
#include "raft/log/segment_log.h"
#include "raft/node/entry_codec.h"
#include "request/applier.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/backend_names.h"

namespace kiwi::request {

namespace {

constexpr int64_t kAdviceIntervalNs = 10'000'000'000;
// The log is compacted in whole segments, so each checkpoint interval should span a few of them.
constexpr uint64_t kSegmentBytesMin = 1 << 20;
constexpr uint64_t kSegmentBytesMax = 16 << 20;
constexpr uint64_t kSegmentsPerCheckpoint = 4;
// The disk reserve holds this many segments. A log that resumes on a full disk takes two, and a
// checkpoint the rest.
constexpr uint64_t kSegmentsPerReserve = 4;
// A checkpoint is written and read in order, so its database needs little memory.
constexpr size_t kStateBufferBytes = 16 << 20;
constexpr size_t kStateCacheBytes = 4 << 20;
// A record counts as hung once its CPU time exceeds a fixed minimum, plus a time per unit of
// apply_work_limit (the slowest unit takes 25 ns), plus a time per byte of the keyspace, since a
// command may read all data uncharged.
constexpr double kHangNsMin = 5e9;
constexpr double kHangNsPerWork = 60;
constexpr double kHangNsPerByte = 50;

// The keyspace that LeaveMemory leaks. The pointer keeps leak checkers quiet, and is volatile so
// that the compiler keeps the stores.
const keyspace::Keyspace* volatile g_left_keyspace = nullptr;

uint64_t ReserveBytesOf(const EngineOptions& options) {
  return datadir::ReserveBytes(options.log_dir.empty() ? options.dir : options.log_dir,
                               options.log_buffer_bytes);
}

// Encodes commands as the first log entry of a generation or a term. The entry has no timestamp,
// because earlier entries that are not applied yet may still change the replicated clock's offset.
raft::Payload EncodeFirstEntry(const std::vector<std::vector<std::string>>& commands) {
  if (commands.empty()) return nullptr;
  auto data = std::make_shared<std::string>();
  raft::AppendEnvelope({.time = {}}, data.get());
  for (const std::vector<std::string>& command : commands) {
    raft::AppendCommand(/*db=*/0, std::vector<std::string_view>(command.begin(), command.end()),
                        data.get());
  }
  return data;
}

// Returns true if this node keeps its existing log when it carries out its identity::JoinToken.
// With the log engine `memory`, the log does not survive the restart, so such a node passes its
// data on in the staged file instead.
bool KeepsLog(const datadir::Identity& identity, bool persistent) {
  return persistent && identity.keeps_log();
}

std::string EncodeUsers(keyspace::Keyspace& keyspace) {
  const keyspace::StripeLock lock(keyspace, keyspace::StripeSet::Of(0),
                                  keyspace::LockMode::kShared);
  return commands::EncodeUsers(keyspace.records());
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

datadir::StateOptions StateOptionsOf(const EngineOptions& options, uint64_t disk_id) {
  datadir::StateOptions state{.data_dir = options.dir,
                              .in_memory = options.log_engine == "memory",
                              .fault_fs = options.fault_fs,
                              .keys = options.keys,
                              .owner = disk_id};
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
  return {.dir = options.dir,
          .log_path = LogOptionsOf(options).backend.path,
          .log_engine = options.log_engine,
          .node_id = options.node.core.id,
          .keys = options.keys};
}

Engine::Engine(const EngineOptions& options, Clock* clock)
    : dir_(options.dir),
      log_path_(PlaceOf(options).log_path),
      keys_(options.keys),
      clock_(clock),
      configured_id_(options.self.id != raft::kNoNode ? options.self.id : options.node.core.id),
      feature_level_(options.node.feature_level),
      staged_(dir_, keys_),
      persistent_(options.log_engine != "memory") {}

Result<std::unique_ptr<Engine>> Engine::Open(EngineOptions options, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(auto lock, datadir::LockDataDir(options.dir));
  std::unique_ptr<Engine> engine(new Engine(options, clock));
  Status opened = engine->ChooseIdentity(options);
  if (opened.ok()) {
    const bool uninitialized =
        !engine->identity_.pending && datadir::IsUninitialized(PlaceOf(options));
    opened = uninitialized ? engine->OpenEmpty(&options, nullptr) : engine->OpenData(options);
  }
  if (!opened.ok()) {
    const std::optional<datadir::Damage> damage = engine->FindDamage(options, opened);
    if (!damage) return opened;
    const datadir::Identity identity = engine->identity_;
    engine.reset(new Engine(options, clock));                    // This closes all files.
    if (options.fault_fs != nullptr) options.fault_fs->Crash();  // Resets its list of open files.
    engine->identity_ = identity;
    bool repairs = identity.token && !identity.pending && identity.fenced_by == 0 &&
                   damage->error.code() == StatusCode::kCorruption;
    if (repairs) {
      KIWI_ASSIGN_OR_RETURN(repairs, datadir::BeginRepair(PlaceOf(options), *damage));
    }
    KIWI_RETURN_IF_ERROR(repairs ? engine->OpenData(options)
                                 : engine->OpenEmpty(&options, &*damage));
  }
  engine->lock_ = std::move(lock);
  engine->CreateNode(options);
  if (engine->repairing()) KIWI_RETURN_IF_ERROR(engine->LoadSurvivingRecords());
  if (const std::vector<storage::KeyId> needed = engine->needed_keys(); needed.size() > 1) {
    KIWI_LOG(kWarn, "the data need several keys until kiwi-ctl rotate-key has finished keys={}",
             storage::KeyNames(needed));
  }
  if (!opened.ok()) ++engine->node_->damage().found;
  return engine;
}

// Reads the identity file. A directory without data gets a new identity, even if an old file is
// left.
Status Engine::ChooseIdentity(const EngineOptions& options) {
  const datadir::DataPlace place = PlaceOf(options);
  const Result<datadir::Identity> stored = datadir::ReadIdentity(dir_, keys_);
  // kConfig means that the encryption key is missing. Fail without touching the file, which a start
  // with the key can read.
  if (stored.status().code() == StatusCode::kConfig) return stored.status();
  if (stored.ok()) identity_ = *stored;
  if (identity_.pending && !KeepsLog(identity_, persistent_))
    return datadir::ClearForToken(place, identity_);
  if (!datadir::IsUninitialized(place)) {
    if (identity_.token) return {};
    // The directory has data but no valid identity. A wrong option is likelier than damage, so let
    // ClaimData check first.
    KIWI_RETURN_IF_ERROR(datadir::ClaimData(place).status());
    KIWI_RETURN_IF_ERROR(stored.status());
    return {StatusCode::kCorruption,
            dir_ + "/" + datadir::kIdentityFileName +
                " is missing; kiwi-ctl salvage makes a backup of the other files"};
  }
  const auto entropy = [] { return EntropySeed(); };
  if (identity_.token || identity_.disk == 0) identity_ = {.disk = identity::NewId(entropy)};
  const Result<std::string> staged = staged_.Name(feature_level_);
  KIWI_RETURN_IF_ERROR(staged.status().WithContext(staged_.path()));
  staged_name_ = *staged;
  // A node without a raft port bootstraps a cluster of its own. The exception is a node with
  // cluster-enabled that would start from a staged file: it waits for an operator, because as a
  // clone it could be sent the original cluster's clients.
  if (options.self.raft_port == 0 && (staged_name_.empty() || !options.cluster_enabled)) {
    identity::NodeView self{.self = options.self, .staged = staged_name_};
    self.self.id = options.node.core.id;
    self.self.disk_id = identity_.disk;
    const identity::Surveyed alone[] = {{.view = self}};
    KIWI_ASSIGN_OR_RETURN(const identity::JoinToken record,
                          identity::PlanBootstrap(alone, 0, 1, entropy));
    identity_ = datadir::IdentityFor(self, configured_id_, record);
  }
  if (!persistent_ || (stored.ok() && identity_ == *stored)) return {};
  return datadir::WriteIdentity(dir_, identity_, keys_);
}

Status Engine::OpenData(const EngineOptions& options) {
  KIWI_RETURN_IF_ERROR(ClaimDirectory(options));
  KIWI_RETURN_IF_ERROR(OpenLog(options));
  suspect_ = Suspect::kState;
  KIWI_RETURN_IF_ERROR(OpenState(options));
  KIWI_RETURN_IF_ERROR(MarkRun(options));
  const int64_t start_ns = clock_->MonotonicNs();
  KIWI_RETURN_IF_ERROR(Load(options));
  KIWI_RETURN_IF_ERROR(datadir::CompleteDataLabel(PlaceOf(options), &label_));
  remembered_ = datadir::NewerMembership(remembered_, initial_.membership);
  if (std::exchange(identity_.pending, false)) KIWI_RETURN_IF_ERROR(SetIdentity(identity()));
  KIWI_LOG(kInfo, "state loaded applied={} ms={}", applied_index_,
           (clock_->MonotonicNs() - start_ns) / 1'000'000);
  if (label_.repairing && initial_.membership.voters.empty()) {
    datadir::StateOptions quarantined = StateOptionsOf(options, identity_.disk);
    quarantined.data_dir = datadir::OldestQuarantine(dir_);
    quarantined.fault_fs = nullptr;
    FindSurvivingCheckpoint(quarantined);
    if (surviving_checkpoint_ &&
        surviving_checkpoint_->meta.membership.generation != remembered_.generation)
      surviving_checkpoint_.reset();
  }
  staged_name_.clear();
  KIWI_RETURN_IF_ERROR(staged_.Remove());
  if (!persistent_) return {};
  for (const std::string& name : datadir::ListStateDirs(dir_)) {
    if (name == store_->name()) continue;
    KIWI_LOG(kInfo, "removing unreferenced state directory dir={}", name);
    KIWI_RETURN_IF_ERROR(datadir::RemoveStateDir(dir_, name));
  }
  return {};
}

Status Engine::OpenEmpty(EngineOptions* options, const datadir::Damage* damage) {
  identity::NodeView& disk = unopened_.emplace();
  if (damage != nullptr) {
    disk.disk = identity::Disk::kDamaged;
    disk.damage = damage->error.message();
    disk.membership = damage->membership;
    if (identity_.disk == 0) {
      const auto label = datadir::ReadDataLabel(dir_);
      identity_.disk = label.ok() && *label ? (*label)->disk_id : EntropySeed() | 1;
    }
    KIWI_ASSIGN_OR_RETURN(summary_, datadir::ReadLogSummary(dir_, identity_.disk));
    if (damage->in_log) FindSurvivingCheckpoint(StateOptionsOf(*options, identity_.disk));
    const raft::SnapshotMeta checkpoint =
        surviving_checkpoint_ ? surviving_checkpoint_->meta : raft::SnapshotMeta();
    if (disk.membership.cluster_id == 0) {
      const bool summarised = summary_.membership.generation >= checkpoint.membership.generation;
      disk.membership = summarised
                            ? datadir::NewerMembership(summary_.membership, checkpoint.membership)
                            : checkpoint.membership;
    }
    remembered_ = disk.membership;
  }
  options->log_engine = "memory";
  datadir::DataPlace place = PlaceOf(*options);
  place.disk_id = identity_.disk;
  label_ = datadir::NewDataLabel(place);
  KIWI_RETURN_IF_ERROR(OpenLog(*options));
  KIWI_RETURN_IF_ERROR(OpenState(*options));
  return Load(*options);
}

// Sets surviving_checkpoint_ to the newest intact checkpoint. That may be a snapshot that was about
// to be installed.
void Engine::FindSurvivingCheckpoint(const datadir::StateOptions& options) {
  const auto read = [&options](const std::string& name) -> Result<SurvivingCheckpoint> {
    KIWI_ASSIGN_OR_RETURN(const auto store, datadir::StateStore::Open(options, name));
    KIWI_RETURN_IF_ERROR(
        datadir::VerifyCheckpoint(store->files(), [](uint64_t) { return Status(); }));
    KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(store->files()));
    KIWI_ASSIGN_OR_RETURN(const auto host, datadir::DecodeCheckpointHost(file->meta().applied_index,
                                                                         file->meta().host));
    KIWI_ASSIGN_OR_RETURN(std::string records, datadir::ReadRecords(*file));
    return SurvivingCheckpoint{options, name, host.meta, std::move(records)};
  };
  for (const std::string& name : datadir::ListStateDirs(options.data_dir)) {
    Result<SurvivingCheckpoint> found = read(name);
    if (found.ok() &&
        (!surviving_checkpoint_ || found->meta.index > surviving_checkpoint_->meta.index))
      surviving_checkpoint_ = *std::move(found);
  }
}

Status Engine::ClaimDirectory(const EngineOptions& options) {
  datadir::DataPlace place = PlaceOf(options);
  place.disk_id = identity_.disk;
  const identity::JoinToken& token = identity_.token.value();
  KIWI_ASSIGN_OR_RETURN(summary_, datadir::ReadLogSummary(dir_, identity_.disk));
  const bool current = summary_.membership.generation == token.membership.generation &&
                       summary_.membership.index >= token.membership.index;
  remembered_ = current ? summary_.membership : token.membership;
  KIWI_ASSIGN_OR_RETURN(label_, datadir::ClaimData(place));
  if (label_.disk_id != identity_.disk) {
    return {StatusCode::kConfig,
            dir_ + "/" + datadir::kIdentityFileName + " belongs to another data directory"};
  }
  {
    MutexLock lock(needed_keys_mu_);
    needed_keys_ = label_.keys;
  }
  KIWI_RETURN_IF_ERROR(datadir::FinishQuarantine(place, &label_));
  // A node that has quarantined its data starts like one that has just joined, with the same disk
  // id.
  const bool begins_group =
      identity_.pending && (token.donor == raft::kNoNode || identity_.donates());
  first_membership_ = begins_group ? token.membership : datadir::WithoutRoles(remembered_);
  if (!label_.repairing || label_.phase == datadir::DataLabel::Phase::kComplete) return {};
  summary_.durable = 0;
  return datadir::WriteLogSummary(dir_, summary_);
}

std::optional<datadir::Damage> Engine::FindDamage(const EngineOptions& options,
                                                  Status error) const {
  const bool in_log = suspect_ == Suspect::kLog;
  // RocksDB and LevelDB report an unreadable file as a generic I/O error, so look for such a file.
  if (in_log && error.code() == StatusCode::kIo) {
    error = datadir::FindUnreadableFile(PlaceOf(options).log_path);
  }
  const bool lost_log = in_log && error.code() == StatusCode::kNotFound;
  // If the node that supplies a new cluster's data cannot load its staged file, treat that as
  // damage. The node then stays up, and the operator can stage a smaller file.
  const bool bad_file = !in_log && identity_.pending && identity_.donates() &&
                        !KeepsLog(identity_, persistent_) && error.code() != StatusCode::kConfig;
  if (suspect_ == Suspect::kNone ||
      (error.code() != StatusCode::kCorruption && !lost_log && !bad_file))
    return std::nullopt;
  raft::Membership known = remembered_;
  if (!in_log && initial_.membership.generation == known.generation)
    known = datadir::NewerMembership(initial_.membership, known);
  return datadir::Damage{
      .error = std::move(error), .in_log = in_log, .membership = std::move(known)};
}

void Engine::CreateNode(const EngineOptions& options) {
  snapshots_ = std::make_unique<datadir::SnapshotKeeper>(
      datadir::SnapshotKeeperOptions{.state = StateOptionsOf(options, label_.disk_id),
                                     .keyspace = options.keyspace,
                                     .load_threads = options.load_threads,
                                     .restart_now = options.restart_now},
      std::move(store_), checkpointer_.get());
  applier_ = std::make_unique<Applier>(keyspace_.get(), checkpointer_.get(), snapshots_.get(),
                                       entry_time_);
  raft::NodeOptions node = options.node;
  node.core.applied = applied_index_;
  node.clock = entry_time_;
  node.disk_id = initial_.disk_id;
  node.log_on_disk = log_on_disk();
  if (log_on_disk())
    node.last_run = applier_->watch().Open(dir_, label_.disk_id, log_->LastIndex());
  node.core.random_seed = EntropySeed();
  node.core.term_entry = [this] {
    return keyspace_->settled() ? nullptr : EncodeFirstEntry(first_commands_);
  };
  repairing_ = label_.repairing || (unopened_ && !unopened_->uninitialized());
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

void Engine::SavePoisonRecord(std::string_view record) const {
  if (!log_on_disk() || keys_->current() != storage::kNoKey) return;
  const std::string path = dir_ + "/" + datadir::kPoisonRecordFileName;
  if (const Status kept = storage::ReplaceFile(path, record); !kept.ok())
    KIWI_LOG(kWarn, "cannot save the skipped poison record error=\"{}\"", kept.message());
}

Status Engine::StartScrubber(std::function<void()> restart) {
  return scrubber_ ? scrubber_->Start(std::move(restart)) : Status();
}

void Engine::StopScrubber() {
  MutexLock lock(scrubber_mu_);
  scrubber_.reset();
}

Status Engine::ResealUsers() {
  KIWI_RETURN_IF_ERROR(StoreIdentity());
  MutexLock lock(scrubber_mu_);
  if (scrubber_) return scrubber_->ResealSummary();
  return log_on_disk() ? Status(StatusCode::kAborted, "the server is shutting down") : Status();
}

Status Engine::CheckFreeSpace() const {
  KIWI_RETURN_IF_ERROR(datadir::CheckFreeSpace(dir_));
  return datadir::CheckFreeSpace(log_path_);
}

Status Engine::LoadSurvivingRecords() {
  if (surviving_checkpoint_) {
    KIWI_RETURN_IF_ERROR(surviving_.records.Load(surviving_checkpoint_->records));
    surviving_.term = surviving_checkpoint_->meta.term;
    surviving_.index = surviving_checkpoint_->meta.index;
  }
  if (!summary_.users.empty() && summary_.users_index > surviving_.index) {
    const Result<std::string> users =
        storage::UnsealText(keys_, summary_.users_binding(), summary_.users);
    KIWI_RETURN_IF_ERROR(users.status().WithContext(dir_ + "/" + datadir::kLogSummaryFileName));
    KIWI_RETURN_IF_ERROR(commands::InstallEncodedUsers(surviving_.records, *users));
    surviving_.term = summary_.users_term;
    surviving_.index = summary_.users_index;
  }
  // Right after a restore, the checkpoint still has the ACL users of the backup. Apply the commands
  // of the cluster's first log entry, which replace them.
  if (identity_.token && surviving_.index < identity_.first_commit.value_or(0)) {
    for (const auto& command : identity_.token->commands)
      ApplyUserChange(command, surviving_.records);
  }
  return {};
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
      std::remove((dir_ + "/" + datadir::kPoisonRecordFileName).c_str());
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

identity::NodeView Engine::Describe(const raft::Member& self) const {
  identity::NodeView view = unopened_.value_or(identity::NodeView());
  raft::NodeStatus status = node_->GetStatus();
  if (!unopened_) {
    view.disk = status.membership.voters.empty() ? identity::Disk::kEmpty : identity::Disk::kIntact;
    view.membership = datadir::NewerMembership(status.membership, remembered_);
    view.maybe_short = status.log_maybe_truncated;
    view.diverged = status.diverged;
    view.distrusted = snapshots_->store()->diverged();
    view.leader = status.leader;
    view.last_term = status.last_term;
    view.last_index = status.last_index;
    view.applied_index = status.applied_index;
  }
  if (surviving_checkpoint_ && view.disk != identity::Disk::kIntact) {
    view.last_term = surviving_checkpoint_->meta.term;
    view.last_index = view.applied_index = surviving_checkpoint_->meta.index;
  }
  const bool intact = view.disk == identity::Disk::kIntact;
  view.users_term = intact ? view.last_term : surviving_.term;
  view.users_index = intact ? view.last_index : surviving_.index;
  view.self = self;
  view.self.id = status.id;
  view.self.disk_id = node_->disk_id();
  MutexLock lock(identity_mu_);
  view.fenced_by = identity_.fenced_by;
  view.staged = staged_name_;
  if (!unopened_ && identity_.token && identity_.first_commit &&
      status.commit_index <= *identity_.first_commit) {
    view.record = identity_.token->WithoutCommands();
  }
  return view;
}

datadir::Identity Engine::identity() const {
  MutexLock lock(identity_mu_);
  return identity_;
}

Status Engine::SetIdentity(const datadir::Identity& identity) {
  {
    MutexLock lock(identity_mu_);
    identity_ = identity;
  }
  return StoreIdentity();
}

// Writes the identity file. With the log engine `memory`, it is removed instead, unless a join
// token is pending.
Status Engine::StoreIdentity() {
  MutexLock lock(label_mu_);
  const datadir::Identity now = identity();
  if (persistent_ || now.pending) return datadir::WriteIdentity(dir_, now, keys_);
  return datadir::RemoveMirrored(dir_ + "/" + datadir::kIdentityFileName);
}

// Applies the whole log if this node is fenced. After a crash, a node does not know that its last
// acknowledged writes are committed, and a fenced node has no leader to tell it.
void Engine::ApplyLogIfFenced() {
  if (identity().fenced_by == 0) return;
  node_->driver().Update([](raft::Core& core) { core.CommitRetired(); });
  const raft::LogIndex commit = node_->GetStatus().commit_index;
  while (node_->applied_index() < commit && !node_->poison().holds() && !node_->storage_failed() &&
         !node_->driver().stopping()) {
    node_->ApplyCommitted(MayBlock::kYes);
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
}

Result<std::string> Engine::ReadUsers() {
  if (node_->membership().voters.empty()) return commands::EncodeUsers(surviving_.records);
  ApplyLogIfFenced();
  const raft::LogIndex applied = node_->applied_index();
  keyspace::Records users;
  KIWI_RETURN_IF_ERROR(users.Load(EncodeUsers(*keyspace_)));
  // A fenced node may be stuck at a record that it cannot apply. Take the user changes from the
  // later entries too, because it may have acknowledged them.
  if (identity().fenced_by != 0) KIWI_RETURN_IF_ERROR(ApplyUserChanges(*log_, applied + 1, users));
  return commands::EncodeUsers(users);
}

Status Engine::StageOwn() {
  std::shared_ptr<datadir::StateStore> store;
  if (!node_->membership().voters.empty()) {
    ApplyLogIfFenced();
    KIWI_RETURN_IF_ERROR(node_->applier().WaitCheckpoint());
    store = snapshots_->store();  // Use even diverged data, which may be the last copy.
  } else if (surviving_checkpoint_) {
    KIWI_ASSIGN_OR_RETURN(store, datadir::StateStore::Open(surviving_checkpoint_->options,
                                                           surviving_checkpoint_->name));
  } else {
    return {StatusCode::kInvalidArgument, "the node has no checkpoint"};
  }
  KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(store->files()));
  return staged_.CopyFrom(file->stored());
}

Result<std::string> Engine::RefreshStaged() {
  Result<std::string> name = std::string();
  if (storage::Exists(staged_.path())) {
    // Check with the keys that the next start will load.
    const auto next_keys = storage::Keyring::Load(keys_->source());
    name = next_keys.ok() ? datadir::StagedFile(dir_, *next_keys).Name(feature_level_)
                          : next_keys.status();
  }
  if (!name.ok()) (void)staged_.Remove();  // A bad file would make the next start fail.
  MutexLock lock(identity_mu_);
  staged_name_ = name.ok() ? *name : std::string();
  return name;
}

// Only marks the keyspace for ~Engine to leak, because other threads may use it until the engine is
// destroyed.
void Engine::LeaveMemory() { g_left_keyspace = keyspace_.get(); }

Status Engine::OpenLog(const EngineOptions& options) {
  raft::OpenLogOptions log_options = LogOptionsOf(options);
  log_options.must_exist = label_.phase == datadir::DataLabel::Phase::kComplete;
  KIWI_ASSIGN_OR_RETURN(log_, raft::OpenLog(log_options));
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(initial_.membership.FeatureLevel(), feature_level_));
  if (initial_.disk_id == 0 && label_.phase != datadir::DataLabel::Phase::kComplete) {
    initial_.disk_id = label_.disk_id;
    raft::LogBatch batch;
    batch.disk_id = &initial_.disk_id;
    KIWI_RETURN_IF_ERROR(log_->Write(batch));
  }
  const datadir::DataPlace place = PlaceOf(options);
  if (options.log_engine != "memory") {
    folders_ = {storage::FolderWatch(place.dir), storage::FolderWatch(place.log_path)};
  }
  KIWI_RETURN_IF_ERROR(datadir::CheckDiskId(place, label_, initial_.disk_id));
  if (unopened_) return {};
  return datadir::CheckLogEnd(summary_, place.log_path, log_->LastIndex());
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
  return {};
}

bool Engine::CheckLossMark() {
  const bool lost = node_->driver().log_maybe_truncated();
  if (lost != loss_marked_.load(std::memory_order_relaxed)) return log_on_disk();
  if (!lost) return false;
  const int64_t now_ns = clock_->MonotonicNs();
  if (node_->leader() != raft::kNoNode) advised_ns_ = now_ns;
  if (advised_ns_ != 0 && now_ns - advised_ns_ < kAdviceIntervalNs) return false;
  advised_ns_ = now_ns;
  KIWI_LOG(kError,
           "this node may have lost acknowledged writes: {}. It neither votes nor leads until a "
           "leader has caught it up, and no leader is known node={}. If a majority of the nodes is "
           "in this state, none can lead. To continue with the remaining data, run "
           "kiwi-ctl recover",
           repairing() ? "its files were damaged"
                       : "the machine has restarted, and raft.fsync was not always",
           node_->id());
  return false;
}

void Engine::PersistLossMark() {
  const bool lost = node_->driver().log_maybe_truncated();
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

Status Engine::OpenState(const EngineOptions& options) {
  const std::string name =
      initial_.state_dir.empty() ? datadir::kFirstStateDir : initial_.state_dir;
  if (label_.phase != datadir::DataLabel::Phase::kBeginning &&
      !storage::IsDirectory(dir_ + "/" + name)) {
    return {StatusCode::kCorruption, "the log in " + PlaceOf(options).log_path + " names " + dir_ +
                                         "/" + name + " as the state directory, which is missing"};
  }
  KIWI_ASSIGN_OR_RETURN(store_,
                        datadir::StateStore::Open(StateOptionsOf(options, label_.disk_id), name));
  if (unopened_ || !identity_.pending || !identity_.donates() || KeepsLog(identity_, persistent_))
    return {};
  const Result<std::string> found = staged_.Name(feature_level_);
  KIWI_RETURN_IF_ERROR(found.status());
  // Check the staged file's name: if this join token failed before, the node may have staged
  // another file since.
  if (!identity_.keeps_log() && *found != identity_.token.value().staged)
    return {StatusCode::kCorruption, staged_.path() + " is not the file that the join token names"};
  return staged_.CopyTo(store_->files()).WithContext(staged_.path());
}

Status Engine::Load(const EngineOptions& options) {
  const bool bootstraps = identity_.pending && !first_membership_.voters.empty();
  const bool begins_empty = bootstraps && !identity_.donates();
  // The initial members' configuration files may differ, but their keyspaces must start out equal.
  keyspace::KeyspaceOptions keyspace = begins_empty && first_membership_.members.size() > 1
                                           ? keyspace::KeyspaceOptions{.settled = false}
                                           : options.keyspace;
  // If there is a checkpoint, loading it replaces this seed with the stored one.
  keyspace.hash_seed = begins_empty ? identity_.token.value().hash_seed : EntropySeed();
  keyspace_ = std::make_unique<keyspace::Keyspace>(keyspace);
  checkpointer_ = std::make_unique<keyspace::Checkpointer>(keyspace_.get(), &store_->files());
  const Result<keyspace::CheckpointMeta> loaded = checkpointer_->Load(options.load_threads);
  if (loaded.status().code() == StatusCode::kCorruption && !identity_.pending &&
      datadir::VerifyCheckpoint(store_->files(), [](uint64_t) { return Status(); }).ok()) {
    suspect_ = Suspect::kNone;
  }
  KIWI_RETURN_IF_ERROR(loaded.status().WithContext(options.dir + "/" + store_->name() + "/" +
                                                   keyspace::kCheckpointName));
  if (unopened_) return {};
  applied_index_ = loaded->applied_index;
  datadir::CheckpointHost host;
  if (!loaded->host.empty()) {
    KIWI_ASSIGN_OR_RETURN(host, datadir::DecodeCheckpointHost(applied_index_, loaded->host));
    entry_time_ = host.clock;
  }
  if (label_.phase == datadir::DataLabel::Phase::kBeginning) {
    host.meta.membership = first_membership_;
    // A checkpoint below its membership's index is never sent to other members. So name the index
    // of the entry that BeginGeneration will add, which they must not miss.
    host.meta.membership.index = applied_index_ + (bootstraps && identity_.donates() ? 1 : 0);
    // Write a first checkpoint, because replaying any entry needs the keyspace's hash seed to be on
    // disk.
    {
      const keyspace::StripeLock lock(*keyspace_, keyspace::StripeSet::All(),
                                      keyspace::LockMode::kExclusive);
      checkpointer_->Begin(
          {applied_index_, datadir::EncodeCheckpointHost({host.meta, entry_time_})});
    }
    KIWI_RETURN_IF_ERROR(checkpointer_->Run());
    KIWI_RETURN_IF_ERROR(BeginLog(host.meta));
  } else if (loaded->host.empty()) {
    return {StatusCode::kCorruption, options.dir + "/" + store_->name() + " holds no checkpoint"};
  } else {
    KIWI_RETURN_IF_ERROR(AlignLog(host.meta, options.node.core.id));
  }
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  return bootstraps ? BeginGeneration() : Status();
}

Status Engine::BeginLog(const raft::SnapshotMeta& checkpoint) {
  const raft::HardState hard_state{.term = checkpoint.term, .commit = checkpoint.index};
  return checkpoint.index == 0 ? log_->SetMembership(checkpoint.membership)
                               : log_->Write({.hard_state = &hard_state, .snapshot = &checkpoint});
}

// Brings the log up to date with the checkpoint, because only the log is consulted from here on.
Status Engine::AlignLog(const raft::SnapshotMeta& checkpoint, raft::NodeId node_id) {
  if (applied_index_ + 1 < log_->FirstIndex()) {
    return {StatusCode::kCorruption, "the log begins at " + std::to_string(log_->FirstIndex()) +
                                         ", but the checkpoint ends at " +
                                         std::to_string(applied_index_)};
  }
  const Result<raft::Term> term = log_->TermAt(applied_index_);
  const bool stale =
      term.ok() && *term != checkpoint.term && applied_index_ > initial_.hard_state.commit;
  if (log_->LastIndex() >= applied_index_ && !stale) {
    // After a crash the log may lack the newest membership.
    const raft::Membership& newest =
        datadir::NewerMembership(initial_.membership, checkpoint.membership);
    return newest == initial_.membership ? Status() : log_->SetMembership(newest);
  }
  // The log lacks the checkpoint's last entry, which could not be synced when the checkpoint was
  // written. Uncommitted entries of another term may stand in its place. The checkpoint is then the
  // newest state.
  KIWI_LOG(
      kWarn,
      "log is older than the checkpoint, continuing from the checkpoint log_end={} checkpoint={}",
      log_->LastIndex(), applied_index_);
  raft::HardState hard_state = initial_.hard_state;
  if (hard_state.term < checkpoint.term) {
    // Terms and votes are always synced, so a log with an earlier term than the checkpoint is an
    // old copy that may lack votes. Only the sole voter of a cluster can safely continue with it.
    if (checkpoint.membership.voters != std::vector<raft::NodeId>{node_id}) {
      suspect_ = Suspect::kLog;
      return {StatusCode::kCorruption, "the log is from an earlier term than the checkpoint"};
    }
    hard_state = {.term = checkpoint.term, .vote = node_id};
  }
  hard_state.commit = checkpoint.index;
  return log_->Write({.hard_state = &hard_state, .snapshot = &checkpoint});
}

// Bootstraps or recovers the cluster as the identity::JoinToken orders. Commits the whole log under
// the token's membership, which supersedes all membership changes in the log, and then commits the
// token's commands. If a later start repeats this, it only appends those commands again.
Status Engine::BeginGeneration() {
  const identity::JoinToken& token = identity_.token.value();
  identity_.first_commit = 0;
  if (!identity_.donates() && token.commands.empty()) return {};
  const std::vector<raft::Entry> first = {{.term = initial_.hard_state.term + 1,
                                           .index = log_->LastIndex() + 1,
                                           .data = EncodeFirstEntry(token.commands)}};
  raft::Membership membership = token.membership;
  // Snapshots older than the membership's index are never sent, so every node that can become
  // leader has this entry.
  identity_.first_commit = membership.index = first.front().index;
  // A sole voter records a vote for itself, so it need not wait out a former leader's lease.
  const raft::HardState hard_state{
      .term = first.front().term,
      .vote = membership.voters.size() == 1 ? membership.voters.front() : raft::kNoNode,
      .commit = membership.index};
  // Drop an apply mark that proves a record was never applied here. With it, this node would skip
  // as poison a record that the lost members may have acknowledged to a client.
  if (log_on_disk() && ReadApplyMark(dir_, label_.disk_id).mark.proof)
    KIWI_RETURN_IF_ERROR(RemoveApplyMark(dir_));
  KIWI_RETURN_IF_ERROR(
      log_->Write({.hard_state = &hard_state, .membership = &membership, .entries = &first}));
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  KIWI_LOG(kInfo, "began a generation cluster={} shard={} generation={} index={}",
           membership.cluster_id, membership.shard,
           identity::GenerationNumber(membership.generation), membership.index);
  return log_on_disk() ? ClearLossMarks() : Status();
}

// --- users in the log ---

namespace {

constexpr uint64_t kLogPieceBytes = 1 << 20;

void ApplyIfAboutUsers(commands::Args args, keyspace::Records& records) {
  std::string unused;
  resp::ReplyWriter reply(&unused, 2);
  acl::ApplyUsersCommand(records, args, reply);
  commands::CopySharedUsers(records, args);
}

Status ApplyUsersOfEntry(const raft::Entry& entry, keyspace::Records& records) {
  std::string_view in = entry.bytes();
  if (entry.type != raft::EntryType::kNormal || in.empty()) return {};
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&in, &envelope));
  raft::RecordReader reader;
  while (reader.Next(&in)) {
    // A change of ACL users is guarded only by its user, never by a version of the slot states.
    if (reader.kind() == raft::RecordKind::kGuard &&
        !GuardHolds(reader.guard(), records, /*slots_version=*/0)) {
      in.remove_prefix(reader.guard().length);
    } else if (reader.kind() == raft::RecordKind::kCommand) {
      ApplyIfAboutUsers(reader.command().args, records);
    }
  }
  return reader.status();
}

}  // namespace

void ApplyUserChange(const std::vector<std::string>& command, keyspace::Records& records) {
  ApplyIfAboutUsers(std::vector<std::string_view>(command.begin(), command.end()), records);
}

Status ApplyUserChanges(const raft::LogReader& log, raft::LogIndex next,
                        keyspace::Records& records) {
  for (const raft::LogIndex end = log.LastIndex() + 1; next < end;) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<raft::Entry> entries,
                          log.Entries(next, end, kLogPieceBytes));
    for (const raft::Entry& entry : entries)
      KIWI_RETURN_IF_ERROR(ApplyUsersOfEntry(entry, records));
    next += entries.size();
  }
  return {};
}

config::Rows EngineRows(EngineOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("storage.dir", &o.dir, "./data", kRedis | kBasic,
           "Data directory. It is created if missing, and locked against a second server."),
      Enum("storage.backend", &o.log_engine, kFromField, "segments", 0,
           "Engine that stores the Raft log and the checkpoints. segments: Kiwi's own file format, "
           "with the fastest durable writes. With every engine, all data must fit in memory. "
           "Existing data can only be opened with the engine that wrote them. memory stores "
           "nothing, for tests.",
           "raft.log-engine", storage::BackendNames),
      Text("raft.log-dir", &o.log_dir, "", 0,
           "Directory of the Raft log, for example on another disk; empty: the subdirectory log of "
           "dir. The server refuses to start if it has data but finds no log there."),
      Bytes("raft.log-cache-bytes", &o.log_cache_bytes, kFromField, 64 * kKiB, kUnbounded, 0,
            "Memory for the newest entries of the log."),
      Bytes("raft.log-write-buffer-bytes", &o.log_buffer_bytes, "64mb", kMiB, kUnbounded, 0,
            "Memory that the log engines rocksdb and leveldb use to buffer writes."),
      Bytes("storage.scrub-bytes-per-second", &o.scrub.bytes_per_second, kFromField, 0, kUnbounded,
            0,
            "Rate at which the log and the checkpoint are read in the background to find damage; "
            "0: never."),
      Int("storage.scrub-interval-ms", &o.scrub.interval_ms, kFromField, 100, 2592000000, 0,
          "Milliseconds between the end of one scrub pass and the start of the next."),
      Int("storage.max-open-files", &o.max_open_files, kFromField, 16, 1048576, 0,
          "Maximum number of files that the log engines rocksdb and leveldb keep open. Reduced if "
          "'ulimit -n' is low."),
      Int("storage.background-threads", &o.background_threads, kFromField, 1, 64, 0,
          "Number of threads of the log engine rocksdb for flushing and compaction."),
  };
}

config::Rows KeySourceRows(storage::KeySource& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("storage.encryption-key-file", &o.file, "", kBasic | kReread,
           "File with the master keys that encrypt the log, checkpoints and backups, one per line "
           "(see kiwi-ctl key create). The first key encrypts new data, and any of them can "
           "decrypt. A line with the word none stands for unencrypted data. Run kiwi-ctl "
           "rotate-key after changing the file."),
      Text("storage.encryption-key-command", &o.command, "", kSecret,
           "Shell command that prints the master keys, as an alternative to encryption-key-file, "
           "for example from a key management "
           "service. CONFIG GET never shows it."),
      Int("storage.encryption-key-timeout-ms", &o.timeout_ms, kFromField, 1, 600000, 0,
          "Milliseconds after which the key command is killed and counts as failed."),
  };
}

// --- statistics ---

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

  const metrics::Rows memory(out, metrics::kInfoMemory);
  if (!memory) return;
  keyspace::ScriptStore& scripts = keyspace_->scripts();
  const auto libraries = scripts.Libraries();
  size_t functions = 0;
  for (const keyspace::LibraryRef& library : libraries) functions += library->functions.size();
  memory.Field("used_memory_raft_log", log_->CachedBytes());
  memory.Field("used_memory_backends", log_->GetStats().memory_bytes);
  memory.Bytes("used_memory_scripts", scripts.memory_bytes());
  memory.Field("number_of_cached_scripts", scripts.script_count());
  memory.Field("number_of_functions", functions);
  memory.Field("number_of_libraries", libraries.size());
  memory.Field("lazyfree_pending_objects", keyspace_->pending_frees());
  memory.Resettable("lazyfreed_objects", keyspace_->background_frees());
}

// Checkpoints stand for Redis's RDB file, and the Raft log for an AOF that is never rewritten.
void Engine::AddPersistenceStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoPersistence | metrics::kPageStorage);
  if (!rows) return;
  const keyspace::Checkpointer::Progress progress = checkpointer_->progress();
  rows.Field("rdb_changes_since_last_save", progress.unsaved_changes);
  rows.Field("rdb_last_bgsave_time_sec", progress.duration_ms / 1000);
  rows.Field("rdb_current_bgsave_time_sec",
             progress.running_ms < 0 ? -1 : progress.running_ms / 1000);
  rows.Gauge("checkpoint_last_ms",
             {"kiwi_checkpoint_seconds", "Duration of the last checkpoint.", metrics::kFromMs},
             progress.duration_ms);
  rows.Field("aof_enabled", persistent_);
  rows.Constant("aof_last_rewrite_time_sec", -1);
  rows.Constant("aof_current_rewrite_time_sec", -1);
  rows.Constant("aof_last_bgrewrite_status", "ok");
  rows.Constant("current_fork_perc", 0.0);
  rows.Zeros({"async_loading", "aof_rewrite_in_progress", "aof_rewrite_scheduled",
              "current_cow_peak", "current_cow_size", "current_cow_size_age",
              "current_save_keys_processed", "current_save_keys_total", "rdb_last_cow_size",
              "rdb_last_load_keys_expired", "rdb_last_load_keys_loaded", "aof_rewrites",
              "aof_rewrites_consecutive_failures", "aof_last_cow_size", "module_fork_in_progress",
              "module_fork_last_cow_size"});
}

void Engine::AddStorageStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kPageStorage);
  if (!rows) return;
  const storage::Stats stats = log_->GetStats();
  const metrics::Rows store = rows.With("backend", log_->EngineName()).With("store", "log");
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
                for (const storage::KeyId key : needed_keys()) {
                  samples.Add({{"key", storage::KeyName(key)},
                               {"current", key == keys_->current() ? "yes" : "no"}},
                              1);
                }
              });
  for (const auto& [folder, path] : {std::pair("data", dir_), std::pair("log", log_path_)}) {
    // The memory backend has no folder.
    const Result<storage::DiskSpace> space = storage::DiskSpaceOf(path);
    const storage::DiskSpace bytes = space.ok() ? *space : storage::DiskSpace();
    const metrics::Rows disk = rows.With("folder", folder).If(space.ok());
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
  rows.Field("encryption_key", storage::KeyName(keys_->current()));
  rows.Field("encryption_keys_needed", storage::KeyNames(needed_keys()));
  const auto stall = applier_->watch().stall().value_or(ApplyWatch::Stall());
  rows.Field("slow_apply", stall.command);
  rows.Field("slow_apply_ms", stall.ms);
  rows.Field("bans", applier_->bans().ToString());
  const auto checksum = keyspace_->checksum().history().samples.back();
  rows.Field("checksum", fmt::format("index={},since={},value={}", checksum.index, checksum.since,
                                     checksum.value));
}

}  // namespace kiwi::request
