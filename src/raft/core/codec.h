// Wire format of Raft messages (docs/formats.md). A message starts with a version and ends with a
// checksum. The decoder validates every length and count.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::raft {

// Appends one message to *out.
void EncodeMessage(const Message& message, std::string* out);
// Decodes exactly one message, and copies its payloads. Returns kSerialization for an unknown
// format version, and kCorruption for any other defect.
Result<Message> DecodeMessage(std::string_view bytes);

}  // namespace kiwi::raft
