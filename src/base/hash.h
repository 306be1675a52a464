// Hashes and checksums.
#pragma once

#include <cstdint>
#include <string_view>

namespace kiwi {

inline constexpr int kSlotCount = 16384;

// 64-bit XXH3; stable across machines and releases, so it may be stored.
uint64_t Hash64(std::string_view bytes, uint64_t seed);

// The checksum of Kiwi's records, on disk and on the network.
inline uint64_t Checksum64(std::string_view bytes) { return Hash64(bytes, 0); }

// Returns the key's Redis Cluster slot: the CRC16 (XMODEM) of the key or its hash tag, modulo
// 16384. The tag is the text between the first '{' and the next '}', if that is not empty.
// https://redis.io/docs/reference/cluster-spec/#hash-tags
uint16_t KeySlot(std::string_view key);

}  // namespace kiwi
