// Reads the elements of a list, set, sorted set or hash through one interface, which each TypeSpec
// implements. Commands for a single type use its reader instead, which is faster.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/object.h"

namespace kiwi::keyspace {

class Keyspace;

struct Element {
  std::string_view text;             // list element, member or field
  std::string_view value = {};       // hashes only
  double score = 0;                  // sorted sets only
  int64_t expire_at_ms = kNoExpiry;  // hashes only; expired fields are visited too
};

// Positions [begin, end) in the value's own order.
struct ElementRange {
  size_t begin = 0;
  size_t end = SIZE_MAX;  // may exceed the size
  bool reverse = false;   // from the last to the first; only for lists and sorted sets
};

struct ElementCursor {
  size_t size = 0;  // of the whole value
  // Visits the elements of the range. Call it only once. Views are valid during the visit, or for a
  // held sorted set as long as the cursor.
  std::function<void(FunctionRef<void(const Element&)>)> for_each;
  bool is_held = false;  // reads a snapshot, and needs no lock
  bool has_expiring_fields = false;
};

// The caller must hold the stripe, and leave the value unchanged, until the elements are visited.
ElementCursor WalkElements(const Object& object, const ElementRange& range = {});
// Returns a cursor over a snapshot of the value. The stripe must be held during this call, and
// released before the cursor is used.
ElementCursor HoldElements(Keyspace& keyspace, const Object& object,
                           const ElementRange& range = {});

}  // namespace kiwi::keyspace
