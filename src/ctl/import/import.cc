#include "ctl/import/import.h"

#include <atomic>
#include <csignal>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/split_args.h"
#include "base/text.h"
#include "ctl/import/import_report.h"
#include "ctl/import/import_server.h"
#include "ctl/import/import_target.h"
#include "ctl/import/source_files.h"
#include "ctl/output.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

ImportSignals import_signals;

// The first signal asks to stop; a second one ends the program. A closed terminal asks as well, unless nohup says
// otherwise.
void HandleImportSignals() {
  struct sigaction action = {};
  action.sa_handler = [](int) { import_signals.stop = true; };
  action.sa_flags = static_cast<int>(SA_RESETHAND);
  for (const int signal : {SIGINT, SIGTERM, SIGHUP}) {
    struct sigaction before = {};
    sigaction(signal, nullptr, &before);
    if (before.sa_handler != SIG_IGN) sigaction(signal, &action, nullptr);
  }
  std::signal(SIGUSR1, [](int) { import_signals.cut_over = true; });
  std::signal(SIGPIPE, SIG_IGN);
}

// Imports an RDB file, an AOF, or the folder of an AOF. It reads the files once to check them, and changes the cluster only
// then. A pipe is read only once.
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
    if (!TranslateCommand(&command)) return {};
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

Status RunImport(const ImportOptions& options, ImportTarget* target, ImportReport* report,
                 Clock* clock) {
  if (options.finish) {
    KIWI_RETURN_IF_ERROR(target->Connect(""));
    return target->ReleaseTimes();
  }
  if (options.source.empty())
    return {StatusCode::kInvalidArgument, "name a source; see kiwi-ctl import --help"};
  if (options.source.find("://") != std::string::npos) {
    KIWI_ASSIGN_OR_RETURN(const SourceAddress address,
                          ParseSource(options.source, options.source_connect));
    ServerImport server(options, address, &import_signals, target, report, clock);
    return options.unpause ? server.Unpause() : server.Run();
  }
  if (options.follow || options.cutover || options.unpause) {
    return {StatusCode::kInvalidArgument,
            "--follow, --cutover and --unpause need a running server, redis://host:port"};
  }
  const Status status = FileImport(options, target, report).Run();
  const Status ended = target->End();
  return status.ok() ? ended : status;
}

}  // namespace

int Import(const ImportOptions& options, Clock* clock) {
  HandleImportSignals();
  ImportReport report(options.keep_going);
  ImportTarget target(options, &import_signals.stop, &report, clock);
  const Status status = RunImport(options, &target, &report, clock);
  if (target.begun()) target.Summarize();
  if (status.ok()) {
    target.CloseJournal();
    return report.missing() == 0 ? 0 : 1;
  }
  Fail((target.begun() || options.finish ? "the import is not complete: " : "Kiwi is unchanged: ") +
       std::string(status.message()));
  return status.code() == StatusCode::kAborted ? 2 : 1;
}

}  // namespace kiwi::ctl
