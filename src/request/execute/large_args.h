// The large arguments of a write, which go into the log ahead of it (upload.h), and the command as it is logged.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::request {

struct LargeArgs {
  // Shorter arguments go into the log with their command.
  static constexpr size_t kBytesMin = size_t{2} << 20;

  // Null if the command has no large argument besides its keys.
  static std::unique_ptr<LargeArgs> Of(const commands::Command& command, commands::Args args);

  struct Argument {
    size_t place = 0;         // in the command
    std::string id;           // of its upload
    std::string_view bytes;   // in the client's input; gone once it is uploaded
    std::string beginning{};  // for those who only show the command
  };
  std::vector<Argument> arguments;
  // The command for the log, which names the uploads.
  std::vector<std::string_view> logged;
  std::vector<std::string> texts;  // what it points to
  std::string error;               // for the client, if the upload has failed
};

}  // namespace kiwi::request
