#include "ctl/import.h"

#include <atomic>
#include <csignal>

#include "ctl/import_files.h"
#include "ctl/import_server.h"

namespace kiwi::ctl {
namespace {

std::atomic<bool> stop_requested{false};

// The first signal asks to stop; a second one ends the program. A closed terminal asks as well, unless nohup says
// otherwise.
void StopOnSignals() {
  struct sigaction action = {};
  action.sa_handler = [](int) { stop_requested = true; };
  action.sa_flags = static_cast<int>(SA_RESETHAND);
  for (const int signal : {SIGINT, SIGTERM, SIGHUP}) {
    struct sigaction before = {};
    sigaction(signal, nullptr, &before);
    if (before.sa_handler != SIG_IGN) sigaction(signal, &action, nullptr);
  }
  std::signal(SIGPIPE, SIG_IGN);
}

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
    return ServerImport(options, address, &stop_requested, target, report, clock).Run();
  }
  if (options.follow || options.cutover) {
    return {StatusCode::kInvalidArgument,
            "--follow and --cutover need a running server, redis://host:port"};
  }
  const Status status = ImportFiles(options, target, report);
  const Status ended = target->End();
  return status.ok() ? ended : status;
}

}  // namespace

int Import(const ImportOptions& options, Clock* clock) {
  StopOnSignals();
  ImportReport report(options.keep_going);
  ImportTarget target(options, &stop_requested, &report, clock);
  const Status status = RunImport(options, &target, &report, clock);
  if (target.begun()) target.Summarize();
  if (status.ok()) {
    target.CloseJournal();
    return report.missing() == 0 ? 0 : 1;
  }
  ImportReport::Say(
      (target.begun() || options.finish ? "the import is not complete: " : "Kiwi is unchanged: ") +
      std::string(status.message()));
  return status.code() == StatusCode::kAborted ? 2 : 1;
}

}  // namespace kiwi::ctl
