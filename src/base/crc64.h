// CRC-64 with the Jones polynomial (reflected, no inversion), which Redis appends to DUMP payloads.
// Kiwi's own records use the faster Checksum64.
#pragma once

#include <cstdint>
#include <string_view>

namespace kiwi {

// `before` is the CRC of the preceding bytes.
uint64_t Crc64Jones(std::string_view bytes, uint64_t before = 0);

}  // namespace kiwi
