#include "base/hash.h"

#include <isa-l/crc.h>
#include <isa-l/crc64.h>
#include <openssl/crypto.h>
#include <openssl/sha.h>

#include <array>
#include <cstddef>
#include <cstring>

#include "base/check.h"

// Compile XXH3 into this file. For short keys, a call into the shared library is a large share of
// the cost.
#define XXH_INLINE_ALL
#include <xxhash.h>

namespace kiwi {

// --- XXH3 and hash slots ---

namespace {

constexpr uint16_t kCrc16Polynomial = 0x1021;

// Lookup tables for a CRC16 that handles eight bytes per step. Speed matters, because each key of
// each command needs its slot.
constexpr auto kCrc16Tables = [] {
  std::array<std::array<uint16_t, 256>, 8> t{};
  for (unsigned i = 0; i < 256; ++i) {
    auto crc = static_cast<uint16_t>(i << 8);
    for (int bit = 0; bit < 8; ++bit) {
      crc = static_cast<uint16_t>((crc & 0x8000) ? (crc << 1) ^ kCrc16Polynomial : crc << 1);
    }
    t[0][i] = crc;
  }
  for (size_t k = 1; k < t.size(); ++k) {
    for (unsigned i = 0; i < 256; ++i) {
      t[k][i] = static_cast<uint16_t>((t[k - 1][i] << 8) ^ t[0][t[k - 1][i] >> 8]);
    }
  }
  return t;
}();

// Updates the CRC with N bytes in one step.
template <size_t N>
unsigned Fold(unsigned crc, const unsigned char* p) {
  if constexpr (N == 1) {
    return ((crc << 8) & 0xffff) ^ kCrc16Tables[0][(crc >> 8) ^ p[0]];
  } else {
    crc = kCrc16Tables[N - 1][(crc >> 8) ^ p[0]] ^ kCrc16Tables[N - 2][(crc & 0xff) ^ p[1]];
#pragma GCC unroll 8
    for (size_t i = 2; i < N; ++i) crc ^= kCrc16Tables[N - 1 - i][p[i]];
    return crc;
  }
}

uint16_t Crc16(std::string_view s) {
  unsigned crc = 0;
  const auto* p = reinterpret_cast<const unsigned char*>(s.data());
  size_t n = s.size();
  for (; n >= 8; n -= 8, p += 8) crc = Fold<8>(crc, p);
  if ((n & 4) != 0) {
    crc = Fold<4>(crc, p);
    p += 4;
  }
  if ((n & 2) != 0) {
    crc = Fold<2>(crc, p);
    p += 2;
  }
  if ((n & 1) != 0) crc = Fold<1>(crc, p);
  return static_cast<uint16_t>(crc);
}

// Returns false if the key certainly has no hash tag. Searches for '{' a word at a time, because
// most keys are too short for memchr to pay off.
bool MayHaveTag(std::string_view key) {
  constexpr uint64_t kOnes = 0x0101010101010101;
  constexpr size_t kLong = 64;
  // The XOR turns each '{' into a zero byte, which the subtraction detects by its borrow.
  const auto any = [](uint64_t word) {
    word ^= kOnes * '{';
    return ((word - kOnes) & ~word & (kOnes << 7)) != 0;
  };
  const auto read = [&](auto number, size_t at) {
    std::memcpy(&number, key.data() + at, sizeof(number));
    return uint64_t{number};
  };
  const size_t size = key.size();
  if (size > kLong) return key.find('{') != std::string_view::npos;
  if (size >= 8) {
    for (size_t at = 0; at + 8 < size; at += 8) {
      if (any(read(uint64_t{}, at))) return true;
    }
    return any(read(uint64_t{}, size - 8));
  }
  if (size >= 4) return any(read(uint32_t{}, 0) | read(uint32_t{}, size - 4) << 32);
  return size > 2 && key[0] == '{';  // with 3 bytes, only "{x}" has a tag
}

}  // namespace

std::array<uint64_t, 2> Hash128(std::string_view bytes) {
  const XXH128_hash_t hash = XXH3_128bits(bytes.data(), bytes.size());
  return {hash.low64, hash.high64};
}

uint64_t Hash64(std::string_view bytes, uint64_t seed) {
  return XXH3_64bits_withSeed(bytes.data(), bytes.size(), seed);
}

uint16_t KeySlot(std::string_view key) {
  if (MayHaveTag(key)) {
    const size_t open = key.find('{');
    const size_t close = key.find('}', open + 1);
    if (close != std::string_view::npos && close > open + 1) {
      key = key.substr(open + 1, close - open - 1);
    }
  }
  return Crc16(key) & (kSlotCount - 1);
}

// --- CRC-32C ---

uint32_t ExtendCrc32c(uint32_t crc, std::string_view bytes) {
  // Process the data in chunks, because ISA-L takes the length as an int. It also takes a non-const
  // pointer, but never writes through it.
  constexpr size_t kChunkBytesMax = size_t{1} << 30;
  while (!bytes.empty()) {
    const std::string_view chunk = bytes.substr(0, kChunkBytesMax);
    auto* const data = reinterpret_cast<unsigned char*>(const_cast<char*>(chunk.data()));
    crc = ~crc32_iscsi(data, static_cast<int>(chunk.size()), ~crc);
    bytes.remove_prefix(chunk.size());
  }
  return crc;
}

// --- CRC-64 ---

uint64_t Crc64Jones(std::string_view bytes, uint64_t before) {
  // ISA-L inverts the CRC on entry and on exit, and Redis does not.
  const auto* const data = reinterpret_cast<const unsigned char*>(bytes.data());
  return ~crc64_jones_refl(~before, data, bytes.size());
}

// --- SHA-1 ---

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

// --- secrets ---

bool SameSecret(std::string_view given, std::string_view secret) {
  // If the lengths differ, compare `given` with itself, which takes the same time.
  const bool same_size = given.size() == secret.size();
  const char* const other = same_size ? secret.data() : given.data();
  return CRYPTO_memcmp(given.data(), other, given.size()) == 0 && same_size;
}

}  // namespace kiwi
