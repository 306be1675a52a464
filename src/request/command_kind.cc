#include "request/command_kind.h"

#include <vector>

#include "base/thresholds.h"

namespace kiwi::request {

namespace {

// Returns true if a small request can add much memory, such as SETRANGE at a large offset.
bool GrowsMuch(const commands::Command& command, commands::Args args) {
  if (!command.Is(commands::kWrite)) return false;
  const uint64_t growth = commands::GrowthOf(command, args, nullptr);
  return growth > kShortGrowth && growth != commands::kUnknownGrowth;
}

}  // namespace

bool NamesSmallValues(keyspace::Keyspace& keyspace, const commands::Command& command,
                      commands::Args args, int db, const keyspace::AccessContext& access) {
  size_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size();
  std::vector<int> keys;
  if (bytes > kSmallValueBytes || !commands::CommandTable::KeyPositions(command, args, &keys) ||
      keys.empty() || GrowsMuch(command, args)) {
    return false;
  }
  const keyspace::StripeSet stripes = commands::CommandTable::Stripes(command, args);
  if (stripes.bits() == ~uint64_t{0}) return false;  // SORT BY, for example, may read any key.
  const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kSharedBriefly,
                                  MayBlock::kNo);
  if (!lock.held()) return false;
  const keyspace::Db database(keyspace, db, access);
  for (const int i : keys) {
    const keyspace::Object* const object = database.FindNoTouch(args[static_cast<size_t>(i)]);
    if (object != nullptr) bytes += object->memory_bytes();
    if (bytes > kSmallValueBytes) return false;
  }
  return true;
}

}  // namespace kiwi::request
