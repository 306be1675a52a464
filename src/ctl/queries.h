// Queries to Kiwi or to the source of an import, and parsers for their replies.
#pragma once

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "net/client/client.h"

namespace kiwi::ctl {

using Command = std::vector<std::string>;
using Replies = std::vector<client::Value>;

// Returns true if `reply` is an error with one of these codes.
bool IsError(const client::Value& reply, std::initializer_list<std::string_view> codes);

// A server or a cluster to which commands can be sent. The commands must be idempotent, because an
// implementation may send them twice. Not thread-safe.
class Queryable {
 public:
  virtual ~Queryable() = default;

  // Returns one reply for each command. Error replies do not fail the call.
  virtual Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) = 0;
  Result<client::Value> Ask(uint64_t db, const Command& command);

  // Calls `visit` with each server that holds a part of the keyspace, such as each shard. Use this
  // for commands like INFO and SCAN, which cover only the server that runs them.
  using PartVisitor = std::function<Status(Queryable* part)>;
  virtual Status ForEachPart(const PartVisitor& visit) { return visit(this); }
  // Sends a keyless command to each server that ForEachPart visits. An error reply becomes
  // kInvalidArgument.
  Status TellEachPart(const Command& command);

  // Calls `visit` with the keys of a database, a page at a time. A key may appear twice.
  Status Scan(uint64_t db, const std::function<Status(const std::vector<std::string>&)>& visit);
};

// Runs `commands` in database `db`. *selected_db tracks the database that the connection has
// currently selected. If the server refuses to select `db`, that error is returned as the reply to
// every command.
Result<Replies> AskInDatabase(client::Client* client, uint64_t* selected_db, uint64_t db,
                              const std::vector<Command>& commands);

// Returns the value of a field of INFO, or an empty string.
std::string InfoField(std::string_view info, std::string_view name);
// Returns the value of a numeric field of INFO, or 0.
uint64_t InfoNumber(std::string_view info, std::string_view name);
// Returns the id of the process that sent this reply to INFO, which changes at a restart. That is
// run_id, except on Kiwi, whose nodes may share their run_id. Empty if the server has no such id.
std::string ProcessIdIn(std::string_view info);
// Returns the number of keys in each database that INFO lists.
std::map<uint64_t, uint64_t> KeysByDatabase(std::string_view info);

// Returns a string that identifies the cluster or shard that sent this RAFT.STATUS reply. The
// string changes when the membership changes. The cluster id alone is not enough, because all
// shards share it.
std::string ClusterFingerprint(const client::Value& raft_status);

using Libraries = std::map<std::string, std::string>;  // Source code by name.
// Returns the server's function libraries, or kInvalidArgument if it refuses FUNCTION LIST or does
// not know it. `who` names the server in that error.
Result<Libraries> FunctionLibraries(Queryable* server, const std::string& who);

}  // namespace kiwi::ctl
