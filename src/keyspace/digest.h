// The digest for DEBUG DIGEST: a sum of hashes, so it does not depend on the order of keys and
// members.
#pragma once

#include <array>
#include <cstdint>
#include <cstring>
#include <string_view>

#include "base/hash.h"

namespace kiwi::keyspace {

class Digest {
 public:
  void Add(std::string_view bytes) {
    for (size_t i = 0; i < lanes_.size(); ++i) lanes_[i] += Hash64(bytes, kSeeds[i]);
  }
  std::array<uint8_t, 20> Bytes() const {
    std::array<uint8_t, 20> bytes;
    std::memcpy(bytes.data(), lanes_.data(), bytes.size());
    return bytes;
  }
  // Returns the full state, for nesting in another digest.
  std::string_view Raw() const {
    return {reinterpret_cast<const char*>(lanes_.data()), sizeof(lanes_)};
  }

 private:
  static constexpr std::array<uint64_t, 3> kSeeds = {0x6b69776931, 0x6b69776932, 0x6b69776933};
  std::array<uint64_t, 3> lanes_{};
};

}  // namespace kiwi::keyspace
