// Encodes the objects of a leaf for a checkpoint. A page contains only values that lie inside their objects. Each
// value that is not in a page follows the head of its object (docs/formats.md).
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/leaf.h"

namespace kiwi::keyspace {

// An object without its value. The key points into what it was decoded from.
struct ObjectHead {
  Object::Shape shape;
  std::string_view key;
};
void AppendObjectHead(const Object& object, std::string* out);
// False: malformed, or of a type that this release does not know.
bool TakeObjectHead(std::string_view* in, ObjectHead* head);

// Outside a page, this byte follows the head and the size of a value that lies inside its object.
inline constexpr std::string_view kValueInside = "\x01";

struct PageHead {
  uint32_t database = 0;    // by its place among the checkpoint's
  uint16_t slot = 0;        // below kSlotCount
  uint64_t first_hash = 0;  // that the leaf covers
  int depth = 0;
  uint64_t count = 0;  // of objects
};
// Leaves out the objects that have a body, and appends nothing if no other remains.
void AppendPage(PageHead head, std::span<const Object* const> objects, std::string* out);
// Takes one page off the input. kCorruption, or what visit returns first; visit gets views into the
// input. An object whose value is malformed goes to `malformed_value` instead.
Status TakePage(std::string_view* in, FunctionRef<Status(const PageHead&)> begin,
                FunctionRef<Status(const ObjectHead&, std::string_view value)> visit,
                FunctionRef<Status(const ObjectHead&)> malformed_value);

}  // namespace kiwi::keyspace
