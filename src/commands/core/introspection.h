// COMMAND, which describes the command table to clients and to redis-cli.
#pragma once

#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

// Describes one argument for COMMAND DOCS. The string views point to constants.
struct ArgumentDoc {
  std::string_view name;
  std::string_view type;   // "key", "integer", "pure-token", "oneof", "block" and so on.
  std::string_view token;  // The word that precedes the argument, if any.
  bool optional = false;
  bool multiple = false;
  bool multiple_token = false;     // The token is repeated with each value.
  std::vector<ArgumentDoc> parts;  // Only for a block or a oneof.
};

// Parses a CommandDocs::syntax, which must outlive the result.
std::vector<ArgumentDoc> ParseSyntax(std::string_view syntax);

// Returns false for internal commands, which only the server may propose, and for commands hidden
// by rename-command.
bool IsPublic(const Command& command);

}  // namespace kiwi::commands
