#include "keyspace/types/type.h"

#include <iterator>

#include "base/check.h"

namespace kiwi::keyspace {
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
