// Finds the prefixes that take the most memory, without knowing how keys are named.
//
// Keys go into a radix tree, in which each node sums all keys below it. Pruning removes the light
// nodes, which are mostly ids, and leaves the sums of their parents intact.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "monitoring/top/report.h"

namespace kiwi::monitoring {

// Not thread-safe.
class PrefixTree {
 public:
  // `key` has at most kNameBytesMax bytes. Ignores the name and the database in `amount`.
  void Add(uint32_t db, std::string_view key, const MemoryRow& amount);
  // Bounds the memory. Call this after every few hundred keys.
  void Prune();
  // Fills in the total and the prefixes, extrapolated by `factor`. The empty prefix stands for the
  // keys that have no other.
  void Describe(double factor, TopReport* report) const;

 private:
  struct Sums {
    MemoryRow usual = {};
    MemoryRow huge = {};  // Not extrapolated, because one huge key says nothing about other slots.

    uint64_t keys() const { return usual.keys + huge.keys; }
    uint64_t bytes() const { return usual.bytes + huge.bytes; }
    MemoryRow Estimate(double factor) const;
  };
  struct Node {
    std::string edge;  // The bytes after those of the parent. Empty only in a root.
    Sums sums;
    std::vector<Node> children;
  };
  struct Walk;

  static size_t WordEnd(const Node& node);
  static bool EndsPrefix(const Node& node, size_t length);
  // `name` is the path to the node's parent. Its longest listed prefix has `outer_length` bytes,
  // and takes `outer_bytes`.
  static void List(const Node& node, std::string name, size_t outer_length, uint64_t outer_bytes,
                   Walk* walk);

  std::map<uint32_t, Node> roots_;  // By database.
  size_t added_nodes_ = 0;          // Since the last pruning.
};

}  // namespace kiwi::monitoring
