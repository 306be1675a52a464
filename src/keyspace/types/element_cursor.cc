#include "keyspace/types/element_cursor.h"

#include <string>
#include <utility>
#include <vector>

#include "keyspace/types/type.h"

namespace kiwi::keyspace {

ElementWalk WalkElements(const Object& object, const ElementRange& range) {
  return RowOf(object.type()).walk(object, range, /*hold=*/nullptr);
}

ElementWalk HoldElements(Keyspace& keyspace, const Object& object, const ElementRange& range) {
  ElementWalk walk = RowOf(object.type()).walk(object, range, &keyspace);
  if (walk.is_held) return walk;
  // All elements lie in one block.
  std::vector<std::pair<std::string, double>> copies;
  walk.for_each([&](const Element& element) { copies.emplace_back(element.text, element.score); });
  walk.for_each = [copies = std::move(copies)](FunctionRef<void(const Element&)> visit) {
    for (const auto& [text, score] : copies) visit({.text = text, .score = score});
  };
  walk.is_held = true;
  return walk;
}

}  // namespace kiwi::keyspace
