#include "request/command_kind.h"

#include <algorithm>
#include <cstdint>
#include <vector>

#include "base/hash.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"

namespace kiwi::request {

namespace {

// Returns true if a small request can add much memory, such as SETRANGE at a large offset.
bool GrowsMuch(const commands::Command& command, commands::Args args) {
  if (!command.Is(commands::kWrite)) return false;
  const uint64_t growth = commands::GrowthOf(command, args, nullptr);
  return growth > kShortGrowth && growth != commands::kUnknownGrowth;
}

}  // namespace

bool AppendKeySlots(const commands::Command& command, commands::Args args,
                    std::vector<uint16_t>* slots) {
  if (command.Is(commands::kAllStripes) || args.size() > kMaxStepsAtOnce ||
      !commands::CommandTable::ArityOk(command, args.size()))
    return false;
  thread_local std::vector<int> positions;
  positions.clear();
  // KeyPositions would drop kUnnamedKeys.
  const bool found = command.spec->find_keys != nullptr
                         ? command.spec->find_keys(args, &positions)
                         : commands::CommandTable::KeyPositions(command, args, &positions);
  if (!found || std::ranges::count(positions, commands::kUnnamedKeys) != 0) return false;
  for (const int i : positions) slots->push_back(KeySlot(args[static_cast<size_t>(i)]));
  return true;
}

bool NamesSmallValues(keyspace::Keyspace& keyspace, const commands::Command& command,
                      commands::Args args, int db, const keyspace::AccessContext& access,
                      size_t bytes_max) {
  size_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size();
  std::vector<int> keys;
  if (bytes > bytes_max || !commands::CommandTable::KeyPositions(command, args, &keys) ||
      keys.empty() || GrowsMuch(command, args)) {
    return false;
  }
  const keyspace::StripeSet stripes = commands::CommandTable::Stripes(command, args);
  if (stripes.bits() == ~uint64_t{0}) return false;  // SORT BY, for example, may read any key.
  const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kSharedBriefly,
                                  MayBlock::kNo);
  if (!lock.held()) return false;
  const keyspace::Db database(keyspace, db, access);
  size_t total = 0;
  size_t smallest = SIZE_MAX;
  for (const int i : keys) {
    const keyspace::Object* const object = database.FindNoTouch(args[static_cast<size_t>(i)]);
    const size_t value_bytes = object == nullptr ? 0 : object->memory_bytes();
    total += value_bytes;
    smallest = std::min(smallest, value_bytes);
  }
  // An intersection reads only its smallest source, and looks up the members in the others.
  const bool intersects =
      command.Is(commands::kReadOnly) && command.spec->cost == commands::CostOfIntersection;
  return bytes + (intersects ? smallest * keys.size() : total) <= bytes_max;
}

bool TakesUploads(const commands::Command& command) {
  return command.Is(commands::kWrite) && command.spec->handler != nullptr &&
         command.spec->find_keys == nullptr && command.spec->keys.first > 0 &&
         !command.Is(commands::kInternal | commands::kAllStripes | commands::kScript |
                     commands::kBlocking | commands::kWritesIfStored) &&
         !command.Is(commands::Special::kMigrate);
}

}  // namespace kiwi::request
