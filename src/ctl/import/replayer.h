// Sends the commands of a replication stream or an AOF to Kiwi, in order and with held expiry times.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "ctl/import/dispatcher.h"
#include "ctl/import/import_report.h"

namespace kiwi::ctl {

// Rewrites a command that only the source's own replicas accept into one with the same effect in
// Kiwi. Returns false if the command concerns nothing that Kiwi stores.
bool TranslateCommand(Command* command);

// One thread.
class Replayer {
 public:
  Replayer(Dispatcher* pipeline, ImportReport* report, Clock* clock)
      : pipeline_(pipeline), report_(report), clock_(clock) {}

  // Sends a command, or keeps it until its transaction is complete. `position` is where the command
  // ends; see Pipeline::position.
  Status Add(Command command, uint64_t position = 0);
  // Makes Add fail at a command that empties or swaps databases, because they hold keys of others.
  void ProtectDatabases() { protects_databases_ = true; }
  // Makes Add leave out FUNCTION commands, because they come from another master of the same cluster.
  void SkipFunctions() { skips_functions_ = true; }
  // Starts again in database 0, and drops an incomplete transaction.
  void Reset();

  bool in_transaction() const { return request_.commands > 0; }
  uint64_t commands() const { return commands_; }

 private:
  // Notes the slot of a command of request_.
  void NoteSlot(const Command& command);
  // Sends the commands of a request that no single shard can execute.
  Status SendApart(const Pipeline::Request& request);

  Dispatcher* const pipeline_;
  ImportReport* const report_;
  Clock* const clock_;
  uint64_t db_ = 0;                           // The source has selected this database.
  Pipeline::Request request_{.commands = 0};  // This holds an incomplete transaction.
  bool scattered_ = false;                    // request_ needs SendApart.
  uint64_t commands_ = 0;
  bool protects_databases_ = false;
  bool skips_functions_ = false;
};

}  // namespace kiwi::ctl
