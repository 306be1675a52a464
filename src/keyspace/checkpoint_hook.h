// Lets the applier and a running checkpoint share the leaves. A checkpoint contains the state at its begin. So
// each leaf is saved once: by the writer during its pass, or by the applier right before it changes the leaf,
// whichever comes first.
#pragma once

#include <cstdint>

#include "keyspace/leaf.h"

namespace kiwi::keyspace {

class LeafSaver {
 public:
  virtual ~LeafSaver() = default;
  // The applier is about to change it, and holds its stripe exclusively. first_hash: that it covers.
  virtual void SaveLeaf(uint32_t database_id, uint16_t slot, uint64_t first_hash, Leaf& leaf) = 0;
};

// Changed with all stripes held exclusively.
struct CheckpointHook {
  uint32_t number = 1;         // of the last checkpoint that began, counted since the start
  LeafSaver* saver = nullptr;  // of the last one; it knows whether that is still running
};

}  // namespace kiwi::keyspace
