#include "request/apply/logged_users.h"

#include <string_view>

#include "acl/writes.h"
#include "commands/cluster/shared_state.h"
#include "raft/node/entry_codec.h"
#include "request/apply/applier.h"

namespace kiwi::request {
namespace {

constexpr uint64_t kLogPieceBytes = 1 << 20;

void ApplyIfAboutUsers(commands::Args args, keyspace::Records& records) {
  std::string unused;
  protocol::ReplyWriter reply(&unused, 2);
  acl::ApplyUsersCommand(records, args, reply);
  commands::CopySharedUsers(records, args);
}

Status ApplyUsersOfEntry(const raft::Entry& entry, keyspace::Records& records) {
  std::string_view in = entry.bytes();
  if (entry.type != raft::EntryType::kNormal || in.empty()) return {};
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&in, &envelope));
  raft::RecordReader reader;
  while (reader.Next(&in)) {
    // The guard of a change of users demands no version of the slot states.
    if (reader.kind() == raft::RecordKind::kGuard &&
        !GuardHolds(reader.guard(), records, /*slots_version=*/0)) {
      in.remove_prefix(reader.guard().length);
    } else if (reader.kind() == raft::RecordKind::kCommand) {
      ApplyIfAboutUsers(reader.command().args, records);
    }
  }
  return reader.status();
}

}  // namespace

void ApplyUserChange(const std::vector<std::string>& command, keyspace::Records& records) {
  ApplyIfAboutUsers(std::vector<std::string_view>(command.begin(), command.end()), records);
}

Status ApplyUserChanges(const raft::LogReader& log, raft::LogIndex next,
                        keyspace::Records& records) {
  for (const raft::LogIndex end = log.LastIndex() + 1; next < end;) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<raft::Entry> entries,
                          log.Entries(next, end, kLogPieceBytes));
    for (const raft::Entry& entry : entries)
      KIWI_RETURN_IF_ERROR(ApplyUsersOfEntry(entry, records));
    next += entries.size();
  }
  return {};
}

}  // namespace kiwi::request
