#include "commands/core/growth.h"

#include <algorithm>

#include "keyspace/types/string_value.h"

namespace kiwi::commands {

uint64_t GrowthOfStringTo(uint64_t end, Args args, const keyspace::Db* db) {
  const uint64_t around = GrowthOfArgs(args);
  const uint64_t grown = Allocated(end + end / 3);  // one that exists gets room to grow further
  if (db == nullptr) return around + grown;
  const keyspace::Object* const object = db->FindNoTouch(args[1]);
  if (object == nullptr || object->type() != keyspace::Type::kString) {
    return around + Allocated(end);
  }
  if (end <= StringLength(*object)) return around;
  return around + grown - std::min<uint64_t>(grown, object->memory_bytes());
}

}  // namespace kiwi::commands
