#include "commands/core/footprint.h"

#include <algorithm>
#include <cstddef>
#include <string_view>

#include "commands/core/budget.h"
#include "keyspace/body.h"
#include "keyspace/memory.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/list_value.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/type.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::commands {
namespace {

constexpr size_t kKeyFootprint = 32;
// An empty table, tree, stream, consumer group or producer.
constexpr size_t kStructureFootprint = 512;
// The spare pages of a large block are not resident, but moving it leaves two partial pages behind.
constexpr size_t kBlockStepBytesMax = 8 << 10;

bool IsOneBlock(const keyspace::Object& object) {
  switch (object.type()) {
    case keyspace::Type::kHash:
    case keyspace::Type::kSet:
      return object.encoding() != keyspace::kHashTable;
    case keyspace::Type::kZset:
      return object.encoding() != keyspace::kZsetTree;
    case keyspace::Type::kList:
      return object.encoding() != keyspace::kListLarge;
    default:
      return object.type() != keyspace::Type::kStream;
  }
}

size_t BlockFootprint(const keyspace::Object& object) {
  size_t bytes = object.has_body() ? object.body()->size() : object.value().size();
  if (!object.has_body()) bytes += object.key().size();
  const size_t steps = (bytes + kBlockStepBytesMax - 1) / kBlockStepBytesMax;
  return std::min(keyspace::AllocationSize(bytes), steps * kBlockStepBytesMax);
}

size_t StructureFootprint(const keyspace::Object& object, size_t elements) {
  switch (object.type()) {
    case keyspace::Type::kStream: {
      const keyspace::Stream& stream = keyspace::StreamOf(object);
      const size_t producers =
          stream.producers() == nullptr ? 0 : stream.producers()->producer_count();
      return kStructureFootprint * (1 + stream.groups().size() + producers);
    }
    case keyspace::Type::kList:  // The elements stay packed.
      return kStructureFootprint;
    case keyspace::Type::kZset:
      return kStructureFootprint + elements * 2 * size_t{kElementGrowth};
    default:
      return kStructureFootprint + elements * size_t{kElementGrowth};
  }
}

}  // namespace

void Footprint::Add(const keyspace::Object* object) {
  if (object == nullptr) return;
  blocks_ += static_cast<int64_t>(kKeyFootprint);
  if (IsOneBlock(*object)) {
    blocks_ += static_cast<int64_t>(BlockFootprint(*object));
  } else {
    ++structured_values_;
    structure_ += static_cast<int64_t>(StructureFootprint(*object, object->body()->size()));
  }
}

// The parts do not offset each other, because the bytes of a converted block live on as elements.
int64_t Footprint::UnpaidSince(const Footprint& before, Args args, int64_t charged) const {
  // The write has paid for the overhead of its arguments, or of the elements that it has copied.
  int64_t overhead = charged;
  for (const std::string_view arg : args) overhead -= static_cast<int64_t>(arg.size());
  overhead = std::max(overhead, static_cast<int64_t>(args.size() - 1) * kElementGrowth);
  // A value that has shrunk into one block keeps bytes that it already had as elements.
  const int64_t blocks =
      structured_values_ < before.structured_values_ ? 0 : blocks_ - before.blocks_;
  return std::max<int64_t>(blocks - charged, 0) +
         std::max<int64_t>(structure_ - before.structure_ - overhead, 0);
}

uint64_t Footprint::ExpansionMax(const keyspace::Object* object) {
  if (object == nullptr) return 0;  // GrowthOfArgs covers a new value.
  const size_t step = std::min<size_t>(object->memory_bytes() / 4, kBlockStepBytesMax);
  if (!IsOneBlock(*object) || RowOf(object->type()).cursor == nullptr) return step;
  return step + StructureFootprint(*object, WalkElements(*object).size);
}

}  // namespace kiwi::commands
