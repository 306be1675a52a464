#include "backup/adoption.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/target.h"
#include "base/log.h"
#include "commands/acl/users.h"
#include "commands/core/expiry_args.h"
#include "commands/shared_state.h"
#include "datadir/data_dir.h"
#include "datadir/identity.h"
#include "engine/engine.h"
#include "keyspace/metadata.h"
#include "keyspace/old_rules.h"
#include "keyspace/state_kinds.h"
#include "keyspace/watch.h"
#include "raft/node/entry_codec.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

// --- Whether a node has held data ---

// Returns true if no start has created any data, and no restore waits for its turn.
bool IsBlankDirectory(const datadir::DataDirOptions& options) {
  const datadir::StagedFile staged(options.dir, options.keys);
  if (storage::Exists(staged.path()) || storage::Exists(staged.workplace())) return false;
  const Result<datadir::Identity> stored =
      options.cache_mode() ? datadir::ReadProcessIdentity(options.dir, options.keys)
                           : datadir::ReadIdentity(options.dir);
  return !(stored.ok() && stored->pending) && datadir::IsUninitialized(datadir::PlaceOf(options));
}

// Returns true if the entry holds only what a node logs by itself, or takes from its configuration.
bool IsHousekeeping(const raft::Entry& entry) {
  std::string_view records = entry.bytes();
  if (entry.type != raft::EntryType::kNormal || records.empty()) return true;
  raft::Envelope envelope;
  if (!raft::ReadEnvelope(&records, &envelope).ok()) return false;
  raft::RecordReader reader;
  while (reader.Next(&records)) {
    if (reader.kind() != raft::RecordKind::kCommand) return false;
    const std::string_view name = reader.command().args.front();
    if (name != commands::kExpireCommand && name != acl::kFileUsersCommand &&
        name != acl::kPasswordFileCommand && !name.starts_with(commands::kConfigCommand) &&
        !name.starts_with("_check")) {
      return false;
    }
  }
  return reader.status().ok();
}

bool IsOlderThanVersion12(const raft::Membership& membership) {
  return std::ranges::any_of(membership.members, [](const raft::Member& member) {
    return member.feature_level != 0 && member.feature_level < keyspace::kLevelOfVersion12;
  });
}

// Returns true for a cluster of one node that began empty, and whose checkpoint and log prove that
// no client has stored anything. One that began before 0.12 has no such proof. The engine must not
// have started.
bool HasNeverHeldData(engine::Engine& engine) {
  datadir::DataDir& disk = engine.disk();
  const datadir::Identity own = disk.identity();
  if (!disk.log_on_disk() || disk.loss_marked() || own.fenced_by != 0 || !own.token ||
      own.token->donor != raft::kNoNode || disk.remembered_membership().members.size() != 1 ||
      IsOlderThanVersion12(own.token->membership)) {
    return false;
  }
  keyspace::Keyspace& data = engine.keyspace();
  for (int db = 0; db < data.databases(); ++db) {
    if (keyspace::Db(data, db, {}).size() != 0) return false;
  }
  if (keyspace::AnyKeyWasWritten(data) || !data.scripts().Capture().libraries.empty() ||
      !commands::HoldsOnlyConfiguration(data.metadata())) {
    return false;
  }
  for (raft::LogIndex index = disk.loaded_index() + 1; index <= disk.log().LastIndex(); ++index) {
    const Result<std::vector<raft::Entry>> read = disk.log().Entries(index, index + 1, 0);
    if (!read.ok() || !IsHousekeeping(read->front())) return false;
  }
  return true;
}

// Redis would ignore these files too, but its options may not have been carried over.
void WarnOfOtherNames(const std::string& dir) {
  for (const std::string& name : storage::NamesIn(dir)) {
    if (!name.ends_with(".rdb") && !name.ends_with(".aof")) continue;
    KIWI_LOG(kWarn,
             "starting empty beside a file that neither dbfilename nor appendfilename names; load "
             "it with `kiwi-ctl import FILE` file=\"{}/{}\"",
             dir, name);
  }
}

std::string DescribeAgeOfDump(const std::string& path, int64_t now_s) {
  const int64_t saved_s = TimeOfRdbFile(path);
  const int64_t minutes = std::max<int64_t>(now_s - saved_s, 0) / 60;
  return fmt::format(
      "Kiwi saved it with the data of {}, which were {} hours and {} minutes old, and it lacks all "
      "later writes and any {}",
      FormatUtc(saved_s * 1000), minutes / 60, minutes % 60,
      keyspace::StateKindsExcept({keyspace::StateKind::kKeys, keyspace::StateKind::kFunctions}));
}

}  // namespace

// --- Adoption ---

Adoption::Adoption(const config::Config* config, IndexReplay replay_index, Clock* clock)
    : config_(*config),
      load_options_{.allows_torn_tail = config->GetText("aof-load-truncated") == "yes",
                    .replay_index = std::move(replay_index)},
      clock_(clock) {}

std::optional<SourceFile> Adoption::Choose(const FileLedger& ledger) const {
  for (const SourceFile& source : ledger.Sources()) {
    if (source.is_aof && config_.GetText("appendonly") != "yes") continue;
    const FileAction action = ActionFor(ledger.OriginOf(source.path), /*unused_node=*/true);
    if (action == FileAction::kNone || action == FileAction::kReport) break;
    return source;
  }
  return std::nullopt;
}

Result<std::unique_ptr<engine::Engine>> Adoption::OpenEngine(
    const datadir::DataDirOptions& options) {
  const bool single = !options.cache_mode() && options.self.raft_port == 0;
  const FileLedger blank(config_, options.dir, /*cluster_id=*/0);
  if (const std::optional<SourceFile> source = blank.FileOfEveryStart();
      source && IsBlankDirectory(options))
    return Adopt(*source, FileOrigin::kSavedLast, options);
  if (!options.cache_mode() && IsBlankDirectory(options)) {
    if (storage::Exists(blank.notes_path()))
      KIWI_RETURN_IF_ERROR(storage::RemoveAll(blank.notes_path()));
    if (const std::optional<SourceFile> source = Choose(blank); source && single)
      return Adopt(*source, blank.OriginOf(source->path), options);
    if (blank.Sources().empty()) WarnOfOtherNames(options.dir);
  }

  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<engine::Engine> engine,
                        engine::Engine::Open(options, clock_));
  const raft::Membership members = engine->disk().remembered_membership();
  FileLedger ledger(config_, options.dir, members.cluster_id);
  if (engine->disk().log_on_disk() && IsOlderThanVersion12(members))
    (void)ledger.RecordFilesOfVersion11();  // After a failure, they are reported as foreign.
  if (const std::optional<SourceFile> source = Choose(ledger);
      source && single && HasNeverHeldData(*engine)) {
    engine.reset();
    return Adopt(*source, ledger.OriginOf(source->path), options);
  }
  for (const std::string& path : ledger.IgnoredFiles()) {
    KIWI_LOG(kWarn,
             "starting without the data in this file; `kiwi-ctl import --flush FILE` replaces the "
             "cluster's keys with them file=\"{}\"",
             path);
  }
  return engine;
}

Result<std::unique_ptr<engine::Engine>> Adoption::Adopt(const SourceFile& source, FileOrigin origin,
                                                        datadir::DataDirOptions options) {
  if (!options.keys->allows_plain()) {
    return Status(
        StatusCode::kConfig,
        "cannot adopt " + source.path +
            ", because it is not encrypted, so anybody with access to the disk could have "
            "forged it; to consent, run `kiwi-ctl key add KEYFILE none --decrypt-only`, or "
            "move the file away to start empty");
  }
  KIWI_LOG(kInfo, "adopting a file file=\"{}\"", source.path);
  path_ = source.path;
  mark_ = AdoptionMark(path_);
  std::vector<std::string> notes;
  options.adopt = [&](keyspace::Keyspace* data, const keyspace::AccessContext& access) -> Status {
    const Result<std::vector<std::string>> lost =
        LoadSourceFile(source, load_options_, data, access);
    KIWI_RETURN_IF_ERROR(lost.status().WithContext(
        "cannot adopt a file (to start empty, move it away; kiwi-ctl import --keep-going loads "
        "what it can)"));
    notes = *lost;
    if (!options.cache_mode())
      KIWI_LOG(kInfo, "the adopted file is loaded, writing the first checkpoint");
    return {};
  };
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<engine::Engine> engine,
                        engine::Engine::Open(options, clock_));

  FileLedger ledger(config_, options.dir, engine->disk().remembered_membership().cluster_id);
  if (ledger.rdb_is_only_copy()) {
    // The directory may be read-only, and the next start loads the file again.
    for (const std::string& note : notes) KIWI_LOG(kWarn, "{} file=\"{}\"", note, path_);
    return engine;
  }
  KIWI_RETURN_IF_ERROR(ledger.RecordAdoption(path_));
  if (ActionFor(origin, /*unused_node=*/true) == FileAction::kAdoptAndReportAge)
    notes.push_back(DescribeAgeOfDump(path_, clock_->WallMs() / 1000));
  if (notes.empty()) return engine;
  const std::string text =
      fmt::format("this node has adopted {}; {}", path_, fmt::join(notes, "; "));
  KIWI_LOG(kWarn, "{}", text);
  KIWI_RETURN_IF_ERROR(storage::ReplaceFile(ledger.notes_path(), text + "\n"));
  return engine;
}

Status Adoption::Confirm(datadir::DataDir& disk) const {
  if (path_.empty()) return {};
  if (AdoptionMark(path_) != mark_) {
    return {StatusCode::kAborted, path_ +
                                      " has changed during its adoption; stop the server that "
                                      "writes it, and start Kiwi again"};
  }
  KIWI_RETURN_IF_ERROR(disk.ConfirmAdoption());
  if (!disk.persistent()) return {};
  if (const Status marked = storage::ReplaceFile(path_ + kAdoptionMarkSuffix, mark_); !marked.ok())
    KIWI_LOG(kWarn, "cannot mark the file as adopted error=\"{}\"", marked.message());
  return {};
}

}  // namespace kiwi::backup
