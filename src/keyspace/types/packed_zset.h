// The packed form of a small sorted set: one block, ordered by score and member. Each entry is a
// varint length, the member and its score. An integral score is stored as the varint of twice its
// zigzag value, and any other as a 1 followed by 8 bytes.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/types/zset_tree.h"

namespace kiwi::keyspace {

class PackedZset {
 public:
  // A member's entry in the block. For a missing member, the offsets are the end of the block, and
  // the rank is the number of members.
  struct Place {
    bool found = false;
    size_t begin = 0;
    size_t end = 0;
    size_t rank = 0;
    double score = 0;
  };

  // The block is empty or valid.
  explicit PackedZset(std::string_view block) : block_(block) {}

  size_t size() const;
  Place Find(std::string_view member) const;
  // The members point into the block.
  std::vector<ScoredMember> Items() const;
  // Returns a block in which the member has this score. `old` is its place in this one.
  std::string With(const ScoredMember& item, const Place& old) const;
  std::string Without(const Place& place) const;

  static std::string Pack(const std::vector<ScoredMember>& items);
  // Validates an untrusted block.
  static bool Valid(std::string_view block);

 private:
  const std::string_view block_;
};

}  // namespace kiwi::keyspace
