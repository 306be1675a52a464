// Parses the commands that Redis and Valkey write to a replication stream or an AOF, and translates
// what only their own replicas understand.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

struct redisReader;

namespace kiwi::backup {

using RedisCommand = std::vector<std::string>;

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
bool TranslateCommand(RedisCommand* command);

// Redis 8.8 and later store JSON documents as CBOR, which RESTORE refuses.
// If the RDB encoding `body` holds a document that json::TextOfCbor accepts, returns the encoding
// with text. Otherwise returns nullopt.
std::optional<std::string> ConvertDocument(std::string_view body);
// Does the same for a DUMP payload, in place.
void ConvertDocumentPayload(std::string* payload);

}  // namespace kiwi::backup
