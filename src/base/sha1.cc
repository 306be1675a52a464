#include "base/sha1.h"

#include <openssl/sha.h>

#include <array>

#include "base/check.h"

namespace kiwi {

std::string Sha1Hex(std::string_view bytes) {
  std::array<unsigned char, SHA_DIGEST_LENGTH> digest;
  const auto* const data = reinterpret_cast<const unsigned char*>(bytes.data());
  KIWI_CHECK(SHA1(data, bytes.size(), digest.data()) != nullptr, "libcrypto provides SHA-1");

  constexpr std::string_view kDigits = "0123456789abcdef";
  std::string hex;
  hex.reserve(2 * digest.size());
  for (const unsigned char byte : digest) {
    hex.push_back(kDigits[byte >> 4]);
    hex.push_back(kDigits[byte & 0xf]);
  }
  return hex;
}

}  // namespace kiwi
