#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace kiwi::storage {

// Identifies a master key without revealing it: the first 8 bytes of the SHA-256 of its lower-case
// hex digits.
using KeyId = uint64_t;
// The id of "none", which stands for unencrypted data.
inline constexpr KeyId kNoKey = 0;

// Returns 16 hexadecimal digits, or "none".
std::string KeyName(KeyId id);
// Returns the names, separated by commas.
std::string KeyNames(const std::vector<KeyId>& ids);

}  // namespace kiwi::storage
