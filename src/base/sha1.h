// SHA-1 from libcrypto. Kiwi uses it to name scripts, not for security.
#pragma once

#include <string>
#include <string_view>

namespace kiwi {

// Returns the digest as 40 lower-case hex digits.
std::string Sha1Hex(std::string_view bytes);

}  // namespace kiwi
