// Inspects replies that are already encoded.
#pragma once

#include <string_view>

namespace kiwi::protocol {

// Returns true if `bytes` are exactly one reply in this protocol version. Use it on untrusted bytes
// before sending them, so that the client stays in step with its requests. Pushes and attributes
// are not replies. Takes linear time.
bool IsOneReply(std::string_view bytes, int resp_version);

// Returns the text of an error reply, or an empty string for any other reply.
inline std::string_view ErrorOf(std::string_view reply) {
  return reply.starts_with('-') ? reply.substr(1, reply.find('\r') - 1) : std::string_view();
}

}  // namespace kiwi::protocol
