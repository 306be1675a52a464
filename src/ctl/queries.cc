#include "ctl/queries.h"

#include <algorithm>
#include <cinttypes>
#include <cstdio>
#include <utility>

#include "base/hash.h"
#include "base/numbers.h"

namespace kiwi::ctl {

bool IsError(const client::Value& reply, std::initializer_list<std::string_view> codes) {
  return std::ranges::count(codes, reply.error_code()) > 0;
}

Result<client::Value> Queryable::Ask(uint64_t db, const Command& command) {
  KIWI_ASSIGN_OR_RETURN(Replies replies, AskAll(db, {command}));
  return std::move(replies.front());
}

Status Queryable::TellEachPart(const Command& command) {
  return ForEachPart([&command](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const client::Value reply, part->Ask(0, command));
    if (!reply.error) return {};
    return {StatusCode::kInvalidArgument, "Kiwi refuses " + command[0] + ": " + reply.text};
  });
}

Status Queryable::Scan(uint64_t db,
                       const std::function<Status(const std::vector<std::string>&)>& visit) {
  std::string cursor = "0";
  do {
    KIWI_ASSIGN_OR_RETURN(client::Value page, Ask(db, {"SCAN", cursor, "COUNT", "500"}));
    if (page.items.size() != 2) {
      return {StatusCode::kInvalidArgument, "SCAN was refused: " + page.text};
    }
    cursor = page.items[0].text;
    std::vector<std::string> keys;
    for (client::Value& key : page.items[1].items) keys.push_back(std::move(key.text));
    if (!keys.empty()) KIWI_RETURN_IF_ERROR(visit(keys));
  } while (cursor != "0");
  return {};
}

Result<Replies> AskInDatabase(client::Client* client, uint64_t* selected_db, uint64_t db,
                              const std::vector<Command>& commands) {
  if (db != *selected_db) {
    KIWI_ASSIGN_OR_RETURN(const client::Value reply,
                          client->Command({"SELECT", std::to_string(db)}));
    if (reply.error) return Replies(commands.size(), reply);
    *selected_db = db;
  }
  return client->Commands(commands);
}

std::string InfoField(std::string_view info, std::string_view name) {
  const std::string label = "\n" + std::string(name) + ":";
  const size_t at = info.find(label);
  if (at == std::string_view::npos) return {};
  const std::string_view rest = info.substr(at + label.size());
  return std::string(rest.substr(0, rest.find('\r')));
}

std::string ProcessIdIn(std::string_view info) {
  const std::string own = InfoField(info, "kiwi_run_id");
  return own.empty() ? InfoField(info, "run_id") : own;
}

uint64_t InfoNumber(std::string_view info, std::string_view name) {
  uint64_t number = 0;
  return ParseUint64(InfoField(info, name), &number) ? number : 0;
}

std::map<uint64_t, uint64_t> KeysByDatabase(std::string_view info) {
  std::map<uint64_t, uint64_t> found;
  for (size_t at = info.find("\ndb"); at != std::string::npos; at = info.find("\ndb", at + 1)) {
    const std::string line(info.substr(at + 1, info.find('\r', at) - at));
    uint64_t db = 0;
    uint64_t keys = 0;
    if (std::sscanf(line.c_str(), "db%" SCNu64 ":keys=%" SCNu64, &db, &keys) == 2) found[db] = keys;
  }
  return found;
}

std::string ClusterFingerprint(const client::Value& raft_status) {
  uint64_t sum = Checksum64(raft_status["cluster_id"].text);
  for (const client::Value& member : raft_status["members"].items) {
    sum += Checksum64(member["address"].text);
  }
  return std::to_string(sum);
}

Result<Libraries> FunctionLibraries(Queryable* server, const std::string& who) {
  KIWI_ASSIGN_OR_RETURN(const client::Value list, server->Ask(0, {"FUNCTION", "LIST", "WITHCODE"}));
  if (list.error)
    return Status(StatusCode::kInvalidArgument, who + " refuses FUNCTION LIST: " + list.text);
  Libraries libraries;
  for (const client::Value& library : list.items) {
    libraries[library["library_name"].text] = library["library_code"].text;
  }
  return libraries;
}

}  // namespace kiwi::ctl
