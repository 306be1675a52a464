// Describes the large arguments of a write, which are logged ahead of it (upload.h), and the form
// in which the command itself is logged.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::request {

struct LargeArgs {
  // Returns null if the command takes no uploads or has no large argument besides its keys. The
  // result points into `args`.
  static std::unique_ptr<LargeArgs> Of(const commands::Command& command, commands::Args args);

  struct Argument {
    size_t place = 0;        // This is the argument's index in the command.
    std::string id;          // Identifies the upload.
    std::string_view bytes;  // Points into the client's input.
  };
  std::vector<Argument> arguments;
  // The command is logged in this form, which refers to the uploads by id.
  std::vector<std::string_view> logged;
  std::vector<std::string> texts;  // Owns the strings that `logged` adds to the arguments.
  std::string error;               // The client gets this error if the upload has failed.
  // Without this, the upload replaces most of each argument by zeros to save memory.
  bool keeps_input = false;
};

}  // namespace kiwi::request
