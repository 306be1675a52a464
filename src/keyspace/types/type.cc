#include "keyspace/types/type.h"

#include <iterator>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"

namespace kiwi::keyspace {

// --- elements ---

ElementCursor WalkElements(const Object& object, const ElementRange& range) {
  return RowOf(object.type()).cursor(object, range, /*hold=*/nullptr);
}

ElementCursor HoldElements(Keyspace& keyspace, const Object& object, const ElementRange& range) {
  ElementCursor cursor = RowOf(object.type()).cursor(object, range, &keyspace);
  if (cursor.is_held) return cursor;
  // The type could not freeze the value, which means that it is one small packed block. Copy its
  // elements instead.
  std::vector<std::pair<std::string, double>> copies;
  cursor.for_each(
      [&](const Element& element) { copies.emplace_back(element.text, element.score); });
  cursor.for_each = [copies = std::move(copies)](FunctionRef<void(const Element&)> visit) {
    for (const auto& [text, score] : copies) visit({.text = text, .score = score});
  };
  cursor.is_held = true;
  return cursor;
}

// --- the table ---

namespace {

// Indexed by the numbers of Type.
constexpr const TypeSpec* kTypes[] = {
#define KIWI_ROW(name) &k##name##Type,
    KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW
};
static_assert(std::size(kTypes) <= 16, "an object's header has four bits for its type");

}  // namespace

const TypeSpec* FindType(uint8_t number) {
  return number < std::size(kTypes) ? kTypes[number] : nullptr;
}

const TypeSpec& RowOf(Type type) {
  const TypeSpec* const row = FindType(static_cast<uint8_t>(type));
  KIWI_CHECK(row != nullptr, "an object of a type without a row");
  return *row;
}

}  // namespace kiwi::keyspace
