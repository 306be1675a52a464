// How messages look on the wire (docs/formats.md). Each begins with its version and ends with a
// checksum. The decoder believes no length and no count, and refuses an unknown version by name.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::raft {

// Appends one message to *out.
void EncodeMessage(const Message& message, std::string* out);
// `bytes` is exactly one message. kSerialization: a version newer than this program's;
// kCorruption: anything else that is wrong. Payloads are copied.
Result<Message> DecodeMessage(std::string_view bytes);

}  // namespace kiwi::raft
