#include "ctl/subcommand.h"

#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <fstream>

#include "base/log.h"
#include "ctl/output.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

Flag Switch(std::string name, bool* variable, std::string help) {
  return Option(std::move(name), variable, "", std::move(help));
}

Flag Option(std::string name, Flag::Variable variable, std::string syntax, std::string help) {
  return {.name = std::move(name),
          .variable = variable,
          .syntax = std::move(syntax),
          .help = std::move(help)};
}

Flag Argument(std::string name, Flag::Variable variable, std::string help, std::string syntax) {
  return Option(std::move(name), variable, std::move(syntax), std::move(help));
}

std::vector<Flag> FlagsForTls(const std::string& prefix, TlsFlags* tls) {
  const auto option = [&](const char* name, std::string* value, const char* syntax,
                          const char* help) {
    return Option(prefix + name, value, syntax, help).LastWins();
  };
  return {
      option("cacert", &tls->cacert, "FILE", "Trust these CAs instead of the system's"),
      option("cert", &tls->cert, "FILE", "Present this client certificate"),
      option("key", &tls->key, "FILE",
             "Private key for the certificate (password: $KIWI_CTL_KEY_PASS)"),
      option("sni", &tls->sni, "NAME", "Expect this name in certificates instead of the host"),
      Switch(prefix + "insecure", &tls->insecure, "Accept any certificate; only for tests"),
  };
}

Flag KeyFileFlag(storage::KeySource* source, std::string help) {
  return Option("--key-file", &source->file, "FILE", std::move(help));
}

Flag KeyCommandFlag(storage::KeySource* source) {
  return Option("--key-command", &source->command, "COMMAND", "A command that prints those keys");
}

int WithKeys(storage::KeySource source, FunctionRef<int(const MasterKeys&)> action) {
  const char* const file = std::getenv("KIWI_KEY_FILE");
  if (source.empty() && file != nullptr) source.file = file;
  const auto keys = storage::Keyring::Load(source);
  return keys.ok() ? action(*keys) : Fail(keys.status().message());
}

int RunOffline(FunctionRef<Status()> command) {
  LogLevels levels;
  levels.fill(LogLevel::kWarn);
  SetLogLevels(levels);
  // Ignore SIGPIPE (as from `| head`), so that the temporary copy of the log is still removed.
  std::signal(SIGPIPE, SIG_IGN);
  const Status status = command();
  std::fflush(stdout);
  return ExitCode(status);
}

void VolunteerForOomKiller() { std::ofstream("/proc/self/oom_score_adj") << 1000; }

std::string SiblingServer() {
  return storage::ParentPath(storage::CanonicalPath("/proc/self/exe")) + "/kiwi-server";
}

}  // namespace kiwi::ctl
