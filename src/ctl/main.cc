// Lists the global flags and the subcommands of kiwi-ctl.
#include <sys/stat.h>

#include <cctype>
#include <string>
#include <utility>
#include <vector>

#include "ctl/archiver.h"
#include "ctl/backup.h"
#include "ctl/command_line.h"
#include "ctl/completion.h"
#include "ctl/configure.h"
#include "ctl/forwarder.h"
#include "ctl/global_flags.h"
#include "ctl/import/import.h"
#include "ctl/keys.h"
#include "ctl/local_cluster.h"
#include "ctl/offline/commands.h"
#include "ctl/ok_to_stop.h"
#include "ctl/recovery/addresses.h"
#include "ctl/recovery/membership.h"
#include "ctl/recovery/recover.h"
#include "ctl/restore_keys.h"
#include "ctl/shards/resharding.h"
#include "ctl/status.h"
#include "ctl/subcommand.h"
#include "ctl/top.h"
#include "server/tables.h"

namespace kiwi::ctl {
namespace {

constexpr char kHelpFooter[] =
    "Run kiwi-ctl SUBCOMMAND --help for its arguments. Flags may appear in any position.\n"
    "The flags above, except --yes, can be set in the environment: KIWI_CTL_NODE, KIWI_CTL_TLS=1, "
    "...\n"
    "Exit codes: 0 success, 1 refused, 2 outcome unknown (the command may have taken effect).";

// Returns a name such as KIWI_CTL_PASSWORD_FILE for --password-file.
std::string EnvironmentName(const Flag& flag) {
  std::string name = "KIWI_CTL_";
  for (const char c : flag.long_name().substr(2))
    name += c == '-' ? '_' : static_cast<char>(std::toupper(c));
  return name;
}

void AddGlobalFlags(GlobalFlags* v, Subcommand* program) {
  program->Add({
      Option("--node", &v->nodes, "HOST[:PORT]",
             "Any member, or its redis[s]:// URL (default 127.0.0.1:6379); may be repeated")
          .CommaSeparated()
          .Repeatable(),
      Option("--user", &v->user, "NAME", "Log in as this ACL user").LastWins(),
      Option("-a,--password", &v->password, "PASSWORD",
             "Prefer --password-file, or set KIWI_CTL_PASSWORD or REDISCLI_AUTH")
          .LastWins(),
      Option("--password-file", &v->password_file, "FILE", "Read the password from this file")
          .LastWins(),
      Switch("--tls", &v->use_tls, "Connect to Kiwi with TLS"),
  });
  program->Add(FlagsForTls("--", &v->tls));
  program->Add({
      Option("--timeout", &v->timeout_s, "SECONDS",
             "How long to retry while no node accepts a command (default 30)")
          .Range(1, 86'400)
          .LastWins(),
      Option("--tier-memory", &v->tier_memory, "SIZE",
             "When loading data, move values beyond this size to --tier-dir")
          .LastWins(),
      Option("--tier-dir", &v->tier_dir, "DIR", "An empty directory for those values").LastWins(),
      Switch("--json", &v->json, "Print JSON objects, one per line; the last is the result"),
  });
  for (Flag& flag : program->flags) {
    // FindPassword reads the variable of --password.
    if (flag.long_name() != "--password") flag.environment_name = EnvironmentName(flag);
  }
  // --yes gets no environment variable, which would silently confirm every command.
  program->Add({
      Switch("-y,--yes", &v->yes, "Do not ask before deleting data or lowering redundancy"),
      Switch("--version", &v->version, "Print the version and exit"),
  });
}

void AddSubcommands(Subcommand* program) {
  const auto list = [program](const char* heading, std::vector<Subcommand> commands) {
    for (Subcommand& command : commands) {
      command.heading = heading;
      program->subcommands.push_back(std::move(command));
    }
  };
  list("Start a cluster", {ClusterSubcommand(), CreateSubcommand(), ImportSubcommand()});
  list("Inspect a cluster", {StatusSubcommand(), TopSubcommand(), TraceSubcommand()});
  list("Maintain nodes",
       {ConfigSubcommand(), OkToStopSubcommand(), TransferSubcommand(), CheckpointSubcommand()});
  list("Change the members", {AddSubcommand(), JoinSubcommand(), PromoteSubcommand(),
                              RemoveSubcommand(), ReplaceSubcommand(), AddressSubcommand()});
  list("Manage shards", {ShardSubcommand(), RebalanceSubcommand()});
  list("Back up and restore", {BackupSubcommand(), ArchiveSubcommand(), RestoreSubcommand(),
                               CheckSubcommand(), LogSubcommand()});
  list("Repair after a failure", {RecoverSubcommand(), SalvageSubcommand(), UnbanSubcommand()});
  list("Manage users and encryption keys",
       {LoadUsersSubcommand(), KeySubcommand(), RotateKeySubcommand()});
  list("Rehearse failures", {FaultSubcommand()});
  list("Set up your shell", {CompletionSubcommand(program)});
}

}  // namespace
}  // namespace kiwi::ctl

int main(int argc, char** argv) {
  umask(S_IRWXG | S_IRWXO);  // Keep new files private, because they hold data or encryption keys.
  kiwi::server::InstallTables();
  kiwi::ctl::GlobalFlags flags;
  kiwi::ctl::Subcommand program{
      .name = "kiwi-ctl",
      .description = "Operate a Kiwi cluster. kiwi-ctl finds the leader from any member.",
      .footer = kiwi::ctl::kHelpFooter};
  kiwi::ctl::AddGlobalFlags(&flags, &program);
  kiwi::ctl::AddSubcommands(&program);
  return kiwi::ctl::RunCommandLine(program, flags, {argv + 1, argv + argc});
}
