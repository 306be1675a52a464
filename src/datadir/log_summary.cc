#include "datadir/log_summary.h"

#include "base/coding.h"
#include "datadir/data_label.h"
#include "datadir/small_file.h"
#include "raft/core/codec.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

constexpr SmallFileFormat kSummaryFormat{.name = "log summary", .magic = "KIWI-SUM"};

Result<LogSummary> ReadAnySummary(const std::string& dir) {
  KIWI_ASSIGN_OR_RETURN(const std::optional<std::string> bytes,
                        ReadSmallFile(dir + "/" + kLogSummaryFileName));
  LogSummary summary;
  if (!bytes) return summary;
  KIWI_ASSIGN_OR_RETURN(std::string_view body, kSummaryFormat.Unwrap(*bytes));
  if (!GetFixed(&body, &summary.incarnation) || !GetVarint(&body, &summary.durable)) {
    return kSummaryFormat.Damaged();
  }
  KIWI_ASSIGN_OR_RETURN(summary.membership, raft::DecodeMembership(&body));
  summary.users = body;
  return summary;
}

}  // namespace

storage::Binding LogSummary::users_binding() const {
  return {storage::FileRole::kUsers, OwnerOf(incarnation)};
}

Result<LogSummary> ReadLogSummary(const std::string& dir, uint64_t incarnation) {
  Result<LogSummary> summary = ReadAnySummary(dir);
  const bool useless = summary.ok() ? summary->incarnation != incarnation
                                    : summary.status().code() == StatusCode::kCorruption;
  if (useless) return LogSummary{.incarnation = incarnation};
  return summary;
}

Status WriteLogSummary(const std::string& dir, const LogSummary& summary) {
  std::string body;
  PutFixed(&body, summary.incarnation);
  PutVarint(&body, summary.durable);
  raft::EncodeMembership(summary.membership, &body);
  body += summary.users;
  return storage::ReplaceFile(dir + "/" + kLogSummaryFileName, kSummaryFormat.Wrap(body));
}

Status CheckLogEnd(const LogSummary& summary, const std::string& log_path, raft::LogIndex last) {
  if (last >= summary.durable) return {};
  return {StatusCode::kCorruption, "the log in " + log_path + " ends at index " +
                                       std::to_string(last) + ", but it had reached " +
                                       std::to_string(summary.durable)};
}

const raft::Membership& NewerMembership(const raft::Membership& stored,
                                        const raft::Membership& remembered) {
  const bool older = stored.cluster_id == remembered.cluster_id && stored.index < remembered.index;
  return older ? remembered : stored;
}

}  // namespace kiwi::datadir
