// `kiwi-ctl check`, `log` and `salvage`, which work on files and never change their source
// (docs/guides/recover.md).
#pragma once

#include <string>

#include "base/status.h"
#include "ctl/offline/stored_data.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// Reads and verifies a whole data directory, backup or archive. The error message has one line for
// each problem found.
Status CheckData(const OfflineSource& source);

struct LogFilter {
  raft::LogIndex from = 0;
  raft::LogIndex to = raft::kNoLimit;
  std::string from_time;  // In UTC. Empty for no limit.
  std::string to_time;
  // Text to search for in a command's arguments or script. Empty matches everything.
  std::string match;
  std::string command;  // The command name to match. Empty matches all commands.
  bool whole = false;   // Do not shorten long arguments.
};

// Prints a line for each command in the log of a data directory, or in an archive. It ends with an
// error if the archive has a gap between `from` and `to`.
Status ListLog(const OfflineSource& source, const LogFilter& filter);

// Loads the checkpoint of `source`, applies its whole log, and writes the result to the new file
// `backup`. That file is created only if a server could load it. Needs as much memory as a server.
// Prints the keys that it drops.
Status Salvage(const OfflineSource& source, bool drop_unloadable_keys, const std::string& backup);

Subcommand CheckSubcommand();
Subcommand LogSubcommand();
Subcommand SalvageSubcommand();

}  // namespace kiwi::ctl
