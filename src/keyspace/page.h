// A page encodes the objects of one leaf that have inline values. Any other value is stored
// separately, after the head of its object (docs/formats.md).
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/leaf.h"

namespace kiwi::keyspace {

// An object without its value. `key` points into the decoded input.
struct ObjectHead {
  Object::Shape shape;
  std::string_view key;
};
void AppendObjectHead(const Object& object, std::string* out);
// Returns false if the head is malformed or has an unknown type.
bool TakeObjectHead(std::string_view* in, ObjectHead* head);

// Outside a page, this byte follows the head and the size of a value that lies inside its object.
inline constexpr std::string_view kValueInside = "\x01";

struct PageHead {
  uint32_t database = 0;    // index among the checkpoint's databases
  uint16_t slot = 0;        // below kSlotCount
  uint64_t first_hash = 0;  // start of the leaf's hash range
  int depth = 0;
  uint64_t count = 0;  // of objects
};
// Leaves out the objects that have a body, and appends nothing if no other remains.
void AppendPage(PageHead head, std::span<const Object* const> objects, std::string* out);
// Consumes one page, and passes views into the input to `visit`. An object with a malformed value
// goes to `malformed_value` instead. Returns kCorruption, or the first error of a callback.
Status TakePage(std::string_view* in, FunctionRef<Status(const PageHead&)> begin,
                FunctionRef<Status(const ObjectHead&, std::string_view value)> visit,
                FunctionRef<Status(const ObjectHead&)> malformed_value);

}  // namespace kiwi::keyspace
