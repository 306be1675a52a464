// Internal commands that send the large arguments of a write through the log ahead of it, in pieces
// (keyspace/uploads.h). Other writes run between two pieces, and no node has to hold a large entry.
// docs/formats.md describes the commands.
#pragma once

#include <string_view>

#include "commands/core/command.h"

namespace kiwi::commands {

inline constexpr std::string_view kUploadCommand = "_upload";           // id size offset bytes
inline constexpr std::string_view kDropUploadCommand = "_upload-drop";  // id
// count (position id)... command. The command's arguments at these positions are empty.
inline constexpr std::string_view kWithUploadsCommand = "_with-uploads";

inline constexpr std::string_view kUploadLostError =
    "TRYAGAIN The cluster has not received the whole value; nothing has changed";

// Returns true if the command's arguments may be uploaded, except for its keys.
bool TakesUploads(const Command& command);

}  // namespace kiwi::commands
