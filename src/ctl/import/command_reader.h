// Splits a replication stream or an AOF into commands with hiredis's reader, and counts the replication offset.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

struct redisReader;

namespace kiwi::ctl {

class CommandReader {
 public:
  CommandReader();

  // Copies the next bytes of the stream.
  void Feed(std::string_view bytes);
  // Stores the next command in *args. Returns false if more bytes are needed, and kCorruption if the stream
  // holds anything but arrays of strings.
  Result<bool> Next(std::vector<std::string>* args);
  // Returns the length of the stream up to the end of the last command that Next returned.
  uint64_t bytes() const { return bytes_; }
  // After Next has returned false, returns true if a part of a command has been fed.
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

}  // namespace kiwi::ctl
