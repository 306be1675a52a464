// Internal commands that log a write's large arguments in pieces, ahead of the write itself
// (keyspace/uploads.h). Other writes can run between the pieces, and no node has to hold a large
// entry. docs/formats.md describes the commands.
#pragma once

#include <string_view>

namespace kiwi::commands {

inline constexpr std::string_view kUploadCommand = "_upload";           // (id size offset bytes)...
inline constexpr std::string_view kDropUploadCommand = "_upload-drop";  // id
// The arguments are: count (position id)... command. Each (position id) pair stands for an uploaded
// argument, which is left empty in `command`.
inline constexpr std::string_view kWithUploadsCommand = "_with-uploads";

inline constexpr std::string_view kUploadLostError =
    "TRYAGAIN The cluster has not received the whole value; nothing has changed";

}  // namespace kiwi::commands
