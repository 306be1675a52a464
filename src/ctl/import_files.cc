#include "ctl/import_files.h"

#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/split_args.h"
#include "base/text.h"
#include "ctl/source_files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

class FileImport {
 public:
  FileImport(const ImportOptions& options, ImportTarget* target, ImportReport* report)
      : options_(options), target_(target), report_(report) {}

  Status Run() {
    KIWI_ASSIGN_OR_RETURN(const auto files, ListSourceFiles(options_.source));
    if (IsPartOfAof(options_.source)) {
      report_->Miss("the other files of this AOF", "name their folder to import all of them");
      KIWI_RETURN_IF_ERROR(report_->StopUnlessKeepGoing());
    }
    for (const std::string& file : files) KIWI_RETURN_IF_ERROR(Survey(file).WithContext(file));
    KIWI_RETURN_IF_ERROR(target_->Connect(""));
    KIWI_RETURN_IF_ERROR(CheckCommands());
    if (!options_.keep_going && report_->missing() > 0) return report_->StopUnlessKeepGoing();
    KIWI_RETURN_IF_ERROR(target_->Check(needs_));
    for (const std::string& file : files) KIWI_RETURN_IF_ERROR(Load(file).WithContext(file));
    return BeginOnce();
  }

 private:
  // With --keep-going, the survey reports nothing: Load meets the same obstacles and reports them.
  Status Survey(const std::string& file) {
    if (storage::Exists(file) && !storage::IsRegularFile(file)) {
      needs_.replays = true;
      return {};
    }
    const Result<bool> whole = ReadSourceFile(
        file,
        {.on_entry = [this](const rdb::FileEntry& entry) { return SurveyEntry(entry); },
         .on_command = [this](Command command) { return SurveyCommand(std::move(command)); }});
    const bool damaged = whole.status().code() == StatusCode::kCorruption;
    return damaged && options_.keep_going ? Status() : whole.status();
  }

  Status SurveyEntry(const rdb::FileEntry& entry) {
    if (!entry.unsupported.empty() && !options_.keep_going) {
      report_->Miss(EntryName(entry), entry.unsupported);
    }
    if (entry.kind != rdb::FileEntry::Kind::kKey) return {};
    needs_.databases.insert(entry.db);
    ++needs_.keys;
    return {};
  }

  Status SurveyCommand(Command command) {
    needs_.replays = true;
    if (!TranslateCommand(&command, report_)) return {};
    const std::string& name = *command_names_.insert(AsciiLower(command[0])).first;
    if (uint64_t db = 0; name == "select" && ParseUint64(command.back(), &db)) {
      needs_.databases.insert(db);
    }
    return {};
  }

  Status CheckCommands() {
    if (!command_names_.empty()) KIWI_RETURN_IF_ERROR(CheckEmpty());
    if (options_.keep_going) return {};
    for (const std::string& name : command_names_) {
      KIWI_ASSIGN_OR_RETURN(const Value info,
                            target_->pipeline().Ask(0, {"COMMAND", "INFO", name}));
      if (info.items.size() == 1 && !info.items[0].list) {
        report_->Miss("the command " + QuoteArg(name), "Kiwi does not have it");
      }
    }
    return {};
  }

  // INCR, RPUSH or FLUSHALL would damage the keys that Kiwi has.
  Status CheckEmpty() const {
    if (target_->starts_empty()) return {};
    return {StatusCode::kInvalidArgument,
            "Kiwi holds keys already, which the commands of an AOF would change. Use --flush, or "
            "import the AOF into an empty server and then import that server"};
  }

  // Nothing is deleted before there is something to import.
  Status BeginOnce() { return target_->begun() ? Status() : target_->Begin(); }

  Status Load(const std::string& file) {
    const auto on_entry = [this](rdb::FileEntry entry) {
      KIWI_RETURN_IF_ERROR(BeginOnce());
      return target_->Add(std::move(entry));
    };
    const auto on_command = [this](Command command) {
      if (target_->replayer().commands() == 0) KIWI_RETURN_IF_ERROR(CheckEmpty());
      KIWI_RETURN_IF_ERROR(BeginOnce());
      return target_->Add(std::move(command));
    };
    const Result<bool> whole =
        ReadSourceFile(file, {.on_entry = on_entry, .on_command = on_command});
    // If the file is damaged, the data before the damage are still imported.
    if (whole.ok() || whole.status().code() == StatusCode::kCorruption) {
      KIWI_RETURN_IF_ERROR(target_->Flush());
    }
    KIWI_RETURN_IF_ERROR(whole.status());
    if (!*whole || target_->replayer().in_transaction()) {
      report_->Miss("the end of " + file, "its last command or transaction is incomplete");
    }
    target_->replayer().Reset();
    return {};
  }

  const ImportOptions& options_;
  ImportTarget* const target_;
  ImportReport* const report_;
  ImportNeeds needs_;
  std::set<std::string> command_names_;
};

}  // namespace

Status ImportFiles(const ImportOptions& options, ImportTarget* target, ImportReport* report) {
  return FileImport(options, target, report).Run();
}

}  // namespace kiwi::ctl
