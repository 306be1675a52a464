// The log summary is a small file that remembers, outside the log, how far the log has reached and who
// the members are (docs/formats.md). It reveals a log that has lost its end without a trace, and it
// tells a node whose log is damaged where its peers are. It lags behind the log by a few seconds.
#pragma once

#include <cstdint>
#include <string>
#include <tuple>

#include "base/status.h"
#include "raft/core/types.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::datadir {

inline constexpr char kLogSummaryFileName[] = "log-summary";

struct LogSummary {
  uint64_t incarnation = 0;    // It names the log.
  raft::LogIndex durable = 0;  // The entries up to this one were committed and on this disk.
  raft::Membership membership;
  // commands::EncodeUsers, sealed by storage::SealText, or nothing. They guard a node that has lost its data.
  std::string users;
  // The entry at which the users were read. Unlike `durable`, it survives a repair.
  raft::LogIndex users_index = 0;
  raft::Term users_term = 0;

  storage::Binding users_binding() const;
  static auto Fields(auto& s) {
    return std::tie(s.incarnation, s.durable, s.users_index, s.membership, s.users, s.users_term);
  }
  bool operator==(const LogSummary&) const = default;
};

// Returns an empty summary if the file is missing, is damaged or describes another log, because a
// node can do without it.
Result<LogSummary> ReadLogSummary(const std::string& dir, uint64_t incarnation);
// The summary is durable at return. After a crash, either the old or the new one exists.
Status WriteLogSummary(const std::string& dir, const LogSummary& summary);

// Returns kCorruption if the log in `log_path`, which ends at `last`, has lost entries.
Status CheckLogEnd(const LogSummary& summary, const std::string& log_path, raft::LogIndex last);

// Returns `stored` unless it is older than `remembered`, which happens after an old snapshot.
const raft::Membership& NewerMembership(const raft::Membership& stored,
                                        const raft::Membership& remembered);

}  // namespace kiwi::datadir
