// Takes log entries apart into their commands, and describes these for people.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "raft/core/storage.h"
#include "raft/node/entry_codec.h"

namespace kiwi::ctl {

// The views point into the entry.
struct LoggedCommand {
  raft::RecordPosition position;  // The commands of a transaction share it.
  raft::Term term = 0;
  int64_t unix_ms = 0;
  uint64_t feature_level = 0;
  std::string_view user;  // It is empty for the server's own writes.
  bool in_transaction = false;
  uint64_t db = 0;
  raft::ArgSpan args;
};

// Visits the entries from `first` to `last` that the log has, until `visit` returns an error.
Status ForEachEntry(const raft::LogReader& log, raft::LogIndex first, raft::LogIndex last,
                    FunctionRef<Status(const raft::Entry&)> visit);
// Visits the entry's commands, until `visit` returns an error. Errors name the entry.
Status ForEachCommand(const raft::Entry& entry, FunctionRef<Status(const LoggedCommand&)> visit);

// Returns one line, without passwords or their hashes. Unless `whole` is set, long or many arguments are
// shortened.
std::string DescribeCommand(const LoggedCommand& command, bool whole = false);
// Returns true if the command, or the one that it wraps, has this name in any case. Each name of a script
// call, such as EVAL, matches all script calls, because the log has one form for them.
bool HasName(const LoggedCommand& command, std::string_view name);

}  // namespace kiwi::ctl
