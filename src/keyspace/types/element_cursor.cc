#include "keyspace/types/element_cursor.h"

#include <string>
#include <utility>
#include <vector>

#include "keyspace/types/type.h"

namespace kiwi::keyspace {

ElementCursor WalkElements(const Object& object, const ElementRange& range) {
  return RowOf(object.type()).cursor(object, range, /*hold=*/nullptr);
}

ElementCursor HoldElements(Keyspace& keyspace, const Object& object, const ElementRange& range) {
  ElementCursor cursor = RowOf(object.type()).cursor(object, range, &keyspace);
  if (cursor.is_held) return cursor;
  // All elements lie in one block.
  std::vector<std::pair<std::string, double>> copies;
  cursor.for_each(
      [&](const Element& element) { copies.emplace_back(element.text, element.score); });
  cursor.for_each = [copies = std::move(copies)](FunctionRef<void(const Element&)> visit) {
    for (const auto& [text, score] : copies) visit({.text = text, .score = score});
  };
  cursor.is_held = true;
  return cursor;
}

}  // namespace kiwi::keyspace
