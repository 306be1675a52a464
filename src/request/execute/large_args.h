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
    size_t place = 0;        // The argument's index in the command.
    std::string id;          // The id of the upload.
    std::string_view bytes;  // Points into the client's input.
  };
  std::vector<Argument> arguments;
  // The logged form of the command, which refers to the uploads by id.
  std::vector<std::string_view> logged;
  std::vector<std::string> texts;  // The strings that `logged` adds to the arguments.
  std::string error;               // The error reply if the upload has failed.
  // If false, the upload releases most of each argument's pages, which then read as zeros.
  bool keeps_input = false;
};

}  // namespace kiwi::request
