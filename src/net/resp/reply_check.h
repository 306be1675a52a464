// Inspects replies that are already encoded.
#pragma once

#include <string_view>

namespace kiwi::resp {

// Returns true if `bytes` hold exactly one reply in the given protocol version; pushes and
// attributes are not replies. Use this to check untrusted bytes before sending them, because
// malformed or extra replies would make the client match later replies to the wrong requests. Takes
// linear time.
bool IsOneReply(std::string_view bytes, int resp_version);

// Returns the text of an error reply, or an empty string for any other reply.
inline std::string_view ErrorOf(std::string_view reply) {
  return reply.starts_with('-') ? reply.substr(1, reply.find('\r') - 1) : std::string_view();
}

// Returns the code of an error, which is its first word, such as "NOPERM".
constexpr std::string_view ErrorCode(std::string_view error) {
  return error.substr(0, error.find(' '));
}

// Returns an error's text without the generic code "ERR". Any other code stays.
constexpr std::string_view WithoutErrPrefix(std::string_view error) {
  return error.starts_with("ERR ") ? error.substr(4) : error;
}

}  // namespace kiwi::resp
