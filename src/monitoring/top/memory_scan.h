// Finds the prefixes and keys that take a node's memory. It visits the slots in a scattered order,
// so that the first few already give a good estimate of the prefixes. Only the whole scan finds
// every large key.
#pragma once

#include <cstdint>
#include <vector>

#include "keyspace/keyspace.h"
#include "monitoring/top/prefix_tree.h"
#include "monitoring/top/report.h"

namespace kiwi::monitoring {

// Not thread-safe.
class MemoryScan {
 public:
  // The keyspace must outlive the scan.
  explicit MemoryScan(keyspace::Keyspace* keyspace) : keyspace_(keyspace) {}

  bool done() const { return slots_done_ == kSlotCount; }
  // Visits a few hundred keys under the shared lock of one stripe. Requires !done().
  void Step();
  // Fills in the figures about memory.
  void Describe(TopReport* report) const;

 private:
  void Visit(const keyspace::Object& object);

  keyspace::Keyspace* keyspace_;
  uint32_t slots_done_ = 0;
  int db_ = 0;
  uint64_t cursor_ = 0;

  PrefixTree prefixes_;
  std::vector<MemoryRow> large_keys_;
  uint64_t large_bytes_min_ = 0;
};

}  // namespace kiwi::monitoring
