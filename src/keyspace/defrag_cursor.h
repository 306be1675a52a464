// Active defragmentation: walks over all objects in short steps, so that they can be moved out of
// sparsely used memory pages.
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
  // Calls `move` on the next few hundred heap blocks (objects and their values). Does nothing if
  // the current stripe is locked. Returns false once all databases have been visited; the next call
  // starts over.
  //
  // No log entry may be applied during the call, because the applier prefetches objects without
  // taking locks.
  bool Step(Keyspace& keyspace, MoveBlock move);

 private:
  // Calls `move` on the heap blocks of the leaf's objects, and decrements *left for each block.
  // Returns false if *left reaches 0 before the end of the leaf.
  bool WalkLeaf(Leaf& leaf, MoveBlock move, int64_t* left);

  int db_ = 0;
  int slot_ = 0;
  uint64_t hash_ = 0;   // first hash of the next leaf
  size_t object_ = 0;   // index in that leaf
  size_t element_ = 0;  // index in that object's value
};

}  // namespace kiwi::keyspace
