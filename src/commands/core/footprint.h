// A deterministic model of the memory that values take. A short write can add far more than its
// arguments, by creating a stream, converting an encoding or outgrowing a size class. The allocated
// memory would show that, but it differs between nodes. The model uses only types, encodings and
// sizes, so it may decide a logged command, and changing it needs a new feature level.
#pragma once

#include <cstdint>

#include "commands/core/command.h"
#include "keyspace/object.h"

namespace kiwi::commands {

// Sums up values, in bytes. The caller must hold their stripe locks. Null stands for a missing key.
class Footprint {
 public:
  // Takes constant time.
  void Add(const keyspace::Object* object);
  // Returns the growth since `before` that the write `args` has not paid for with `charged` bytes.
  int64_t UnpaidSince(const Footprint& before, Args args, int64_t charged) const;
  // Returns the growth of a chunk that outgrows its size class, or 0 if no value has chunks. The
  // model cannot tell when that happens. Later writes fill the gained space, so charge it once.
  int64_t chunk_step() const { return structure_ == 0 ? 0 : 512; }

  // Returns how much a short write may add to the value beyond its arguments.
  static uint64_t ExpansionMax(const keyspace::Object* object);

 private:
  int64_t blocks_ = 0;     // Keys, strings and packed values.
  int64_t structure_ = 0;  // The nodes and indexes of other values, without their elements' bytes.
  int structured_values_ = 0;
};

}  // namespace kiwi::commands
