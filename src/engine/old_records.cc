#include "engine/old_records.h"

#include <vector>

#include "base/coding.h"
#include "keyspace/old_rules.h"
#include "raft/node/entry_codec.h"

namespace kiwi::engine {
namespace {

// In the name of a `_script` call, the flag 32 announced a barrier of eight bytes, by which nodes
// ordered published messages. The names and numbers in this file are those of the old format.
std::string WithoutBarrier(std::string_view name) {
  constexpr uint8_t kRenames = 8;
  constexpr uint8_t kBarrier = 32;
  std::string result(name);
  if (name.size() < 2 || (name[1] & kBarrier) == 0) return result;
  std::string_view rest = name.substr(2);
  for (int fields = (name[1] & kRenames) != 0 ? 4 : 3; fields > 0; --fields) {
    if (std::string_view field; !GetLengthPrefixed(&rest, &field)) return result;
  }
  result[1] = static_cast<char>(name[1] & ~kBarrier);
  return result.erase(name.size() - rest.size(), sizeof(uint64_t));
}

void AppendTranslatedBody(const raft::CommandRecord& command, std::string* out) {
  std::vector<std::string_view> args = command.args;
  const size_t inner = args[0] == "_once" ? 6 : 0;
  std::string script;
  if (args.size() > inner + 1 && args[inner] == "_script") {
    script = WithoutBarrier(args[inner + 1]);
    args[inner + 1] = script;
  } else if (args[0] == "_config-first" && args.size() == 2) {
    args[0] = "_config-record";
  } else if (args[0] == "_publish" && args.size() == 6) {
    args = {args[1] == "shard" ? "spublish" : "publish", args[2], args[3]};
  } else if (args[0] == "_index-delete") {
    args[0] = {};  // The name of the index, which is only shown.
    args.insert(args.begin(), "_dropindex-dd");
  }
  raft::AppendCommandBody(command.db, args, out);
}

// Each watched key had its own log index. `in` starts after the kind of the record.
bool TranslateTransaction(std::string_view* in, std::string* out) {
  raft::Watches watches;
  uint64_t count = 0;
  if (!GetVarint(in, &count) || count > in->size()) return false;
  watches.keys.resize(count);
  for (raft::WatchedKey& watch : watches.keys) {
    uint8_t existed = 0;
    if (!GetVarint(in, &watch.db) || !GetVarint(in, &watch.since) || !GetFixed(in, &existed) ||
        !GetLengthPrefixed(in, &watch.key)) {
      return false;
    }
    watch.existed = existed != 0;
  }
  if (!GetVarint(in, &count)) return false;
  raft::AppendTransactionHeader(watches, count, out);
  for (raft::CommandRecord command; count > 0; --count) {
    if (!raft::ReadCommandBody(in, &command)) return false;
    AppendTranslatedBody(command, out);
  }
  return true;
}

// Leaves out origins, because the processes that waited for these records have ended.
bool TranslateAll(std::string_view in, bool guarded, std::string* out) {
  for (raft::RecordReader reader; !in.empty();) {
    if (in.front() == static_cast<char>(raft::RecordKind::kTransaction)) {
      in.remove_prefix(1);
      if (!TranslateTransaction(&in, out)) return false;
    } else if (!reader.Next(&in)) {
      return false;
    } else if (reader.kind() == raft::RecordKind::kCommand) {
      out->push_back(static_cast<char>(raft::RecordKind::kCommand));
      AppendTranslatedBody(reader.command(), out);
    } else if (reader.kind() == raft::RecordKind::kGuard) {
      std::string proposal;
      raft::AppendGuard({.user = reader.guard().user, .digest = reader.guard().digest}, &proposal);
      if (guarded || !TranslateAll(in.substr(0, reader.guard().length), true, &proposal))
        return false;
      raft::SealGuard(&proposal);
      out->append(proposal);
      in.remove_prefix(reader.guard().length);
    }
  }
  return true;
}

}  // namespace

std::string_view TranslateRecords(std::string_view records, uint64_t level, std::string* buffer) {
  if (level > keyspace::kLevelOfVersion10) [[likely]]
    return records;
  buffer->clear();
  return TranslateAll(records, /*guarded=*/false, buffer) ? *buffer : records;
}

std::string_view TranslateForInspection(std::string_view records, uint64_t logged_level,
                                        std::string* buffer) {
  if (logged_level > keyspace::kLevelOfVersion11) return records;
  return TranslateRecords(records, keyspace::kLevelOfVersion10, buffer);
}

}  // namespace kiwi::engine
