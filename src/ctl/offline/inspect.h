// `kiwi-ctl check` and `kiwi-ctl log` inspect data offline. They print to standard output, and change nothing.
#pragma once

#include <string>

#include "base/status.h"
#include "ctl/offline/stopped_node.h"

namespace kiwi::ctl {

// Reads all of a data directory, a backup or an archive. The error has a line for each fault.
Status CheckData(const OfflineSource& source);

struct LogFilter {
  raft::LogIndex from = 0;
  raft::LogIndex to = raft::kNoLimit;
  std::string from_time;  // The times are in UTC, and empty for no limit.
  std::string to_time;
  std::string match;    // If this is not empty, only commands that TextSearch finds are shown.
  std::string command;  // If this is empty, all commands are shown.
  bool whole = false;   // Long arguments are not shortened.
};

// Prints a line for each command in the log of a data directory, or in an archive. It ends with an error if the
// archive has a gap between `from` and `to`.
Status ListLog(const OfflineSource& source, const LogFilter& filter);

}  // namespace kiwi::ctl
