#include "ctl/offline/commands.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <functional>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/archive_reader.h"
#include "backup/cluster_archive.h"
#include "backup/location.h"
#include "backup/state.h"
#include "backup/target.h"
#include "base/display.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/status.h"
#include "base/text.h"
#include "cluster/shards/core/generation.h"
#include "commands/acl/users.h"
#include "commands/core/feature_level.h"
#include "commands/core/redact.h"
#include "commands/scripting/lua/interpreter.h"
#include "commands/scripting/script_call.h"
#include "ctl/backup.h"
#include "ctl/offline/stored_data.h"
#include "ctl/output.h"
#include "datadir/apply_mark.h"
#include "datadir/identity.h"
#include "engine/applier.h"
#include "engine/bans.h"
#include "engine/old_records.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/scripts.h"
#include "keyspace/write_checksum.h"
#include "raft/core/storage.h"
#include "raft/identity/view.h"
#include "raft/node/entry_codec.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- commands in the log ---

namespace {

// One command in the Raft log. `user` and `args` point into the bytes of the log entry.
struct LoggedCommand {
  raft::RecordPosition position;  // Shared by the commands of a transaction.
  raft::Term term = 0;
  int64_t unix_ms = 0;
  uint64_t feature_level = 0;
  std::string_view user;  // Empty for the server's own writes.
  bool in_transaction = false;
  uint64_t db = 0;
  raft::ArgSpan args;
};

constexpr uint64_t kReadBytes = 4 << 20;
constexpr size_t kShownArgsMax = 16;
constexpr size_t kShownArgBytesMax = 64;

// Visits the commands of the reader's current record.
Status VisitRecord(const raft::RecordReader& reader, LoggedCommand command,
                   FunctionRef<Status(const LoggedCommand&)> visit) {
  command.in_transaction = reader.kind() == raft::RecordKind::kTransaction;
  const raft::TransactionRecord& transaction = reader.transaction();
  const std::span<const raft::CommandRecord> records =
      command.in_transaction ? std::span(transaction.commands).first(transaction.command_count)
                             : std::span(&reader.command(), 1);
  for (const raft::CommandRecord& record : records) {
    command.db = record.db;
    command.args = record.args;
    KIWI_RETURN_IF_ERROR(visit(command));
  }
  return {};
}

Status VisitCommands(const raft::Entry& entry, FunctionRef<Status(const LoggedCommand&)> visit) {
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&in, &envelope));
  std::string translated;
  in = engine::TranslateForInspection(in, envelope.feature_level, &translated);
  LoggedCommand command;
  command.position.index = entry.index;
  command.term = entry.term;
  command.unix_ms = backup::UnixMs(envelope.time);
  command.feature_level = envelope.feature_level;

  raft::RecordReader reader;
  // The size of `in` at the point where the records covered by the current guard end.
  size_t unguarded_bytes = 0;
  while (reader.Next(&in)) {
    if (reader.kind() == raft::RecordKind::kGuard) {
      command.user = reader.guard().user;
      unguarded_bytes = in.size() - reader.guard().length;
    } else if (reader.kind() != raft::RecordKind::kOrigin) {
      KIWI_RETURN_IF_ERROR(VisitRecord(reader, command, visit));
      ++command.position.record;
    }
    if (in.size() <= unguarded_bytes) command.user = {};
  }
  return reader.status();
}

std::vector<std::string_view> WithoutSecrets(raft::ArgSpan args) {
  // The logged commands that change ACL users contain password hashes, so hide all but their first
  // argument.
  if (args[0].starts_with(acl::kUsersCommandPrefix) && args[0] != acl::kDeleteUsersCommand &&
      args.size() > 2) {
    return {args[0], args[1], "(redacted)"};
  }
  const commands::Command* const known = commands::CommandTable::Get().Find(args);
  if (known == nullptr) return {args.begin(), args.end()};
  return commands::RedactedArgs(*known, args);
}

// Calls `visit` for each log entry from `first` to `last` that exists. Stops at the first error.
Status ForEachEntry(const raft::LogReader& log, raft::LogIndex first, raft::LogIndex last,
                    FunctionRef<Status(const raft::Entry&)> visit) {
  const raft::LogIndex end = std::min(last, log.LastIndex()) + 1;
  for (raft::LogIndex next = std::max(first, log.FirstIndex()); next < end;) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<raft::Entry> entries,
                          log.Entries(next, end, kReadBytes));
    for (const raft::Entry& entry : entries) KIWI_RETURN_IF_ERROR(visit(entry));
    next += entries.size();
  }
  return {};
}

// Visits the entry's commands, until `visit` returns an error. Errors name the entry.
Status ForEachCommand(const raft::Entry& entry, FunctionRef<Status(const LoggedCommand&)> visit) {
  if (entry.type != raft::EntryType::kNormal || entry.bytes().empty()) return {};
  const Status status = VisitCommands(entry, visit);
  return status.ok() ? status : status.WithContext(fmt::format("entry {}", entry.index));
}

// Formats a logged command as one line, without passwords or password hashes. Unless `whole` is
// true, long arguments and long argument lists are truncated. Names `shard` unless it is 0.
std::string DescribeCommand(const LoggedCommand& command, bool whole = false, uint32_t shard = 0) {
  std::string line =
      fmt::format("{}:{}{} term={} time={} user={} db={}{}", command.position.index,
                  command.position.record, shard == 0 ? "" : fmt::format(" shard={}", shard),
                  command.term, backup::FormatUtc(command.unix_ms),
                  command.user.empty() ? "(server)" : QuoteText(command.user), command.db,
                  command.in_transaction ? " (exec)" : "");
  const std::vector<std::string_view> args = WithoutSecrets(command.args);
  const size_t count = whole ? args.size() : std::min(args.size(), kShownArgsMax);
  for (const std::string_view arg : std::span(args).first(count)) {
    const std::string_view shown = whole ? arg : arg.substr(0, kShownArgBytesMax);
    line += " " + QuoteText(shown);
    if (shown.size() < arg.size()) line += fmt::format("...({} bytes)", arg.size());
  }
  if (count < args.size()) line += fmt::format(" ...({} arguments)", args.size() - 1);
  return line;
}

Json JsonOfCommand(const LoggedCommand& command, uint32_t shard) {
  Json json = {{"index", command.position.index},
               {"record", command.position.record},
               {"term", command.term},
               {"time", backup::FormatUtc(command.unix_ms)},
               {"user", command.user},
               {"db", command.db},
               {"in_transaction", command.in_transaction},
               {"args", WithoutSecrets(command.args)}};
  if (shard != 0) json["shard"] = shard;
  return json;
}

// Returns true if the command, or the command that it wraps, has this name, ignoring case. All
// script calls are logged in the same form, so a name such as EVAL matches all of them.
bool HasName(const LoggedCommand& command, std::string_view name) {
  const std::string_view inner = commands::InnerArgs(command.args)[0];
  const std::string lower = AsciiLower(name);
  if (AsciiLower(command.args[0]) == lower || AsciiLower(inner) == lower) return true;
  if (inner != commands::kLoggedScript) return false;
  const commands::Command* const named = commands::CommandTable::Get().FindByName(name);
  return named != nullptr && named->Is(commands::kScript);
}

// --- check and log ---

// Collects errors, so that one fault does not hide the next.
class Faults {
 public:
  void Add(const Status& status) {
    if (!status.ok()) lines_.append(lines_.empty() ? "" : "\n").append(status.message());
  }
  Status ToStatus() const {
    return lines_.empty() ? Status() : Status(StatusCode::kCorruption, lines_);
  }

 private:
  std::string lines_;
};

// Inspects a checkpoint, prints its summary, and adds any damage to `faults`. Returns nullopt if
// it cannot be read.
std::optional<CheckpointReport> CheckCheckpoint(const OfflineSource& source,
                                                const std::string& path, Faults* faults,
                                                storage::FileOwner owner = {}) {
  const Result<CheckpointReport> report = InspectCheckpoint(path, source.keys, owner);
  faults->Add(report.ok() ? report->Loads().WithContext(path) : report.status());
  if (!report.ok()) return std::nullopt;
  const raft::Membership& group = report->meta.membership;
  Print(fmt::format("checkpoint {} index={} keys={} cluster={} shard={} generation={}\n{}", path,
                    report->meta.index, report->keys, group.cluster_id, group.shard,
                    identity::GenerationNumber(group.generation), report->salvage_item),
        Listed("checkpoints", {{"path", path},
                               {"index", report->meta.index},
                               {"keys", report->keys},
                               {"cluster_id", std::to_string(group.cluster_id)},
                               {"shard", group.shard},
                               {"generation", identity::GenerationNumber(group.generation)},
                               {"salvaged", report->salvage_item}}));
  if (report->shard.sharded())
    PrintLine(fmt::format("this checkpoint holds only shard {}", report->shard.id));
  return *report;
}

Status CheckEntries(const raft::LogReader& log) {
  uint64_t commands = 0;
  const auto count = [&commands](const LoggedCommand&) {
    ++commands;
    return Status();
  };
  KIWI_RETURN_IF_ERROR(ForEachEntry(log, 0, raft::kNoLimit, [&](const raft::Entry& entry) {
    return ForEachCommand(entry, count);
  }));
  Print(
      fmt::format("log first={} last={} commands={}\n", log.FirstIndex(), log.LastIndex(),
                  commands),
      {{"log", {{"first", log.FirstIndex()}, {"last", log.LastIndex()}, {"commands", commands}}}});
  return {};
}

// Prints the last term and index, by which Raft decides which of two nodes has the newer data.
Status PrintNewest(const raft::LogReader& log, const raft::SnapshotMeta& checkpoint) {
  KIWI_ASSIGN_OR_RETURN(const raft::Term log_term, log.TermAt(log.LastIndex()));
  const auto [term, index] =
      std::max(std::pair(log_term, log.LastIndex()), std::pair(checkpoint.term, checkpoint.index));
  Print(fmt::format("newest entry term={} index={}\n", term, index),
        {{"newest_term", term}, {"newest_index", index}});
  return {};
}

Status CheckDirectory(const OfflineSource& source, Faults* faults) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<StoppedNode> node, StoppedNode::Open(source));
  Print(fmt::format("node {} backend={}\n", node->label().node_id, node->label().log_engine),
        {{"node_id", node->label().node_id}, {"backend", node->label().log_engine}});
  Print(fmt::format("encryption keys={}\n", storage::KeyNames(node->label().keys)),
        {{"encryption_keys", storage::KeyNames(node->label().keys)}});
  const datadir::StoredMark last_run = datadir::ReadApplyMark(source.path, node->label().disk_id);
  if (last_run.mark.names_record())
    Print(fmt::format("the last run ended while it applied a command {}\n", last_run.Describe()),
          {{"ended_while_applying", last_run.Describe()}});
  faults->Add(datadir::ReadIdentity(source.path).status());
  faults->Add(node->WarnOfLostWrites());
  if (node->label().repairing) {
    faults->Add({StatusCode::kCorruption, source.path + " has lost data, and is not repaired yet"});
  }

  const Result<const raft::LogReader*> log = node->OpenLog();
  if (!log.ok()) {
    for (const std::string& path : node->ListCheckpoints())
      CheckCheckpoint(source, path, faults, node->owner());
    return log.status();
  }
  faults->Add(node->CheckTrusted());
  faults->Add(CheckEntries(**log));
  const auto checkpoint = CheckCheckpoint(source, node->checkpoint_path(), faults, node->owner());
  if (!checkpoint) return {};
  KIWI_RETURN_IF_ERROR(CheckLogContinues(**log, checkpoint->meta.index));
  return PrintNewest(**log, checkpoint->meta);
}

// Appends the shard state in each backup to *states.
Status CheckArchive(const OfflineSource& source, std::vector<shards::ShardState>* states,
                    Faults* faults) {
  KIWI_ASSIGN_OR_RETURN(const backup::Reader reader,
                        backup::Reader::Open(source.path, source.keys));
  const backup::Manifest& manifest = reader.manifest();
  Print(fmt::format("archive cluster={} shard={} generation={} last={}\n", manifest.cluster_id,
                    manifest.shard, identity::GenerationNumber(manifest.generation),
                    manifest.last_index),
        {{"cluster_id", std::to_string(manifest.cluster_id)},
         {"shard", manifest.shard},
         {"generation", identity::GenerationNumber(manifest.generation)},
         {"last_index", manifest.last_index}});
  if (manifest.backups.empty())
    faults->Add({StatusCode::kNotFound, "the archive has no backup yet"});
  for (const backup::Backup& backup : manifest.backups) {
    Print(fmt::format("backup index={} time={} {}\n", backup.index,
                      backup::FormatUtc(backup.unix_ms), backup.stamp),
          Listed("backups", {{"index", backup.index},
                             {"time", backup::FormatUtc(backup.unix_ms)},
                             {"stamp", backup.stamp}}));
    const Status listed = reader.ReadHost(backup).status();
    if (backup::IsStoreFailure(listed)) return listed;
    faults->Add(listed);
    if (!listed.ok()) continue;
    if (auto report = CheckCheckpoint(source, reader.PathOf(backup), faults))
      states->push_back(std::move(report->shard));
  }
  for (const backup::Gap& gap : manifest.Gaps()) faults->Add(gap.ToStatus());
  for (const backup::LogFile& log : manifest.logs) {
    const Status read = reader.ForEachEntry(log.first, log.last, [](const raft::Entry& entry) {
      return ForEachCommand(entry, [](const LoggedCommand&) { return Status(); });
    });
    if (backup::IsStoreFailure(read)) return read;
    faults->Add(read);
  }
  return {};
}

// Adds a fault for each shard that is missing from a cluster's archive, although the newest backups
// of the other shards say that it owns slots.
void CheckNoShardIsMissing(const OfflineSource& source, const std::vector<std::string>& archives,
                           const std::vector<shards::ShardState>& states, Faults* faults) {
  std::set<shards::ShardId> archived;
  for (const std::string& archive : archives) {
    const Result<backup::Manifest> manifest = backup::ReadManifest(archive);
    if (!manifest.ok()) return;  // CheckArchive has reported the damage.
    archived.insert(manifest->shard);
  }
  const shards::Directory directory = shards::NewestDirectory(states);
  for (const shards::ShardInfo& shard : directory.shards) {
    if (archived.contains(shard.id) || directory.slots.SlotsOf(shard.id).empty()) continue;
    faults->Add({StatusCode::kNotFound, fmt::format("{} lacks shard {}", source.path, shard.id)});
  }
}

void CheckArchives(const OfflineSource& source, const std::vector<std::string>& archives,
                   Faults* faults) {
  std::vector<shards::ShardState> states;
  for (const std::string& archive : archives) {
    Faults own;
    own.Add(CheckArchive({.path = archive, .log_dir = {}, .keys = source.keys}, &states, &own));
    faults->Add(archives.size() == 1 ? own.ToStatus() : own.ToStatus().WithContext(archive));
  }
  // A lone archive in the folder itself is meant to hold one shard.
  if (archives.size() > 1 || archives.front().size() > source.path.size())
    CheckNoShardIsMissing(source, archives, states, faults);
}

// Finds the logged commands that contain a word, such as FLUSHALL, ignoring case. The log holds
// script calls, but not the commands that the scripts run. A script call therefore also matches if
// the source code of its script or library contains the word.
class TextSearch {
 public:
  explicit TextSearch(std::string_view word);

  // Searches the scripts and libraries stored in the checkpoint, so that later calls to them can
  // match.
  Status AddPrograms(const keyspace::CheckpointFile& checkpoint);
  // Returns true if the command matches. Also tracks the scripts and libraries that commands load,
  // so the caller must pass every command, in log order.
  bool Matches(const LoggedCommand& command);

 private:
  bool IsIn(std::string_view text) const;
  void AddScript(std::string_view text);
  void AddLibrary(std::string_view text);

  const std::string word_;
  // The scripts and libraries that contain the word. Library texts are stored in lower case.
  std::set<std::string> script_shas_;
  std::set<std::string> library_texts_;
};

TextSearch::TextSearch(std::string_view word) : word_(AsciiLower(word)) {}

bool TextSearch::IsIn(std::string_view text) const {
  return AsciiLower(text).find(word_) != std::string::npos;
}

void TextSearch::AddScript(std::string_view text) {
  if (IsIn(text)) script_shas_.insert(Sha1Hex(text));
}

void TextSearch::AddLibrary(std::string_view text) {
  if (IsIn(text)) library_texts_.insert(AsciiLower(text));
}

Status TextSearch::AddPrograms(const keyspace::CheckpointFile& checkpoint) {
  KIWI_ASSIGN_OR_RETURN(const auto runs, checkpoint.Runs());
  const auto run =
      std::ranges::find(runs, keyspace::BlockKind::kScripts, &keyspace::CheckpointFile::Run::kind);
  if (run == runs.end()) return {};
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, checkpoint.ReadAll(*run));
  keyspace::ScriptStore::State programs;
  KIWI_RETURN_IF_ERROR(keyspace::ScriptStore::Decode(bytes, &programs));
  for (const keyspace::ScriptRef& script : programs.scripts) AddScript(script->text);
  for (const keyspace::LibraryRef& library : programs.libraries) AddLibrary(library->text);
  return {};
}

bool TextSearch::Matches(const LoggedCommand& command) {
  const raft::ArgSpan args = commands::InnerArgs(command.args);
  const std::string name = AsciiLower(args[0]);
  const std::string_view program = name == commands::kLoggedScript && args.size() > 1
                                       ? commands::LoggedProgram(args[1])
                                       : std::string_view();
  if (std::ranges::any_of(command.args, [this](std::string_view arg) { return IsIn(arg); })) {
    if (name == "function") AddLibrary(args.back());
    AddScript(name == "script" ? args.back() : program);
    return true;
  }
  if (program.empty()) return false;
  // A function call matches if its name occurs in the text of a matching library.
  const std::string called = AsciiLower(program);
  return script_shas_.contains(called) ||
         std::ranges::any_of(library_texts_, [&called](const std::string& text) {
           return text.find(called) != std::string::npos;
         });
}

// Prints the commands that pass a filter.
class LogPrinter {
 public:
  // `filter` must outlive the printer.
  static Result<LogPrinter> Create(const LogFilter& filter) {
    LogPrinter printer(filter);
    if (!filter.from_time.empty()) {
      KIWI_ASSIGN_OR_RETURN(printer.from_unix_ms_, backup::ParseUtc(filter.from_time));
    }
    if (!filter.to_time.empty()) {
      KIWI_ASSIGN_OR_RETURN(printer.to_unix_ms_, backup::ParseUtc(filter.to_time));
    }
    if (!filter.match.empty()) printer.search_.emplace(filter.match);
    return printer;
  }

  // Returns true if the filter has --match. The caller must then call AddPrograms and pass all
  // entries after the checkpoint, so that the search knows every script.
  bool searches() const { return search_.has_value(); }
  Status AddPrograms(const std::string& path, const backup::Keys& keys) {
    KIWI_ASSIGN_OR_RETURN(const StoredCheckpoint checkpoint, OpenCheckpoint(path, keys));
    return search_->AddPrograms(*checkpoint.file).WithContext(path);
  }

  // Makes the following lines name this shard.
  void SetShard(uint32_t shard) { shard_ = shard; }

  Status Print(const raft::Entry& entry) {
    return ForEachCommand(entry, [this](const LoggedCommand& command) {
      if (!Passes(command)) return Status();
      // Use puts for text output, to avoid a flush after each of possibly millions of lines.
      const bool written =
          JsonEnabled() ? PrintEvent("", JsonOfCommand(command, shard_))
                        : std::puts(DescribeCommand(command, filter_.whole, shard_).c_str()) >= 0;
      if (written) return Status();
      return Status(StatusCode::kIo, "cannot write to standard output");
    });
  }

 private:
  explicit LogPrinter(const LogFilter& filter) : filter_(filter) {}

  bool Passes(const LoggedCommand& command) {
    return (!search_ || search_->Matches(command)) && command.position.index >= filter_.from &&
           command.unix_ms >= from_unix_ms_ && command.unix_ms <= to_unix_ms_ &&

           // The archiver's reports would double the listing.
           (filter_.command.empty() ? !HasName(command, std::string(backup::kStateCommand))
                                    : HasName(command, filter_.command));
  }

  const LogFilter& filter_;
  int64_t from_unix_ms_ = INT64_MIN;
  int64_t to_unix_ms_ = INT64_MAX;
  std::optional<TextSearch> search_;
  uint32_t shard_ = 0;
};

Status ListArchive(const OfflineSource& source, const LogFilter& filter, LogPrinter& printer) {
  KIWI_ASSIGN_OR_RETURN(const backup::Reader reader,
                        backup::Reader::Open(source.path, source.keys));
  const std::vector<backup::Backup>& backups = reader.manifest().backups;
  raft::LogIndex first = filter.from;
  for (auto backup = backups.rbegin(); printer.searches() && backup != backups.rend(); ++backup) {
    KIWI_RETURN_IF_ERROR(printer.AddPrograms(reader.PathOf(*backup), source.keys));
    if (backup->index >= filter.from) continue;
    first = backup->index + 1;
    break;
  }
  KIWI_RETURN_IF_ERROR(reader.ForEachEntry(
      first, filter.to, [&printer](const raft::Entry& entry) { return printer.Print(entry); }));
  Faults faults;
  for (const backup::Gap& gap : reader.manifest().Gaps()) {
    if (gap.last >= filter.from && gap.first <= filter.to) faults.Add(gap.ToStatus());
  }
  return faults.ToStatus();
}

// Lists one shard after the other.
Status ListArchives(const std::vector<std::string>& archives, const backup::Keys& keys,
                    const LogFilter& filter, LogPrinter& printer) {
  if (archives.size() == 1)
    return ListArchive({.path = archives.front(), .log_dir = {}, .keys = keys}, filter, printer);
  if (filter.from != LogFilter().from || filter.to != LogFilter().to) {
    return {StatusCode::kInvalidArgument,
            "each shard has its own log positions: give --from-time and --to-time, or name one "
            "shard's archive, such as ARCHIVE/shard-1"};
  }
  Faults faults;
  for (const std::string& archive : archives) {
    const Result<backup::Manifest> manifest = backup::ReadManifest(archive);
    if (manifest.ok()) printer.SetShard(manifest->shard);
    faults.Add(ListArchive({.path = archive, .log_dir = {}, .keys = keys}, filter, printer)
                   .WithContext(archive));
  }
  return faults.ToStatus();
}

}  // namespace

Status CheckData(const OfflineSource& source) {
  Faults faults;
  KIWI_ASSIGN_OR_RETURN(const auto archives, backup::ListShardArchives(source.path));
  if (!archives.empty()) {
    CheckArchives(source, archives, &faults);
  } else if (source.IsDirectory()) {
    faults.Add(CheckDirectory(source, &faults));
  } else {
    CheckCheckpoint(source, source.path, &faults);
  }
  KIWI_RETURN_IF_ERROR(faults.ToStatus());
  PrintLine("no damage found");
  return {};
}

Status ListLog(const OfflineSource& source, const LogFilter& filter) {
  KIWI_ASSIGN_OR_RETURN(LogPrinter printer, LogPrinter::Create(filter));
  KIWI_ASSIGN_OR_RETURN(const auto archives, backup::ListShardArchives(source.path));
  if (!archives.empty()) return ListArchives(archives, source.keys, filter, printer);
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<StoppedNode> node, StoppedNode::Open(source));
  KIWI_ASSIGN_OR_RETURN(const raft::LogReader* const log, node->OpenLog());
  if (printer.searches())
    KIWI_RETURN_IF_ERROR(printer.AddPrograms(node->checkpoint_path(), source.keys));
  return ForEachEntry(*log, printer.searches() ? 0 : filter.from, filter.to,
                      [&printer](const raft::Entry& entry) { return printer.Print(entry); });
}

// --- salvage ---

namespace {

constexpr size_t kCopyBytes = 1 << 20;

// Returns an error for a command that this build does not know, because the applier would silently
// skip it.
Status CheckKnown(const LoggedCommand& command) {
  if (command.feature_level <= commands::SupportedFeatureLevel() &&
      commands::CommandTable::Get().Find(command.args) != nullptr) {
    return {};
  }
  return {StatusCode::kSerialization, "this kiwi-ctl cannot apply the command " +
                                          DescribeCommand(command) +
                                          ": use the one that was built with the server"};
}

// Loads a checkpoint, replays a log on it, and saves the result as a new checkpoint.
class Rebuild {
 public:
  // The new checkpoint goes to `files`, which must outlive this object.
  Rebuild(StoredCheckpoint from, storage::Files* files)
      : from_(std::move(from)),
        meta_(from_.host.meta),
        keyspace_(from_.file->meta().options),
        checkpointer_(&keyspace_, files),
        applier_(&keyspace_, &checkpointer_, nullptr, from_.host.clock) {}

  Status Load(bool drop_unloadable_keys) {
    std::vector<keyspace::UnloadableKey> dropped;
    keyspace::CheckpointLoader loader(&keyspace_, from_.file.get());
    if (drop_unloadable_keys) loader.DropUnloadable(&dropped);
    KIWI_RETURN_IF_ERROR(loader.Load(/*threads=*/1));
    for (const keyspace::UnloadableKey& key : dropped)
      left_out_ += fmt::format("dropped {} index={}\n", key.ToString(), meta_.index);
    return {};
  }

  // Applies all entries after the checkpoint, including uncommitted ones: another node may have
  // acknowledged them.
  Status Replay(const raft::LogReader& log) {
    KIWI_RETURN_IF_ERROR(CheckLogContinues(log, meta_.index));
    KIWI_RETURN_IF_ERROR(
        ForEachEntry(log, meta_.index + 1, raft::kNoLimit, [this](const raft::Entry& entry) {
          if (const auto skip = raft::ReadPoisonSkip(entry)) SkipPoison(*skip);
          return ForEachCommand(entry, [](const auto& command) { return CheckKnown(command); });
        }));
    KIWI_RETURN_IF_ERROR(lua::ReserveApplyInterpreter());
    applier_.watch().Start();
    return ForEachEntry(log, meta_.index + 1, raft::kNoLimit, [this](const raft::Entry& entry) {
      meta_.index = entry.index;
      meta_.term = entry.term;
      if (entry.type != raft::EntryType::kNormal || entry.bytes().empty()) return Status();
      return applier_.Apply(entry, {}, MayBlock::kYes);
    });
  }

  // Writes the new checkpoint. The list of dropped keys is stored in it as kSalvageItem.
  Status Save() {
    if (!left_out_.empty()) RecordLeftOut();
    applier_.BeginCheckpoint(meta_, MayBlock::kYes);
    return applier_.RunCheckpoint({});
  }

  const std::string& left_out() const { return left_out_; }

 private:
  void SkipPoison(const raft::PoisonSkip& skip) {
    applier_.SkipPoison(skip);
    if (skip.position.index <= meta_.index)
      PrintWarning("the checkpoint contains the skipped poison record " + skip.position.ToString());
  }

  void RecordLeftOut() {
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::All(),
                                    keyspace::LockMode::kExclusive);
    const auto earlier = keyspace_.metadata().Find(kSalvageItem);
    keyspace_.metadata().Set(kSalvageItem, (earlier ? *earlier : "") + left_out_);
    // Restart the checksum, because dropping keys has changed the data outside the log.
    keyspace_.checksum().Restart(meta_.index);
  }

  const StoredCheckpoint from_;
  raft::SnapshotMeta meta_;  // The last entry that was applied to the keyspace.
  keyspace::Keyspace keyspace_;
  keyspace::Checkpointer checkpointer_;
  engine::Applier applier_;
  std::string left_out_;  // A line for each dropped key.
};

// Rebuilds the source's data as a checkpoint in `files`. Returns one line for each key that was
// dropped.
Result<std::string> RebuildSource(const OfflineSource& source, bool drop_unloadable_keys,
                                  storage::Files* files) {
  std::unique_ptr<StoppedNode> node;
  const raft::LogReader* log = nullptr;
  if (source.IsDirectory()) {
    KIWI_ASSIGN_OR_RETURN(node, StoppedNode::Open(source));
    KIWI_RETURN_IF_ERROR(node->WarnOfLostWrites());
    KIWI_ASSIGN_OR_RETURN(log, node->OpenLog());
    if (const Status trusted = node->CheckTrusted(); !trusted.ok())
      PrintWarning(std::string(trusted.message()));
  }
  const std::string path = node ? node->checkpoint_path() : source.path;
  const storage::FileOwner owner = node ? node->owner() : storage::FileOwner();
  KIWI_ASSIGN_OR_RETURN(StoredCheckpoint checkpoint, OpenCheckpoint(path, source.keys, owner));
  if (node && checkpoint.host.meta.membership.voters.empty()) {
    return Status(
        StatusCode::kNotFound,
        source.path + " holds no data: the node was still waiting for a copy from its cluster");
  }
  Rebuild rebuild(std::move(checkpoint), files);
  KIWI_RETURN_IF_ERROR(rebuild.Load(drop_unloadable_keys).WithContext(path));
  if (log != nullptr) KIWI_RETURN_IF_ERROR(rebuild.Replay(*log));
  KIWI_RETURN_IF_ERROR(rebuild.Save());
  return rebuild.left_out();
}

// Copies the bytes as they are stored, so that they stay encrypted.
Status CopyCheckpoint(const storage::Files& files, storage::NewFile* to) {
  KIWI_ASSIGN_OR_RETURN(const auto file, files.Open(keyspace::kCheckpointName));
  std::string bytes(kCopyBytes, '\0');
  for (uint64_t at = 0; at < file->stored().size(); at += bytes.size()) {
    KIWI_ASSIGN_OR_RETURN(const size_t size, file->stored().Read(at, bytes.size(), bytes.data()));
    KIWI_RETURN_IF_ERROR(to->Append({bytes.data(), size}));
  }
  return to->Commit();
}

}  // namespace

Status Salvage(const OfflineSource& source, bool drop_unloadable_keys, const std::string& backup) {
  if (backup::InBucket(backup))
    return {StatusCode::kInvalidArgument, "salvage writes to a local file, not to a bucket"};
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<ScratchDir> scratch, ScratchDir::Create());
  KIWI_ASSIGN_OR_RETURN(auto stored, storage::OpenFiles(scratch->path(), nullptr));
  const auto files =
      storage::WithEncryption(std::move(stored), source.keys, storage::kBackupBinding);
  const std::string rebuilt = scratch->path() + "/" + keyspace::kCheckpointName;
  // Try to create the output file now, so that a wrong path fails before the slow rebuild.
  KIWI_RETURN_IF_ERROR(storage::NewFile(backup).Create());

  KIWI_ASSIGN_OR_RETURN(std::string left_out,
                        RebuildSource(source, drop_unloadable_keys, files.get()));
  KIWI_ASSIGN_OR_RETURN(CheckpointReport report, InspectCheckpoint(rebuilt, source.keys));
  if (!report.unloadable.empty() && drop_unloadable_keys) {
    // Replaying the log has produced more unloadable keys, so rebuild once more to drop them.
    KIWI_ASSIGN_OR_RETURN(const std::string more,
                          RebuildSource({.path = rebuilt, .log_dir = {}, .keys = source.keys},
                                        /*drop_unloadable_keys=*/true, files.get()));
    left_out += more;
    KIWI_ASSIGN_OR_RETURN(report, InspectCheckpoint(rebuilt, source.keys));
  }
  KIWI_RETURN_IF_ERROR(report.Loads().WithContext("after the replay"));

  storage::NewFile file(backup);
  KIWI_RETURN_IF_ERROR(file.Create());
  KIWI_RETURN_IF_ERROR(CopyCheckpoint(*files, &file));
  Print(fmt::format("{}wrote {} index={} keys={}\n", left_out, backup, report.meta.index,
                    report.keys),
        {{"path", backup},
         {"index", report.meta.index},
         {"keys", report.keys},
         {"dropped", left_out}});
  if (!left_out.empty()) {
    PrintWarning(
        "later commands ran without the dropped keys, and may have given different results from "
        "those that their clients saw");
  }
  return {};
}

// --- the command line ---

namespace {

// Returns a subcommand that reads the files that `source_help` describes.
Subcommand OnFiles(const char* name, const char* description, const char* source_help,
                   std::function<Status(const OfflineSource&)> run) {
  struct Values {
    OfflineSource source;
    storage::KeySource key_source;
  };
  const auto v = std::make_shared<Values>();
  Subcommand command{.name = name, .description = description};
  command.flags = {
      Argument("source", &v->source.path, source_help).Required(),
      Option("--log-dir", &v->source.log_dir, "DIR", "The node's log, if it was moved or copied"),
      KeyFileFlag(&v->key_source),
      KeyCommandFlag(&v->key_source),
  };
  command.run = [v, read = std::move(run)](const Globals&) {
    return WithKeys(v->key_source, [&](const MasterKeys& keys) {
      v->source.keys = keys;
      return RunOffline([&] {
        // Report a bucket's failure before it can be mistaken for another kind of source.
        KIWI_RETURN_IF_ERROR(backup::KindOf(v->source.path).status());
        return read(v->source);
      });
    });
  };
  return command;
}

}  // namespace

Subcommand CheckSubcommand() {
  return OnFiles("check", "Check a data directory, a backup or an archive for corruption",
                 "The data directory of a stopped node, a backup, or an archive",
                 [](const OfflineSource& source) {
                   return IsBackupFolder(source.path) ? CheckBackupFolder(source.path, source.keys)
                                                      : CheckData(source);
                 });
}

Subcommand LogSubcommand() {
  const auto v = std::make_shared<LogFilter>();
  Subcommand command =
      OnFiles("log", "List the commands in an archive or in the log of a stopped node",
              "The archive or the data directory",
              [v](const OfflineSource& source) { return ListLog(source, *v); });
  command.Add({
      Option("--from", &v->from, "INDEX", "Start at this entry"),
      Option("--to", &v->to, "INDEX", "End at this entry"),
      Option("--from-time", &v->from_time, "TIME", "Start at this time in UTC"),
      Option("--to-time", &v->to_time, "TIME", "End at this time in UTC"),
      Option("--match", &v->match, "TEXT", "Show only commands and scripts that contain this text"),
      Option("--command", &v->command, "NAME", "Show only this command"),
      Switch("--whole", &v->whole, "Do not truncate arguments"),
  });
  return command;
}

Subcommand SalvageSubcommand() {
  struct Values {
    std::string file;
    bool drop_unloadable_keys = false;
  };
  const auto v = std::make_shared<Values>();
  Subcommand command = OnFiles("salvage", "Make a backup of data that no node can load",
                               "The data directory of a stopped node, or a backup",
                               [v](const OfflineSource& source) {
                                 return Salvage(source, v->drop_unloadable_keys, v->file);
                               });
  command.Add({
      Argument("file", &v->file, "The new backup").Required(),
      Switch("--drop-unloadable-keys", &v->drop_unloadable_keys,
             "Omit the keys that kiwi-ctl check reports as unloadable"),
  });
  command.footer = "docs/guides/recover.md#salvage describes the whole procedure.";
  return command;
}

}  // namespace kiwi::ctl
