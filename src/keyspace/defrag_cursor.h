// Active defragmentation: walks over all objects in short steps, so that they can be moved out of
// sparsely used memory pages.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>

#include "base/function_ref.h"
#include "base/memory_usage.h"
#include "keyspace/keyspace.h"
#include "keyspace/mover.h"

namespace kiwi::keyspace {

class DbStripe;
class Leaf;

// Holds no pointer between steps, so the keyspace may change freely. Not thread-safe.
class DefragCursor {
 public:
  // Visits the next few hundred heap blocks of tables, objects and values, and reallocates those
  // for which `is_sparse` returns true. Does nothing if the current stripe is locked and it must
  // not wait. Returns false once all databases have been visited; the next call starts over.
  //
  // No other thread may apply a log entry during the call, because the applier prefetches objects
  // without taking locks.
  bool Step(Keyspace& keyspace, IsSparse is_sparse, MayBlock may_block = MayBlock::kNo);
  // Takes a Step for a caller that holds the stripes `held` exclusively. Skips all other stripes.
  bool StepWithin(StripeSet held, Keyspace& keyspace, IsSparse is_sparse);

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

// Lets the applier defragment when it makes holes faster than the background task can repair them.
// That task cannot run during an entry, and rarely between the entries of a burst or a replay.
//
// A value that changes its size class moves, and leaves a hole that only blocks of the old class
// can fill. So even removals, which are never refused, can exhaust a container. Defragmentation
// changes no data, so each node decides on its own, and no command pays for it. A walk is the last
// resort, because it delays all writes for a time that grows with the number of keys. After a walk
// that has gained little, the next one waits for twice as many holes, as long as the container
// can bear them.
//
// Only the applier may use this class, and it must hold no pointer into the keyspace meanwhile.
class InlineDefrag {
 public:
  static InlineDefrag& Of(Keyspace& keyspace);
  explicit InlineDefrag(Keyspace* keyspace) : keyspace_(*keyspace) {}

  // Call between the writes of a script or transaction, which holds the stripes `held` exclusively.
  // Walks those stripes if the record's holes have taken half of the free memory.
  void AfterWrite(StripeSet held);
  // Call between records, without stripes. Walks all stripes if holes have taken half of the memory
  // above the point at which writes stop. With MayBlock::kNo, it only sets due().
  void AfterRecord(MayBlock may_block);
  bool due() const { return due_; }

 private:
  // Returns true if it is time to measure the memory again.
  bool SpendCredit();
  // Sets due_.
  void Measure(bool between_records);
  void Walk(FunctionRef<bool(DefragCursor&, IsSparse)> step);

  Keyspace& keyspace_;
  int64_t credit_bytes_ = 0;  // The allocations left until the next Measure.
  std::optional<memory::AllocatorStats> baseline_;
  uint64_t hole_bytes_ = 0;          // At the last Measure.
  uint64_t backoff_hole_bytes_ = 0;  // Fewer holes are not worth another walk.
  bool due_ = false;
};

}  // namespace kiwi::keyspace
