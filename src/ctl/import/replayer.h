// Replays the commands of a replication stream or an AOF in Kiwi.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/redis_commands.h"
#include "base/status.h"
#include "ctl/import/comparison.h"
#include "ctl/import/pipeline.h"

namespace kiwi::ctl {

// Sends commands to Kiwi in order. Not thread-safe.
class Replayer {
 public:
  // Receives the FUNCTION commands, which the replayer does not send itself.
  using FunctionHandler = std::function<Status(const Command&)>;

  // `changed` receives the keys of the commands.
  Replayer(ShardedPipeline* pipeline, FunctionHandler on_function, ChangedKeys* changed)
      : pipeline_(pipeline), on_function_(std::move(on_function)), changed_(changed) {}

  // Sends a command, or buffers it until its transaction is complete.
  Status Add(Command command);
  // Makes Add reject FLUSHALL, FLUSHDB and SWAPDB. Use this if Kiwi also holds the keys of other
  // masters.
  void ProtectDatabases() { protects_databases_ = true; }
  // Starts again in database `db`, and drops an incomplete transaction.
  void Reset(uint64_t db = 0);

  bool in_transaction() const { return request_.commands > 0; }
  uint64_t db() const { return db_; }
  uint64_t commands() const { return commands_; }

 private:
  // Merges the command's slot into request_.
  void NoteSlot(const Command& command);
  // Splits a request that no single shard can execute, and sends its commands separately.
  Status SendApart(const Pipeline::Request& request);

  ShardedPipeline* const pipeline_;
  const FunctionHandler on_function_;
  ChangedKeys* const changed_;
  uint64_t db_ = 0;                           // The source's selected database.
  Pipeline::Request request_{.commands = 0};  // An incomplete transaction.
  bool scattered_ = false;                    // request_ needs SendApart.
  uint64_t commands_ = 0;
  bool protects_databases_ = false;
};

}  // namespace kiwi::ctl
