// Walks over all objects in short steps, so that the allocator can move them out of sparse pages.
#pragma once

#include <cstddef>
#include <cstdint>

#include "keyspace/body.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class Leaf;

// Holds no pointer between steps, so the keyspace may change freely. Not thread-safe.
class DefragCursor {
 public:
  // Offers a few hundred objects and parts of their values to `move`, unless their stripe is locked. Returns false
  // when the walk is complete, and then begins again. No entry may be applied meanwhile, because the applier
  // prefetches without locks.
  bool Step(Keyspace& keyspace, MoveBlock move);

 private:
  // Returns false if `left`, which counts the allocations, has run out before the leaf's end.
  bool WalkLeaf(Leaf& leaf, MoveBlock move, int64_t* left);

  int db_ = 0;
  int slot_ = 0;
  uint64_t hash_ = 0;   // first hash of the next leaf
  size_t object_ = 0;   // index in that leaf
  size_t element_ = 0;  // index in that object's value
};

}  // namespace kiwi::keyspace
