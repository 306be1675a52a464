#include "datadir/data_dir.h"

#include <algorithm>
#include <cstdio>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/log.h"
#include "base/random.h"
#include "base/thread.h"
#include "commands/shared_state.h"
#include "datadir/apply_mark.h"
#include "datadir/disk_reserve.h"
#include "datadir/scrubber.h"
#include "datadir/small_file.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/write_checksum.h"
#include "raft/core/confchange.h"
#include "raft/identity/admission.h"
#include "raft/log/open_log.h"
#include "raft/node/node.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"
#include "storage/fs/process_files.h"

namespace kiwi::datadir {
namespace {

// Also returns true for an entry that does not decode, so that its reader reports the error, and
// for one that may need a translation (engine/old_records.h).
bool MayChangeUsersOrShard(const raft::Entry& entry) {
  std::string_view in = entry.bytes();
  if (entry.type != raft::EntryType::kNormal || in.empty()) return false;
  raft::Envelope envelope;
  if (!raft::ReadEnvelope(&in, &envelope).ok() || envelope.feature_level < raft::kBaseFeatureLevel)
    return true;
  raft::RecordReader reader;
  while (reader.Next(&in)) {
    if (reader.kind() != raft::RecordKind::kCommand) continue;
    const std::string_view name = reader.command().args.front();
    if (commands::MayChangeUsers(name) || commands::ChangesShard(name)) return true;
  }
  return !reader.status().ok();
}

// Returns true if this node keeps its existing log when it carries out its identity::JoinToken.
// With the log engine `memory`, the log does not survive the restart, so such a node passes its
// data on in the staged file instead.
bool KeepsLog(const Identity& identity, bool persistent) {
  return persistent && identity.keeps_log();
}

// Adopted data act like a staged clone with this name, whose history is one log entry.
constexpr std::string_view kAdoptedName = "clone-adopted";
static_assert(kAdoptedName.starts_with(identity::kClonePrefix));
constexpr raft::LogIndex kAdoptedIndex = 1;

}  // namespace

Status DiscardUnconfirmedAdoption(const DataDirOptions& options) {
  const auto unconfirmed = [&options] {
    const Result<Identity> stored = ReadIdentity(options.dir);
    return stored.ok() && stored->pending && stored->token.value().staged == kAdoptedName;
  };
  if (!unconfirmed()) return {};
  KIWI_ASSIGN_OR_RETURN(const auto lock, LockDataDir(options.dir));
  if (!unconfirmed()) return {};
  KIWI_LOG(kInfo, "discarding an adoption whose start has not served any client");
  KIWI_ASSIGN_OR_RETURN(const Identity pending, ReadIdentity(options.dir));
  KIWI_RETURN_IF_ERROR(ClearForToken(PlaceOf(options), pending));
  return RemoveMirrored(options.dir + "/" + kIdentityFileName);
}

raft::Payload EncodeFirstEntry(const std::vector<std::vector<std::string>>& commands,
                               uint64_t feature_level) {
  if (commands.empty()) return nullptr;
  auto data = std::make_shared<std::string>();
  raft::AppendEnvelope({.feature_level = feature_level, .time = {}}, data.get());
  for (const std::vector<std::string>& command : commands) {
    raft::AppendCommand(/*db=*/0, std::vector<std::string_view>(command.begin(), command.end()),
                        data.get());
  }
  return data;
}

// --- Opening ---

DataDir::DataDir(const DataDirOptions& options, Clock* clock)
    : dir_(options.dir),
      log_path_(PlaceOf(options).log_path),
      keys_(options.keys),
      clock_(clock),
      configured_id_(options.self.id != raft::kNoNode ? options.self.id : options.node.core.id),
      feature_level_(options.node.feature_level),
      staged_(dir_, keys_),
      persistent_(!options.cache_mode()) {}

Result<std::unique_ptr<DataDir>> DataDir::Open(DataDirOptions options, Clock* clock) {
  std::unique_ptr<storage::DirectoryLock> lock;
  if (!options.cache_mode()) {
    KIWI_ASSIGN_OR_RETURN(lock, LockDataDir(options.dir));
  }
  std::unique_ptr<DataDir> disk(new DataDir(options, clock));
  Status opened = options.adopt ? disk->BeginAdoption(options) : disk->ChooseIdentity(options);
  if (opened.ok()) {
    const bool uninitialized = !disk->identity_.pending && IsUninitialized(PlaceOf(options));
    opened = uninitialized ? disk->OpenEmpty(&options, nullptr) : disk->OpenData(options);
  }
  if (!opened.ok()) {
    const std::optional<Damage> damage = disk->FindDamage(options, opened);
    if (!damage || options.adopt) return opened;
    const Identity identity = disk->identity_;
    disk.reset(new DataDir(options, clock));  // Destroying the old DataDir closes all its files.
    // Crash() makes the test file system forget its open files.
    if (options.fault_fs != nullptr) options.fault_fs->Crash();
    disk->identity_ = identity;
    bool repairs = identity.token && !identity.pending && identity.fenced_by == 0 &&
                   damage->error.code() == StatusCode::kCorruption;
    if (repairs) {
      KIWI_ASSIGN_OR_RETURN(repairs, BeginRepair(PlaceOf(options), *damage));
    }
    KIWI_RETURN_IF_ERROR(repairs ? disk->OpenData(options) : disk->OpenEmpty(&options, &*damage));
  }
  disk->lock_ = std::move(lock);
  disk->disk_id_ = disk->label_.disk_id;
  KIWI_DCHECK(disk->initial_.disk_id == disk->disk_id_, "the log has the label's disk id");
  KIWI_DCHECK(disk->unopened_ || disk->identity_.disk == disk->disk_id_,
              "the identity has the label's disk id");
  disk->repairing_ =
      disk->label_.repairing || (disk->unopened_ && !disk->unopened_->uninitialized());
  disk->loss_marked_ = disk->label_.repairing ||
                       (disk->shutdown_marker_ && disk->shutdown_marker_->log_maybe_truncated());
  disk->crashed_unsynced_ = disk->shutdown_marker_ && disk->shutdown_marker_->running() &&
                            disk->shutdown_marker_->log_maybe_truncated();
  disk->loaded_.state_options = StateOptionsOf(options, disk->disk_id_);
  disk->loaded_.vote_maybe_lost = disk->label_.repairing;
  disk->loaded_.found_damage = !opened.ok();
  return disk;
}

// Reads the identity file. A directory without data gets a new disk id, even if it still holds the
// identity of a former member, because it has none of that member's entries or votes.
Status DataDir::ChooseIdentity(const DataDirOptions& options) {
  const DataPlace place = PlaceOf(options);
  const Result<Identity> stored =
      persistent_ ? ReadIdentity(dir_, keys_) : ReadProcessIdentity(dir_, keys_);
  // The file is intact if it only needs an encryption key or another build, so do not replace it.
  if (const StatusCode code = stored.status().code();
      code == StatusCode::kConfig || code == StatusCode::kSerialization) {
    return stored.status();
  }
  if (stored.ok()) identity_ = *stored;
  if (identity_.pending && !KeepsLog(identity_, persistent_))
    return persistent_ ? ClearForToken(place, identity_) : Status();
  if (!IsUninitialized(place)) {
    if (identity_.token) return {};
    // The directory has data but no valid identity file. A misconfiguration is more likely than
    // damage, so let ClaimData check for one first.
    KIWI_RETURN_IF_ERROR(ClaimData(place).status());
    KIWI_RETURN_IF_ERROR(stored.status());
    return {StatusCode::kCorruption,
            dir_ + "/" + kIdentityFileName +
                " is missing; kiwi-ctl salvage makes a backup of the other files"};
  }
  const auto entropy = [] { return EntropySeed(); };
  if (identity_.token || identity_.disk == 0) identity_ = {.disk = identity::NewId(entropy)};
  const Result<std::string> staged = staged_.Name(feature_level_);
  KIWI_RETURN_IF_ERROR(staged.status().WithContext(staged_.path()));
  staged_name_ = *staged;
  // A node without a raft port bootstraps a single-node cluster automatically.
  if (options.self.raft_port == 0 && (staged_name_.empty() || !options.clone_waits))
    KIWI_RETURN_IF_ERROR(BootstrapAlone(options));
  if (!persistent_ || (stored.ok() && identity_ == *stored)) return {};
  return WriteIdentity(dir_, identity_, keys_);
}

Status DataDir::BootstrapAlone(const DataDirOptions& options) {
  identity::NodeView self{.self = options.self, .staged = staged_name_};
  self.self.id = options.node.core.id;
  self.self.disk_id = identity_.disk;
  const identity::Surveyed alone[] = {{.view = self}};
  KIWI_ASSIGN_OR_RETURN(const identity::JoinToken record,
                        identity::PlanBootstrap(alone, 0, 1, [] { return EntropySeed(); }));
  identity_ = IdentityFor(self, configured_id_, record);
  return {};
}

// Loads the data before it changes any file, so that a refusal leaves the directory as it was.
Status DataDir::BeginAdoption(const DataDirOptions& options) {
  adopting_ = true;
  keyspace::KeyspaceOptions settings = options.keyspace;
  settings.hash_seed = EntropySeed();
  adopted_ = std::make_unique<keyspace::Keyspace>(settings);
  const keyspace::AccessContext access{.now_ms = clock_->WallMs(),
                                       .log_index = kAdoptedIndex,
                                       .feature_level = options.self.feature_level};
  KIWI_RETURN_IF_ERROR(options.adopt(adopted_.get(), access));
  identity_.disk = identity::NewId([] { return EntropySeed(); });
  staged_name_ = kAdoptedName;
  KIWI_RETURN_IF_ERROR(BootstrapAlone(options));
  if (!persistent_) return {};
  KIWI_RETURN_IF_ERROR(WriteIdentity(dir_, identity_, keys_));
  return ClearForToken(PlaceOf(options), identity_);
}

Status DataDir::ConfirmAdoption() {
  KIWI_RETURN_IF_ERROR(StoreIdentity());
  adopting_ = false;
  return {};
}

Status DataDir::OpenData(const DataDirOptions& options) {
  KIWI_RETURN_IF_ERROR(ClaimDirectory(options));
  const int64_t start_ns = clock_->MonotonicNs();
  KIWI_ASSIGN_OR_RETURN(const keyspace::CheckpointMeta checkpoint, OpenLogAndState(options));
  // The run mark comes after the loading, so that an exit during the loading does not count as a
  // crash.
  KIWI_RETURN_IF_ERROR(MarkRun(options));
  KIWI_RETURN_IF_ERROR(AdoptCheckpoint(options, checkpoint));
  KIWI_RETURN_IF_ERROR(CompleteDataLabel(PlaceOf(options), &label_));
  remembered_ = NewerMembership(remembered_, initial_.membership);
  const bool took_token = std::exchange(identity_.pending, false);
  if (took_token && !adopting_) KIWI_RETURN_IF_ERROR(SetIdentity(identity()));
  KIWI_LOG(kInfo, "state loaded applied={} ms={}", loaded_index_,
           (clock_->MonotonicNs() - start_ns) / 1'000'000);
  if (label_.repairing && initial_.membership.voters.empty()) {
    StateOptions quarantined = StateOptionsOf(options, identity_.disk);
    quarantined.data_dir = OldestQuarantine(dir_);
    quarantined.fault_fs = nullptr;
    FindSurvivingCheckpoint(quarantined);
    if (surviving_checkpoint_ &&
        surviving_checkpoint_->meta.membership.generation != remembered_.generation)
      surviving_checkpoint_.reset();
  }
  staged_name_.clear();
  if (took_token || !storage::Exists(dir_ + "/" + kJobFileName))
    KIWI_RETURN_IF_ERROR(staged_.Remove());
  if (!persistent_) return {};
  for (const std::string& name : ListStateDirs(dir_)) {
    if (name == loaded_.store->name()) continue;
    KIWI_LOG(kInfo, "removing unreferenced state directory dir={}", name);
    KIWI_RETURN_IF_ERROR(RemoveStateDir(dir_, name));
  }
  return {};
}

// Opens an empty in-memory log and state, so that an uninitialized or damaged node can still answer
// kiwi-ctl and its peers. `damage` is null for an uninitialized node.
Status DataDir::OpenEmpty(DataDirOptions* options, const Damage* damage) {
  identity::NodeView& disk = unopened_.emplace();
  if (damage != nullptr) {
    disk.disk = identity::Disk::kDamaged;
    disk.damage = damage->error.message();
    disk.membership = damage->membership;
    if (identity_.disk == 0) {
      const auto label = ReadDataLabel(dir_);
      identity_.disk = label.ok() && *label ? (*label)->disk_id : EntropySeed() | 1;
    }
    KIWI_ASSIGN_OR_RETURN(summary_, ReadLogSummary(dir_, identity_.disk));
    if (damage->in_log) FindSurvivingCheckpoint(StateOptionsOf(*options, identity_.disk));
    const raft::SnapshotMeta checkpoint =
        surviving_checkpoint_ ? surviving_checkpoint_->meta : raft::SnapshotMeta();
    if (disk.membership.cluster_id == 0) {
      const bool summarised = summary_.membership.generation >= checkpoint.membership.generation;
      disk.membership = summarised ? NewerMembership(summary_.membership, checkpoint.membership)
                                   : checkpoint.membership;
    }
    remembered_ = disk.membership;
  }
  options->log_engine = "memory";
  DataPlace place = PlaceOf(*options);
  place.disk_id = identity_.disk;
  label_ = NewDataLabel(place);
  return OpenLogAndState(*options).status();
}

std::optional<Damage> DataDir::FindDamage(const DataDirOptions& options, Status error) const {
  const bool in_log = suspect_ == Suspect::kLog;
  // RocksDB and LevelDB report an unreadable file as a generic I/O error, so look for such a file.
  if (in_log && error.code() == StatusCode::kIo) {
    error = FindUnreadableFile(PlaceOf(options).log_path);
  }
  const bool lost_log = in_log && error.code() == StatusCode::kNotFound;
  // If the donor of a new cluster cannot load its staged file, treat that as damage instead of
  // failing. The node then stays up, and the operator can stage a smaller file.
  const bool bad_file = !in_log && identity_.pending && identity_.donates() &&
                        !KeepsLog(identity_, persistent_) && error.code() != StatusCode::kConfig;
  if (suspect_ == Suspect::kNone ||
      (error.code() != StatusCode::kCorruption && !lost_log && !bad_file))
    return std::nullopt;
  raft::Membership known = remembered_;
  if (!in_log && initial_.membership.generation == known.generation)
    known = NewerMembership(initial_.membership, known);
  return Damage{.error = std::move(error), .in_log = in_log, .membership = std::move(known)};
}

// Sets surviving_checkpoint_ to the newest intact checkpoint. That may be a snapshot that was about
// to be installed.
void DataDir::FindSurvivingCheckpoint(const StateOptions& options) {
  const auto read = [&options](const std::string& name) -> Result<SurvivingCheckpoint> {
    KIWI_ASSIGN_OR_RETURN(const auto store, StateStore::Open(options, name));
    KIWI_RETURN_IF_ERROR(VerifyCheckpoint(store->files(), [](uint64_t) { return Status(); }));
    KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(store->files()));
    KIWI_ASSIGN_OR_RETURN(const auto host,
                          DecodeCheckpointHost(file->meta().applied_index, file->meta().host));
    KIWI_ASSIGN_OR_RETURN(std::string metadata, ReadMetadata(*file));
    return SurvivingCheckpoint{options, name, host.meta, std::move(metadata)};
  };
  for (const std::string& name : ListStateDirs(options.data_dir)) {
    Result<SurvivingCheckpoint> found = read(name);
    if (found.ok() &&
        (!surviving_checkpoint_ || found->meta.index > surviving_checkpoint_->meta.index))
      surviving_checkpoint_ = *std::move(found);
  }
}

// Checks that the data label matches this node's identity, and finishes any interrupted quarantine.
Status DataDir::ClaimDirectory(const DataDirOptions& options) {
  DataPlace place = PlaceOf(options);
  place.disk_id = identity_.disk;
  const identity::JoinToken& token = identity_.token.value();
  KIWI_ASSIGN_OR_RETURN(summary_, ReadLogSummary(dir_, identity_.disk));
  const bool current = summary_.membership.generation == token.membership.generation &&
                       summary_.membership.index >= token.membership.index;
  remembered_ = current ? summary_.membership : token.membership;
  KIWI_ASSIGN_OR_RETURN(label_, ClaimData(place));
  if (label_.disk_id != identity_.disk) {
    return {StatusCode::kConfig,
            dir_ + "/" + kIdentityFileName + " belongs to another data directory"};
  }
  {
    MutexLock lock(needed_keys_mu_);
    needed_keys_ = label_.keys;
  }
  KIWI_RETURN_IF_ERROR(FinishQuarantine(place, &label_));
  // A node that has quarantined its data starts like one that has just joined, with the same disk
  // id.
  const bool begins_group =
      identity_.pending && (token.donor == raft::kNoNode || identity_.donates());
  first_membership_ = begins_group ? token.membership : WithoutRoles(remembered_);
  if (!label_.repairing || label_.phase == DataLabel::Phase::kComplete) return {};
  summary_.durable = 0;
  return WriteLogSummary(dir_, summary_);
}

// Opens the log, and loads the checkpoint in the state directory that the log names. Usually there
// is only one such directory, and both are read at the same time. The log's error then comes first,
// as it does when they are read in turn.
Result<keyspace::CheckpointMeta> DataDir::OpenLogAndState(const DataDirOptions& options) {
  const std::vector<std::string> names = ListStateDirs(dir_);
  const bool ordinary = names.size() == 1 && label_.phase == DataLabel::Phase::kComplete &&
                        !identity_.pending && !options.cache_mode();
  std::optional<Result<keyspace::CheckpointMeta>> loaded;
  KIWI_RETURN_IF_ERROR(
      RunInParallel("kiwi-load", /*threads=*/2, ordinary ? 2 : 1, [&](size_t task) {
        if (task == 0) return OpenLog(options);
        loaded.emplace(LoadState(options, names.front()));
        return Status();
      }));
  suspect_ = Suspect::kState;
  const std::string name = initial_.state_dir.empty() ? kFirstStateDir : initial_.state_dir;
  if (label_.phase != DataLabel::Phase::kBeginning && std::ranges::count(names, name) == 0) {
    return Status(StatusCode::kCorruption, "the log in " + PlaceOf(options).log_path + " names " +
                                               dir_ + "/" + name +
                                               " as the state directory, which is missing");
  }
  if (!loaded) loaded.emplace(LoadState(options, name));
  if (loaded->status().code() == StatusCode::kCorruption && !identity_.pending && loaded_.store &&
      VerifyCheckpoint(loaded_.store->files(), [](uint64_t) { return Status(); }).ok()) {
    suspect_ = Suspect::kNone;
  }
  return *std::move(loaded);
}

Status DataDir::OpenLog(const DataDirOptions& options) {
  KIWI_CHECK(label_.phase != DataLabel::Phase::kQuarantining,
             "a quarantine is finished before a log is opened");
  raft::OpenLogOptions log_options = LogOptionsOf(options);
  log_options.must_exist = label_.phase == DataLabel::Phase::kComplete;
  log_options.visit = [this](const raft::Entry& entry) { NoteUserChange(entry); };
  KIWI_ASSIGN_OR_RETURN(log_, raft::OpenLog(log_options));
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(initial_.membership.FeatureLevel(), feature_level_));
  if (initial_.disk_id == 0 && label_.phase != DataLabel::Phase::kComplete) {
    initial_.disk_id = label_.disk_id;
    raft::LogBatch batch;
    batch.disk_id = &initial_.disk_id;
    KIWI_RETURN_IF_ERROR(log_->Write(batch));
  }
  const DataPlace place = PlaceOf(options);
  if (!options.cache_mode()) {
    folders_ = {storage::FolderWatch(place.dir), storage::FolderWatch(place.log_path)};
  }
  KIWI_RETURN_IF_ERROR(CheckDiskId(place, label_, initial_.disk_id));
  if (unopened_) return {};
  return CheckLogEnd(summary_, place.log_path, log_->LastIndex());
}

void DataDir::NoteUserChange(const raft::Entry& entry) {
  while (!user_changes_.empty() && user_changes_.back() >= entry.index) user_changes_.pop_back();
  if (MayChangeUsersOrShard(entry)) user_changes_.push_back(entry.index);
}

raft::LogIndex DataDir::FindUserChange(raft::LogIndex from) const {
  const auto found = std::ranges::lower_bound(user_changes_, from);
  return found == user_changes_.end() ? raft::kNoLimit : *found;
}

// Opens a state directory. If this node is the donor of a pending join token, its staged file is
// copied into that directory, unless the node keeps its own data.
Status DataDir::OpenState(const DataDirOptions& options, const std::string& name) {
  KIWI_ASSIGN_OR_RETURN(loaded_.store,
                        StateStore::Open(StateOptionsOf(options, label_.disk_id), name));
  if (unopened_ || adopting_ || !identity_.pending || !identity_.donates() ||
      KeepsLog(identity_, persistent_))
    return {};
  const Result<std::string> found = staged_.Name(feature_level_);
  KIWI_RETURN_IF_ERROR(found.status());
  // Check that this is still the file that the join token names. If an earlier attempt to use the
  // token failed, another file may have been staged since.
  if (!identity_.keeps_log() && *found != identity_.token.value().staged)
    return {StatusCode::kCorruption, staged_.path() + " is not the file that the join token names"};
  return staged_.CopyTo(loaded_.store->files()).WithContext(staged_.path());
}

Status DataDir::MarkRun(const DataDirOptions& options) {
  if (options.cache_mode()) return {};
  std::string boot_id = options.boot_id;
  if (boot_id.empty()) {
    // Without a boot id, assume that the machine has rebooted before every start.
    Result<std::string> id = MachineBootId();
    boot_id = id.ok() ? *std::move(id) : "unknown-" + std::to_string(EntropySeed());
  }
  const bool lax = options.node.fsync != raft::FsyncMode::kAlways;
  KIWI_ASSIGN_OR_RETURN(shutdown_marker_, UncleanShutdownMarker::Begin(options.dir, lax, boot_id));
  return {};
}

// Loads the checkpoint of a state directory into a new keyspace. May run concurrently with OpenLog.
Result<keyspace::CheckpointMeta> DataDir::LoadState(const DataDirOptions& options,
                                                    const std::string& name) {
  KIWI_RETURN_IF_ERROR(OpenState(options, name));
  const bool begins_empty = bootstraps() && !identity_.donates();
  // The initial members must start with identical keyspace settings, but their configuration files
  // may differ. So start them all with the defaults (see KeyspaceOptions::settled).
  keyspace::KeyspaceOptions keyspace = begins_empty && first_membership_.members.size() > 1
                                           ? keyspace::KeyspaceOptions{.settled = false}
                                           : options.keyspace;
  // If there is a checkpoint, loading it replaces this seed with the stored one.
  keyspace.hash_seed = begins_empty ? identity_.token.value().hash_seed : EntropySeed();
  loaded_.keyspace = std::make_unique<keyspace::Keyspace>(keyspace);
  loaded_.checkpointer =
      std::make_unique<keyspace::Checkpointer>(loaded_.keyspace.get(), &loaded_.store->files());
  if (const std::unique_ptr<keyspace::Keyspace> adopted = std::move(adopted_)) {
    const keyspace::StripeLock lock(*loaded_.keyspace, keyspace::StripeSet::All(),
                                    keyspace::LockMode::kExclusive);
    loaded_.keyspace->TakeContents(*adopted);
    loaded_.keyspace->checksum().Restart(kAdoptedIndex);
    CheckpointHost host;
    host.meta.term = 1;
    host.clock.now_ms = clock_->WallMs();
    return keyspace::CheckpointMeta{kAdoptedIndex, EncodeCheckpointHost(host)};
  }
  Result<keyspace::CheckpointMeta> loaded = loaded_.checkpointer->Load(keyspace::LoadThreads());
  KIWI_RETURN_IF_ERROR(
      loaded.status().WithContext(options.dir + "/" + name + "/" + keyspace::kCheckpointName));
  return loaded;
}

// Makes the log consistent with the loaded checkpoint. A new node writes its first checkpoint here.
Status DataDir::AdoptCheckpoint(const DataDirOptions& options,
                                const keyspace::CheckpointMeta& loaded) {
  loaded_index_ = loaded.applied_index;
  CheckpointHost host;
  if (!loaded.host.empty()) {
    KIWI_ASSIGN_OR_RETURN(host, DecodeCheckpointHost(loaded_index_, loaded.host));
    loaded_.entry_time = host.clock;
  }
  if (label_.phase == DataLabel::Phase::kBeginning) {
    host.meta.membership = first_membership_;
    // On the donor, set the membership's index to that of the entry that BeginGeneration will add.
    // A checkpoint that ends before its membership's index is never sent as a snapshot, so no
    // member can miss that entry.
    host.meta.membership.index = loaded_index_ + (bootstraps() && identity_.donates() ? 1 : 0);
    // Write a first checkpoint, because replaying any entry needs the keyspace's hash seed to be on
    // disk. The cache mode replays nothing.
    {
      const keyspace::StripeLock lock(*loaded_.keyspace, keyspace::StripeSet::All(),
                                      keyspace::LockMode::kExclusive);
      if (bootstraps() && !identity_.donates() && loaded_.keyspace->settled())
        commands::RecordConfiguredSettings(loaded_.keyspace->metadata(), options.keyspace);
      if (persistent_) {
        loaded_.checkpointer->Begin(
            {loaded_index_, EncodeCheckpointHost({host.meta, loaded_.entry_time})});
      }
    }
    if (persistent_) KIWI_RETURN_IF_ERROR(loaded_.checkpointer->Run());
    KIWI_RETURN_IF_ERROR(BeginLog(host.meta));
  } else if (loaded.host.empty()) {
    return {StatusCode::kCorruption,
            options.dir + "/" + loaded_.store->name() + " holds no checkpoint"};
  } else {
    KIWI_RETURN_IF_ERROR(AlignLog(host.meta, options.node.core.id));
  }
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  return bootstraps() ? BeginGeneration() : Status();
}

Status DataDir::BeginLog(const raft::SnapshotMeta& checkpoint) {
  const raft::HardState hard_state{.term = checkpoint.term, .commit = checkpoint.index};
  return checkpoint.index == 0 ? log_->SetMembership(checkpoint.membership)
                               : log_->Write({.hard_state = &hard_state, .snapshot = &checkpoint});
}

// Brings the log up to date with the checkpoint, because only the log is consulted from here on.
Status DataDir::AlignLog(const raft::SnapshotMeta& checkpoint, raft::NodeId node_id) {
  if (loaded_index_ + 1 < log_->FirstIndex()) {
    return {StatusCode::kCorruption, "the log begins at " + std::to_string(log_->FirstIndex()) +
                                         ", but the checkpoint ends at " +
                                         std::to_string(loaded_index_)};
  }
  const Result<raft::Term> term = log_->TermAt(loaded_index_);
  const bool stale =
      term.ok() && *term != checkpoint.term && loaded_index_ > initial_.hard_state.commit;
  if (log_->LastIndex() >= loaded_index_ && !stale) {
    // After a crash the log may lack the newest membership.
    const raft::Membership& newest = NewerMembership(initial_.membership, checkpoint.membership);
    return newest == initial_.membership ? Status() : log_->SetMembership(newest);
  }
  // The log lacks the checkpoint's last entry, because that entry could not be synced when the
  // checkpoint was written. The log may hold uncommitted entries from another term at that index
  // instead. Either way, the checkpoint is the newest state, so continue from it.
  KIWI_LOG(
      kWarn,
      "log is older than the checkpoint, continuing from the checkpoint log_end={} checkpoint={}",
      log_->LastIndex(), loaded_index_);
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

// Bootstraps or recovers the cluster as the identity::JoinToken specifies. Commits the whole log
// under the token's membership, which supersedes all membership changes in the log, and then
// commits the token's commands. Safe to repeat after a restart, which only appends those commands
// again.
Status DataDir::BeginGeneration() {
  const identity::JoinToken& token = identity_.token.value();
  identity_.first_commit = 0;
  if (!identity_.donates() && token.commands.empty()) return {};
  const std::vector<raft::Entry> first = {
      {.term = initial_.hard_state.term + 1,
       .index = log_->LastIndex() + 1,
       .data = EncodeFirstEntry(token.commands, token.membership.FeatureLevel())}};
  NoteUserChange(first.front());
  raft::Membership membership = token.membership;
  // Give the membership the index of the generation's first entry. Snapshots older than the
  // membership's index are never sent, so every node that can become leader will have that entry.
  identity_.first_commit = membership.index = first.front().index;
  // A sole voter records a vote for itself, so it need not wait out a former leader's lease.
  const raft::HardState hard_state{
      .term = first.front().term,
      .vote = membership.voters.size() == 1 ? membership.voters.front() : raft::kNoNode,
      .commit = membership.index};
  // Remove an apply mark which proves that this node never applied some record in its log. It would
  // let the node skip the record as poison, although a lost member may have acknowledged it.
  if (log_on_disk() && ReadApplyMark(dir_, label_.disk_id).mark.bound.index < membership.index)
    KIWI_RETURN_IF_ERROR(RemoveApplyMark(dir_));
  KIWI_RETURN_IF_ERROR(
      log_->Write({.hard_state = &hard_state, .membership = &membership, .entries = &first}));
  KIWI_ASSIGN_OR_RETURN(initial_, log_->GetInitialState());
  KIWI_LOG(kInfo, "began a generation cluster={} shard={} generation={} index={}",
           membership.cluster_id, membership.shard,
           identity::GenerationNumber(membership.generation), membership.index);
  return log_on_disk() ? ClearLossMarks() : Status();
}

// --- Data that survived damage ---

Status DataDir::LoadSurvivingMetadata() {
  if (surviving_checkpoint_) {
    KIWI_RETURN_IF_ERROR(surviving_.metadata.Load(surviving_checkpoint_->metadata));
    surviving_.term = surviving_checkpoint_->meta.term;
    surviving_.index = surviving_checkpoint_->meta.index;
  }
  if (!summary_.users.empty() && summary_.users_index > surviving_.index) {
    const Result<std::string> users =
        storage::UnsealText(keys_, summary_.users_binding(), summary_.users);
    KIWI_RETURN_IF_ERROR(users.status().WithContext(dir_ + "/" + kLogSummaryFileName));
    KIWI_RETURN_IF_ERROR(commands::InstallEncodedUsers(surviving_.metadata, *users));
    surviving_.term = summary_.users_term;
    surviving_.index = summary_.users_index;
  }
  // Right after a restore, the checkpoint still has the ACL users of the backup. Apply the commands
  // of the cluster's first log entry, which replace them.
  if (identity_.token && surviving_.index < identity_.first_commit.value_or(0)) {
    for (const auto& command : identity_.token->commands)
      commands::ApplyUserChange(command, surviving_.metadata);
  }
  return {};
}

Result<std::shared_ptr<StateStore>> DataDir::OpenSurvivingCheckpoint() const {
  if (!surviving_checkpoint_)
    return Status(StatusCode::kInvalidArgument, "the node has no checkpoint");
  return StateStore::Open(surviving_checkpoint_->options, surviving_checkpoint_->name);
}

// --- Identity ---

identity::NodeView DataDir::Describe(const raft::Member& self, const raft::NodeStatus& status,
                                     bool state_diverged) const {
  identity::NodeView view = unopened_.value_or(identity::NodeView());
  if (!unopened_) {
    view.disk = status.membership.voters.empty() ? identity::Disk::kEmpty : identity::Disk::kIntact;
    view.membership = NewerMembership(status.membership, remembered_);
    view.maybe_short = status.log_maybe_truncated;
    view.lost_unsynced = view.maybe_short && crashed_unsynced_ && !repairing_;
    view.diverged = status.diverged;
    view.distrusted = state_diverged;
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
  view.self.disk_id = disk_id_;
  MutexLock lock(identity_mu_);
  view.fenced_by = identity_.fenced_by;
  view.forked = identity_.forked;
  view.staged = staged_name_;
  if (!unopened_ && identity_.token && identity_.first_commit &&
      status.commit_index <= *identity_.first_commit) {
    view.record = identity_.token->WithoutCommands();
  }
  return view;
}

Identity DataDir::identity() const {
  MutexLock lock(identity_mu_);
  return identity_;
}

Status DataDir::SetIdentity(const Identity& identity) {
  {
    MutexLock lock(identity_mu_);
    identity_ = identity;
  }
  return StoreIdentity();
}

// In the cache mode, the identity must not outlive the data, so it is stored only while a join
// token is pending.
Status DataDir::StoreIdentity() {
  MutexLock lock(label_mu_);
  const Identity now = identity();
  if (persistent_) return WriteIdentity(dir_, now, keys_);
  return now.pending ? WriteProcessIdentity(dir_, now, keys_) : RemoveNote(kIdentityFileName);
}

Result<std::string> DataDir::RefreshStaged() {
  Result<std::string> name = std::string();
  if (storage::Exists(staged_.path())) {
    // Validate the staged file with the encryption keys that the node will load at its next start.
    const auto next_keys = storage::Keyring::Load(keys_->source());
    name = next_keys.ok() ? StagedFile(dir_, *next_keys).Name(feature_level_) : next_keys.status();
  }
  if (!name.ok()) (void)staged_.Remove();  // A bad file would make the next start fail.
  MutexLock lock(identity_mu_);
  staged_name_ = name.ok() ? *name : std::string();
  return name;
}

// --- Encryption keys ---

std::vector<storage::KeyId> DataDir::needed_keys() const {
  MutexLock lock(needed_keys_mu_);
  return needed_keys_;
}

Status DataDir::SetNeededKeys(std::vector<storage::KeyId> keys) {
  if (log_on_disk()) {
    MutexLock lock(label_mu_);
    DataLabel label = label_;
    label.keys = keys;
    if (keys_->current() != storage::kNoKey)
      std::remove((dir_ + "/" + kPoisonRecordFileName).c_str());
    KIWI_RETURN_IF_ERROR(WriteDataLabel(dir_, label));
    label_ = std::move(label);
  }
  MutexLock lock(needed_keys_mu_);
  needed_keys_ = std::move(keys);
  return {};
}

// --- Loss marks ---

void DataDir::PersistLossMark(bool lost) {
  KIWI_DCHECK(log_on_disk(), "only a log on disk has loss marks");
  if (lost == loss_marked_) return;
  Status status = lost ? MarkRepairing(true) : log().Sync();
  if (status.ok() && !lost) status = ClearLossMarks();
  if (status.ok()) {
    loss_marked_ = lost;
  } else {
    KIWI_LOG(kWarn, "cannot record whether this node may vote error=\"{}\"", status.ToString());
  }
}

Status DataDir::MarkRepairing(bool repairing) {
  MutexLock lock(label_mu_);
  if (label_.repairing == repairing) return {};
  DataLabel label = label_;
  label.repairing = repairing;
  KIWI_RETURN_IF_ERROR(WriteDataLabel(dir_, label));
  label_ = std::move(label);
  repairing_ = repairing;
  return {};
}

Status DataDir::ClearLossMarks() {
  if (MutexLock lock(label_mu_); shutdown_marker_->log_maybe_truncated())
    KIWI_RETURN_IF_ERROR(shutdown_marker_->MarkLogComplete());
  return MarkRepairing(false);
}

Status DataDir::FlushRunMark() {
  MutexLock lock(label_mu_);
  KIWI_DCHECK(log_on_disk(), "only a log on disk has a run mark");
  return shutdown_marker_->Flush();
}

void DataDir::MarkCleanShutdown() {
  if (!shutdown_marker_->running()) return;
  const Status s = shutdown_marker_->End();
  if (!s.ok()) KIWI_LOG(kWarn, "cannot record the clean shutdown error=\"{}\"", s.ToString());
}

// --- Other files ---

Result<std::optional<std::string>> DataDir::ReadNote(const std::string& name) const {
  const std::string path = dir_ + "/" + name;
  return persistent_ ? ReadSmallFile(path) : storage::ReadProcessFile(path);
}

Status DataDir::WriteNote(const std::string& name, std::string_view bytes) const {
  const std::string path = dir_ + "/" + name;
  return persistent_ ? storage::ReplaceFile(path, bytes) : storage::WriteProcessFile(path, bytes);
}

Status DataDir::RemoveNote(const std::string& name) const {
  const std::string path = dir_ + "/" + name;
  if (persistent_) return storage::RemoveAll(path);
  storage::RemoveProcessFile(path);
  return {};
}

Status DataDir::CheckFolders() const {
  for (const storage::FolderWatch& folder : folders_) KIWI_RETURN_IF_ERROR(folder.Check());
  return {};
}

Status DataDir::CheckFreeSpace() const {
  if (!persistent_) return {};
  KIWI_RETURN_IF_ERROR(datadir::CheckFreeSpace(dir_));
  return datadir::CheckFreeSpace(log_path_);
}

void DataDir::SavePoisonRecord(std::string_view record) const {
  if (!log_on_disk() || keys_->current() != storage::kNoKey) return;
  const std::string path = dir_ + "/" + kPoisonRecordFileName;
  if (const Status kept = storage::ReplaceFile(path, record); !kept.ok())
    KIWI_LOG(kWarn, "cannot save the skipped poison record error=\"{}\"", kept.message());
}

}  // namespace kiwi::datadir
