#include "ctl/offline/inspect.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/reader.h"
#include "backup/target.h"
#include "base/hash.h"
#include "base/text.h"
#include "ctl/offline/logged_command.h"
#include "ctl/offline/stored_checkpoint.h"
#include "datadir/identity.h"
#include "identity/view.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/scripts.h"
#include "request/apply_watch.h"
#include "request/bans.h"
#include "scripting/script_call.h"

namespace kiwi::ctl {
namespace {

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

// Returns the last entry that the checkpoint contains, or nothing if it is damaged.
std::optional<raft::SnapshotMeta> CheckCheckpoint(const OfflineSource& source,
                                                  const std::string& path, Faults* faults,
                                                  storage::FileOwner owner = {}) {
  const Result<CheckpointReport> report = InspectCheckpoint(path, source.keys, owner);
  faults->Add(report.ok() ? report->Loads().WithContext(path) : report.status());
  if (!report.ok()) return std::nullopt;
  const raft::Membership& group = report->meta.membership;
  fmt::print("checkpoint {} index={} keys={} cluster={} shard={} generation={}\n{}", path,
             report->meta.index, report->keys, group.cluster_id, group.shard,
             identity::GenerationNumber(group.generation), report->salvage_record);
  if (report->shard.sharded()) {
    fmt::print("these are the data of shard {} alone\n", report->shard.id);
  }
  return report->meta;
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
  fmt::print("log first={} last={} commands={}\n", log.FirstIndex(), log.LastIndex(), commands);
  return {};
}

// Prints the two numbers by which Raft decides which of two nodes has the newer data.
Status PrintNewest(const raft::LogReader& log, const raft::SnapshotMeta& checkpoint) {
  KIWI_ASSIGN_OR_RETURN(const raft::Term log_term, log.TermAt(log.LastIndex()));
  const auto [term, index] =
      std::max(std::pair(log_term, log.LastIndex()), std::pair(checkpoint.term, checkpoint.index));
  fmt::print("newest entry term={} index={}\n", term, index);
  return {};
}

Status CheckDirectory(const OfflineSource& source, Faults* faults) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<StoppedNode> node, StoppedNode::Open(source));
  fmt::print("node {} backend={}\n", node->label().node_id, node->label().log_engine);
  fmt::print("encryption keys={}\n", storage::KeyNames(node->label().keys));
  const request::StoredMark last_run =
      request::ReadApplyMark(source.path, node->label().incarnation);
  if (last_run.mark.failures != 0)
    fmt::print("the last run ended while it applied a command {}\n", last_run.Describe());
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
  KIWI_RETURN_IF_ERROR(CheckLogContinues(**log, checkpoint->index));
  return PrintNewest(**log, *checkpoint);
}

Status CheckArchive(const OfflineSource& source, Faults* faults) {
  KIWI_ASSIGN_OR_RETURN(const backup::Reader reader,
                        backup::Reader::Open(source.path, source.keys));
  const backup::Manifest& manifest = reader.manifest();
  fmt::print("archive cluster={} shard={} generation={} last={}\n", manifest.cluster_id,
             manifest.shard, identity::GenerationNumber(manifest.generation), manifest.last_index);
  if (manifest.backups.empty())
    faults->Add({StatusCode::kNotFound, "the archive has no backup yet"});
  for (const backup::Backup& backup : manifest.backups) {
    fmt::print("backup index={} time={} {}\n", backup.index, backup::FormatUtc(backup.unix_ms),
               backup.stamp);
    const Status listed = reader.ReadHost(backup).status();
    faults->Add(listed);
    if (listed.ok()) CheckCheckpoint(source, reader.PathOf(backup), faults);
  }
  for (const backup::Gap& gap : manifest.Gaps()) faults->Add(gap.ToStatus());
  for (const backup::LogFile& log : manifest.logs) {
    faults->Add(reader.ForEachEntry(log.first, log.last, [](const raft::Entry& entry) {
      return ForEachCommand(entry, [](const LoggedCommand&) { return Status(); });
    }));
  }
  return {};
}

// Finds the logged commands that mention a word, such as FLUSHALL. The log holds a script's call, but not the commands
// that the script runs. So a call also counts if the text of its script or library has the word.
// The search ignores case. The class is not thread-safe.
class TextSearch {
 public:
  explicit TextSearch(std::string_view word);

  // Learns the scripts and libraries that the checkpoint stores.
  Status AddPrograms(const keyspace::CheckpointFile& checkpoint);
  // Also learns the script or library that the command stores, so pass all commands in the order of the log.
  bool Matches(const LoggedCommand& command);

 private:
  bool IsIn(std::string_view text) const;
  void AddScript(std::string_view text);
  void AddLibrary(std::string_view text);

  const std::string word_;
  // These hold only the programs that have the word, in lower case.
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
  // The text of a library has the names of its functions.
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

  // A search needs the scripts of a checkpoint, and all entries behind it.
  bool searches() const { return search_.has_value(); }
  Status AddPrograms(const std::string& path, const backup::Keys& keys) {
    KIWI_ASSIGN_OR_RETURN(const StoredCheckpoint checkpoint, OpenCheckpoint(path, keys));
    return search_->AddPrograms(*checkpoint.file).WithContext(path);
  }

  Status Print(const raft::Entry& entry) {
    return ForEachCommand(entry, [this](const LoggedCommand& command) {
      if (!Passes(command) || std::puts(DescribeCommand(command, filter_.whole).c_str()) >= 0)
        return Status();
      return Status(StatusCode::kIo, "cannot write to standard output");
    });
  }

 private:
  explicit LogPrinter(const LogFilter& filter) : filter_(filter) {}

  bool Passes(const LoggedCommand& command) {
    return (!search_ || search_->Matches(command)) && command.position.index >= filter_.from &&
           command.unix_ms >= from_unix_ms_ && command.unix_ms <= to_unix_ms_ &&
           (filter_.command.empty() || HasName(command, filter_.command));
  }

  const LogFilter& filter_;
  int64_t from_unix_ms_ = INT64_MIN;
  int64_t to_unix_ms_ = INT64_MAX;
  std::optional<TextSearch> search_;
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

}  // namespace

Status CheckData(const OfflineSource& source) {
  Faults faults;
  if (backup::IsArchive(source.path)) {
    faults.Add(CheckArchive(source, &faults));
  } else if (source.IsDirectory()) {
    faults.Add(CheckDirectory(source, &faults));
  } else {
    CheckCheckpoint(source, source.path, &faults);
  }
  KIWI_RETURN_IF_ERROR(faults.ToStatus());
  fmt::print("no damage found\n");
  return {};
}

Status ListLog(const OfflineSource& source, const LogFilter& filter) {
  KIWI_ASSIGN_OR_RETURN(LogPrinter printer, LogPrinter::Create(filter));
  if (backup::IsArchive(source.path)) return ListArchive(source, filter, printer);
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<StoppedNode> node, StoppedNode::Open(source));
  KIWI_ASSIGN_OR_RETURN(const raft::LogReader* const log, node->OpenLog());
  if (printer.searches())
    KIWI_RETURN_IF_ERROR(printer.AddPrograms(node->checkpoint_path(), source.keys));
  return ForEachEntry(*log, printer.searches() ? 0 : filter.from, filter.to,
                      [&printer](const raft::Entry& entry) { return printer.Print(entry); });
}

}  // namespace kiwi::ctl
