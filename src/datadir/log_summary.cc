#include "datadir/log_summary.h"

#include "datadir/small_file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

constexpr SmallFileFormat kSummaryFormat{.name = "log summary", .magic = "KIWI-SUM"};

}  // namespace

storage::Binding LogSummary::users_binding() const {
  return {storage::FileRole::kUsers, incarnation};
}

Result<LogSummary> ReadLogSummary(const std::string& dir, uint64_t incarnation) {
  const auto read = kSummaryFormat.Read<LogSummary>(dir + "/" + kLogSummaryFileName);
  if (!read.ok() && read.status().code() != StatusCode::kCorruption) return read.status();
  const std::optional<LogSummary> summary = read.ok() ? *read : std::nullopt;
  if (summary && summary->incarnation == incarnation) return *summary;
  return LogSummary{.incarnation = incarnation};
}

Status WriteLogSummary(const std::string& dir, const LogSummary& summary) {
  return storage::ReplaceFile(dir + "/" + kLogSummaryFileName, kSummaryFormat.Pack(summary));
}

Status CheckLogEnd(const LogSummary& summary, const std::string& log_path, raft::LogIndex last) {
  if (last >= summary.durable) return {};
  return {StatusCode::kCorruption, "the log in " + log_path + " ends at index " +
                                       std::to_string(last) + ", but it had reached " +
                                       std::to_string(summary.durable)};
}

const raft::Membership& NewerMembership(const raft::Membership& stored,
                                        const raft::Membership& remembered) {
  const bool older = stored.generation == remembered.generation && stored.index < remembered.index;
  return older ? remembered : stored;
}

}  // namespace kiwi::datadir
