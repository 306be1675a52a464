#include "ctl/offline/logged_command.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <vector>

#include "acl/users.h"
#include "backup/target.h"
#include "base/split_args.h"
#include "base/text.h"
#include "commands/core/redact.h"
#include "request/bans.h"
#include "scripting/script_call.h"

namespace kiwi::ctl {
namespace {

constexpr uint64_t kReadBytes = 4 << 20;
constexpr size_t kShownArgsMax = 16;
constexpr size_t kShownArgBytesMax = 64;

// Visits the commands of the record at which `reader` stands.
Status VisitRecord(const raft::RecordReader& reader, LoggedCommand command,
                   FunctionRef<Status(const LoggedCommand&)> visit) {
  command.in_transaction = reader.kind() == raft::RecordKind::kTransaction;
  const raft::TransactionRecord& transaction = reader.transaction();
  const std::span<const raft::CommandRecord> records =
      command.in_transaction ? std::span(transaction.commands).first(transaction.command_count)
                             : std::span(&reader.command(), 1);
  for (const raft::CommandRecord& record : records) {
    command.db = record.db;
    command.args = record.args;
    KIWI_RETURN_IF_ERROR(visit(command));
  }
  return {};
}

Status VisitCommands(const raft::Entry& entry, FunctionRef<Status(const LoggedCommand&)> visit) {
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&in, &envelope));
  LoggedCommand command;
  command.position.index = entry.index;
  command.term = entry.term;
  command.unix_ms = backup::UnixMs(envelope.time);
  command.feature_level = envelope.feature_level;

  raft::RecordReader reader;
  size_t unguarded_bytes = 0;  // This many bytes lie behind the records of the last guard.
  while (reader.Next(&in)) {
    if (reader.kind() == raft::RecordKind::kGuard) {
      command.user = reader.guard().user;
      unguarded_bytes = in.size() - reader.guard().length;
    } else if (reader.kind() != raft::RecordKind::kOrigin) {
      KIWI_RETURN_IF_ERROR(VisitRecord(reader, command, visit));
      ++command.position.record;
    }
    if (in.size() <= unguarded_bytes) command.user = {};
  }
  return reader.status();
}

std::vector<std::string_view> WithoutSecrets(raft::ArgSpan args) {
  // The rules and records of users hold the hashes of their passwords.
  if (args[0].starts_with(acl::kUsersCommandPrefix) && args[0] != acl::kDeleteUsersCommand &&
      args.size() > 2) {
    return {args[0], args[1], "(redacted)"};
  }
  const commands::Command* const known = commands::CommandTable::Get().Find(args);
  if (known == nullptr) return {args.begin(), args.end()};
  return commands::RedactedArgs(*known, args);
}

}  // namespace

Status ForEachEntry(const raft::LogReader& log, raft::LogIndex first, raft::LogIndex last,
                    FunctionRef<Status(const raft::Entry&)> visit) {
  const raft::LogIndex end = std::min(last, log.LastIndex()) + 1;
  for (raft::LogIndex next = std::max(first, log.FirstIndex()); next < end;) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<raft::Entry> entries,
                          log.Entries(next, end, kReadBytes));
    for (const raft::Entry& entry : entries) KIWI_RETURN_IF_ERROR(visit(entry));
    next += entries.size();
  }
  return {};
}

Status ForEachCommand(const raft::Entry& entry, FunctionRef<Status(const LoggedCommand&)> visit) {
  if (entry.type != raft::EntryType::kNormal || entry.bytes().empty()) return {};
  const Status status = VisitCommands(entry, visit);
  return status.ok() ? status : status.WithContext(fmt::format("entry {}", entry.index));
}

std::string DescribeCommand(const LoggedCommand& command, bool whole) {
  std::string line =
      fmt::format("{}:{} term={} time={} user={} db={}{}", command.position.index,
                  command.position.record, command.term, backup::FormatUtc(command.unix_ms),
                  command.user.empty() ? "(server)" : QuoteArg(command.user), command.db,
                  command.in_transaction ? " (exec)" : "");
  const std::vector<std::string_view> args = WithoutSecrets(command.args);
  const size_t count = whole ? args.size() : std::min(args.size(), kShownArgsMax);
  for (const std::string_view arg : std::span(args).first(count)) {
    const std::string_view shown = whole ? arg : arg.substr(0, kShownArgBytesMax);
    line += " " + QuoteArg(shown);
    if (shown.size() < arg.size()) line += fmt::format("...({} bytes)", arg.size());
  }
  if (count < args.size()) line += fmt::format(" ...({} arguments)", args.size() - 1);
  return line;
}

bool HasName(const LoggedCommand& command, std::string_view name) {
  const std::string_view inner = commands::InnerArgs(command.args)[0];
  const std::string lower = AsciiLower(name);
  if (AsciiLower(command.args[0]) == lower || AsciiLower(inner) == lower) return true;
  if (inner != commands::kLoggedScript) return false;
  const commands::Command* const named = commands::CommandTable::Get().FindByName(name);
  return named != nullptr && named->Is(commands::kScript);
}

}  // namespace kiwi::ctl
