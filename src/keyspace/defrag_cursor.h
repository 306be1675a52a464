// Active defragmentation: walks over all objects in short steps, so that they can be moved out of
// sparsely used memory pages.
#pragma once

#include <cstddef>
#include <cstdint>

#include "keyspace/keyspace.h"
#include "keyspace/mover.h"

namespace kiwi::keyspace {

class DbStripe;
class Leaf;

// Holds no pointer between steps, so the keyspace may change freely. Not thread-safe.
class DefragCursor {
 public:
  // Visits the next few hundred heap blocks of tables, objects and values, and reallocates those
  // for which `is_sparse` returns true. Does nothing if the current stripe is locked. Returns false
  // once all databases have been visited; the next call starts over.
  //
  // No log entry may be applied during the call, because the applier prefetches objects without
  // taking locks.
  bool Step(Keyspace& keyspace, IsSparse is_sparse);

 private:
  // Visits the leaf's objects and their values. Returns false if the step ends before the leaf
  // does.
  bool WalkLeaf(DbStripe& keys, Leaf& leaf, Mover& mover);

  int db_ = 0;
  int slot_ = 0;
  uint64_t hash_ = 0;  // first hash of the next leaf
  size_t object_ = 0;  // index in that leaf
  size_t part_ = 0;    // next part of that object's value (mover.h)
};

}  // namespace kiwi::keyspace
