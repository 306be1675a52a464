// Hashes and checksums.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/random.h"

namespace kiwi {

// --- XXH3 and hash slots ---

inline constexpr int kSlotCount = 16384;

// 64-bit XXH3; stable across machines and releases, so it may be stored.
uint64_t Hash64(std::string_view bytes, uint64_t seed);

// 128-bit XXH3 without a seed. The low half comes first.
std::array<uint64_t, 2> Hash128(std::string_view bytes);

// The checksum of Kiwi's records, on disk and on the network.
inline uint64_t Checksum64(std::string_view bytes) { return Hash64(bytes, 0); }

// Returns the key's Redis Cluster slot: the CRC16 (XMODEM) of the key or its hash tag, modulo
// 16384. The tag is the text between the first '{' and the next '}', if that is not empty.
// https://redis.io/docs/reference/cluster-spec/#hash-tags
uint16_t KeySlot(std::string_view key);

// Hashes client-chosen strings for hash tables. The seed differs between processes, so no reply or
// replicated change may depend on such a table's iteration order.
struct StringHash {
  using is_transparent = void;
  size_t operator()(std::string_view text) const {
    static const uint64_t seed = EntropySeed();  // defeats hash flooding
    return Hash64(text, seed);
  }
};

// --- CRC-32C ---
//
// Castagnoli, from ISA-L. It protects sectors, Raft frames, small metadata files, and the log
// files of RocksDB and LevelDB.

// Extends `crc`, the checksum of all preceding data, with `bytes`. Pass 0 for the first piece.
uint32_t ExtendCrc32c(uint32_t crc, std::string_view bytes);

// --- CRC-64 ---
//
// CRC-64 with the Jones polynomial (reflected, no inversion), which Redis appends to DUMP payloads.
// ISA-L computes it. Kiwi's own records use Checksum64.

// `before` is the CRC of the preceding bytes.
uint64_t Crc64Jones(std::string_view bytes, uint64_t before = 0);

// --- SHA-1 ---
//
// From libcrypto. Kiwi uses it to name scripts, not for security.

// Returns the digest as 40 lower-case hex digits.
std::string Sha1Hex(std::string_view bytes);

// --- secrets ---

// Compares two secrets with libcrypto, in a time that depends only on the length of `given`. Timing
// therefore reveals neither the content nor the length of `secret`.
bool SameSecret(std::string_view given, std::string_view secret);

}  // namespace kiwi
