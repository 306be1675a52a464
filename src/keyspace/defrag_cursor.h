// Walks over all objects in short steps, so that the allocator can move them out of sparse pages.
#pragma once

#include <cstddef>
#include <cstdint>

#include "base/function_ref.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// It holds no pointer between steps, so the keyspace may change in any way. The class is not thread-safe.
class DefragCursor {
 public:
  // Returns the block of memory, or a copy of it after freeing the original.
  using Move = FunctionRef<void*(void* block, size_t size)>;

  // Offers a few hundred objects to `move`, unless their stripe is locked. Bodies stay where they are. Returns false
  // when the walk is complete, and then begins again. No entry may be applied meanwhile, because the applier
  // prefetches without locks.
  bool Step(Keyspace& keyspace, Move move);

 private:
  int db_ = 0;
  int slot_ = 0;
  uint64_t hash_ = 0;  // The first hash of the next leaf.
};

}  // namespace kiwi::keyspace
