// Parses the commands of a replication stream or an AOF, and replays them in Kiwi.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "ctl/import/comparison.h"
#include "ctl/import/pipeline.h"

struct redisReader;

namespace kiwi::ctl {

// Splits a replication stream or an AOF into commands, and counts the replication offset. Not
// thread-safe.
class CommandReader {
 public:
  CommandReader();

  // Copies the next bytes of the stream.
  void Feed(std::string_view bytes);
  // Stores the next command in *args. Returns false if more bytes are needed, and kCorruption if
  // the stream holds anything but arrays of strings.
  Result<bool> Next(std::vector<std::string>* args);
  // Returns the length of the stream up to the end of the last command that Next returned.
  uint64_t bytes() const { return bytes_; }
  // Returns true if the stream so far ends within a command. Valid after Next has returned false.
  bool within_command() const { return within_command_; }

 private:
  std::string_view Unparsed() const;

  std::unique_ptr<redisReader, void (*)(redisReader*)> reader_;
  bool within_command_ = false;
  uint64_t fed_bytes_ = 0;
  uint64_t bytes_ = 0;
};

// Returns the commands that AppendCommand has encoded.
std::vector<std::vector<std::string>> DecodeCommands(std::string_view bytes);

// Rewrites a replication-only form of a command, which only the source's own replicas accept, into
// an equivalent that Kiwi accepts. Returns false if the command should be skipped because it
// affects no data in Kiwi.
bool TranslateCommand(Command* command);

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
