#include "ctl/import/import.h"

#include <csignal>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "backup/redis_commands.h"
#include "backup/redis_files.h"
#include "base/display.h"
#include "base/numbers.h"
#include "base/text.h"
#include "ctl/import/replayer.h"
#include "ctl/import/report.h"
#include "ctl/import/server_import.h"
#include "ctl/import/target.h"
#include "ctl/output.h"
#include "ctl/url.h"
#include "keyspace/rdb/format/file_reader.h"
#include "keyspace/state_kinds.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

namespace {

// --- Importing files ---

// Imports an RDB file, an AOF, or the folder of an AOF. A first pass checks the files before the
// cluster changes. A pipe cannot be read twice, so it skips that pass.
class FileImport {
 public:
  FileImport(const ImportOptions& options, ImportTarget* target, ImportReport* report)
      : options_(options), target_(target), report_(report) {}

  Status Run() {
    KIWI_ASSIGN_OR_RETURN(const auto files, backup::ListSourceFiles(options_.source));
    if (backup::IsPartOfAof(options_.source)) {
      report_->Miss("the other files of this AOF", "name their folder to import all of them");
      KIWI_RETURN_IF_ERROR(report_->StopUnlessKeepGoing());
    }
    for (const std::string& file : files) KIWI_RETURN_IF_ERROR(Survey(file).WithContext(file));
    KIWI_RETURN_IF_ERROR(target_->Connect(""));
    target_->PlanMemory(needs_);
    using enum keyspace::StateKind;
    report_->Plan("left behind",
                  keyspace::StateKindsExcept({kKeys, kFunctions}) +
                      (needs_.replays ? ", unless a command in the file creates them" : ""));
    KIWI_RETURN_IF_ERROR(CheckCommands());
    if (!options_.keep_going && report_->missing() > 0) return report_->StopUnlessKeepGoing();
    KIWI_RETURN_IF_ERROR(target_->Check(needs_));
    if (options_.dry_run) return {};
    for (const std::string& file : files) KIWI_RETURN_IF_ERROR(Load(file).WithContext(file));
    KIWI_RETURN_IF_ERROR(BeginOnce());
    return target_->End(/*migrated=*/false);
  }

 private:
  // Reads a file without importing it, to fill needs_ and to find what cannot be imported. With
  // --keep-going it reports nothing, because Load finds and reports the same problems.
  Status Survey(const std::string& file) {
    if (storage::Exists(file) && !storage::IsRegularFile(file)) {
      needs_.replays = true;
      return {};
    }
    const Result<bool> whole = backup::ReadSourceFile(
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
    needs_.memory_bytes += entry.key.size() + entry.value.size();
    return {};
  }

  Status SurveyCommand(Command command) {
    needs_.replays = true;
    if (!backup::TranslateCommand(&command)) return {};
    const std::string& name = *command_names_.insert(AsciiLower(command[0])).first;
    if (uint64_t db = 0; name == "select" && ParseUint64(command.back(), &db)) {
      needs_.databases.insert(db);
    }
    return {};
  }

  Status CheckCommands() {
    if (options_.keep_going) return {};
    for (const std::string& name : command_names_) {
      KIWI_ASSIGN_OR_RETURN(const Value info,
                            target_->pipeline().Ask(0, {"COMMAND", "INFO", name}));
      if (info.items.size() == 1 && !info.items[0].list) {
        report_->Miss("the command " + QuoteText(name), "Kiwi does not have it");
      }
    }
    return {};
  }

  // Begins the import on the first call. Called lazily, so that --flush deletes nothing until there
  // is data to import.
  Status BeginOnce() { return target_->begun() ? Status() : target_->Begin(); }

  Status Load(const std::string& file) {
    const auto on_entry = [this](rdb::FileEntry entry) {
      KIWI_RETURN_IF_ERROR(BeginOnce());
      return target_->Add(std::move(entry));
    };
    const auto on_command = [this](Command command) {
      KIWI_RETURN_IF_ERROR(BeginOnce());
      return target_->Add(std::move(command));
    };
    const Result<bool> whole =
        backup::ReadSourceFile(file, {.on_entry = on_entry, .on_command = on_command});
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

// --- Entry point ---

ImportSignals import_signals;

// The first signal requests a clean stop, and a second one kills the program. Ignored signals stay
// ignored, so that nohup works.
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

Status RunImport(const ImportOptions& options, ImportTarget* target, ImportReport* report,
                 Clock* clock) {
  if (options.finish) {
    KIWI_RETURN_IF_ERROR(target->Connect(""));
    return target->EndAbandoned();
  }
  if (options.source.empty())
    return {StatusCode::kInvalidArgument, "name a source; see kiwi-ctl import --help"};
  // Treat a nonexistent path that looks like a URL as a URL. Otherwise the error for a mistyped URL
  // would print its password as part of the path.
  if (options.source.find_first_of(":@") != std::string::npos && !storage::Exists(options.source)) {
    KIWI_ASSIGN_OR_RETURN(SourceAddress address,
                          ParseSource(options.source, options.source_connect));
    KIWI_ASSIGN_OR_RETURN(address, FindMasterOfSentinel(address, options.master_name));
    return ImportServer(options, address, &import_signals, target, report, clock);
  }
  if (options.forwards_changes() || options.unpause) {
    return {StatusCode::kInvalidArgument,
            "--follow, --cutover and --unpause need a running server, redis://host:port"};
  }
  return FileImport(options, target, report).Run();
}

}  // namespace

int Import(const ImportOptions& options, Clock* clock) {
  HandleImportSignals();
  ImportReport report(options.keep_going, options.dry_run);
  ImportTarget target(options, &import_signals.stop, &report, clock);
  const Status status = RunImport(options, &target, &report, clock);
  if (target.begun()) target.Summarize();
  if (target.running()) {
    PrintNote(
        "Kiwi stays in import mode, and refuses writes. Repeat the import with --flush, or keep "
        "what has arrived with kiwi-ctl import --finish");
  }
  if (status.ok() && report.missing() > 0) return kExitFailed;
  if (options.unpause || options.finish) return ExitCode(status);
  return ExitCode(
      status.WithContext(target.begun() ? "the import is not complete" : "Kiwi is unchanged"));
}

// --- the command line ---

namespace {

std::vector<Flag> FlagsForImport(ImportOptions* v) {
  return {
      Argument("source", &v->source,
               "redis[s]://[user:password@]host:port, an RDB file, an AOF or its directory"),
      Option("--master", &v->master_name, "",
             "The name of the master, if the source is a Sentinel that watches several"),
      Switch("--dry-run", &v->dry_run,
             "Change nothing, and report what the import needs and what it would do"),
      Switch("--cutover", &v->cutover,
             "Catch up, compare, pause the source's writes, and watch the clients move"),
      Switch("--follow", &v->follow,
             "Forward and compare changes until Ctrl-C; with --cutover, until SIGUSR1"),
      Switch("--no-watch", &v->no_watch, "Do not wait for the clients to move")
          .Needs({"--cutover"}),
      Switch("--until-stopped", &v->until_stopped, "Keep following while the source is unreachable")
          .Needs({"--follow"}),
      Switch("--flush", &v->flush, "Delete the keys and functions in Kiwi first"),
      Switch("--keep-going", &v->keep_going, "Report and skip anything that cannot be imported"),
      Switch("--skip-users", &v->skip_users, "Do not copy ACL users"),
      Switch("--widen-users", &v->widen_users,
             "Let Kiwi's users gain the rights that they have in the source")
          .Excludes({"--skip-users"}),
      Switch("--skip-settings", &v->skip_settings,
             "Do not copy settings, such as the eviction policy"),
      Switch("--skip-compare", &v->skip_compare, "Do not compare Kiwi's data with the source"),
      Switch("--finish", &v->finish,
             "Only end the import mode of an abandoned import, and keep its data")
          .Excludes({"source", "--dry-run", "--cutover", "--follow", "--flush"}),
      Switch("--unpause", &v->unpause, "Only resume writes on the source, to roll back a cutover")
          .Excludes({"--dry-run", "--cutover", "--follow", "--flush", "--finish"}),
  };
}

// Loads the TLS settings of the source from `own`, or else from `global`. Returns true if it has
// used `global`.
Result<bool> PrepareSourceTls(const TlsFlags& own, const TlsFlags& global, ImportOptions* options) {
  const bool use_tls = IsTlsUrl(options->source);
  client::ConnectOptions& connect = options->source_connect;
  connect.tls_advice = use_tls ? "use redis:// for the source" : "use rediss:// for the source";
  connect.ca_advice = "pass the source's CA with --source-cacert";
  if (!use_tls) {
    if (!own.given()) return false;
    return Status(StatusCode::kInvalidArgument, "the --source- flags need a rediss:// source");
  }
  KIWI_RETURN_IF_ERROR(EnableTls(own.given() ? own : global, &connect));
  return !own.given();
}

}  // namespace

Subcommand ImportSubcommand() {
  struct Values : ImportOptions {
    TlsFlags source_tls;
  };
  const auto v = std::make_shared<Values>();
  Subcommand command{
      .name = "import",
      .description = "Import all data from Redis or Valkey",
      .flags = FlagsForImport(v.get()),
      .footer =
          "The password of the source can also be set in KIWI_IMPORT_AUTH, and that of its\n"
          "Sentinels in KIWI_IMPORT_SENTINEL_AUTH.\n"
          "Without --source- flags, rediss:// uses --cacert, --cert, --key, --sni and --insecure.",
      .prepare_tls =
          [v](const TlsFlags& tls) { return PrepareSourceTls(v->source_tls, tls, v.get()); },
      .run =
          [v](const Globals& globals) {
            v->cluster = globals.cluster;
            v->yes = globals.yes;
            return Import(*v, &SystemClock());
          },
  };
  command.Add(FlagsForTls("--source-", &v->source_tls));
  return command;
}

}  // namespace kiwi::ctl
