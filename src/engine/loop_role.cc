#include "engine/loop_role.h"

#include <algorithm>
#include <vector>

#include "commands/core/budget.h"
#include "commands/core/handler_call.h"
#include "commands/scripting/function.h"

namespace kiwi::engine {
namespace {

// Returns true if a small request can add much memory, such as SETRANGE at a large offset.
bool GrowsMuch(const commands::Command& command, commands::Args args) {
  if (!command.Is(commands::kWrite)) return false;
  const uint64_t growth = commands::GrowthOf(command, args, nullptr);
  return growth > kShortGrowth && growth != commands::kUnknownGrowth;
}

}  // namespace

bool NamesSmallValues(keyspace::Keyspace& keyspace, const commands::Command& command,
                      commands::Args args, int db, const keyspace::AccessContext& access,
                      size_t bytes_max) {
  size_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size();
  thread_local std::vector<int> keys;
  keys.clear();
  if (bytes > bytes_max || !commands::CommandTable::KeyPositions(command, args, &keys) ||
      keys.empty() || GrowsMuch(command, args)) {
    return false;
  }
  const keyspace::StripeSet stripes = commands::CommandTable::Stripes(command, args);
  if (stripes.bits() == ~uint64_t{0}) return false;  // SORT BY, for example, may read any key.
  const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kSharedBriefly,
                                  MayBlock::kNo);
  if (!lock.held() || !commands::HasDatabase(keyspace, static_cast<uint64_t>(db))) return false;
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

bool MayEnlarge(keyspace::Keyspace& keyspace, const commands::Command& command, commands::Args args,
                int db, const keyspace::AccessContext& access) {
  if (!command.Is(commands::kWrite) || command.Is(commands::kScript)) return false;
  if (command.Is(commands::kAllStripes | commands::kLogged) ||
      command.Is(commands::Special::kOnce) || commands::ChangesFunctions(command)) {
    return true;
  }
  if (command.spec->events.rule == commands::EventRule::kMoves)
    return !NamesSmallValues(keyspace, command, args, db, access);
  if (command.spec->growth == nullptr) return false;
  const uint64_t growth = commands::GrowthOf(command, args, nullptr);
  return growth > kShortGrowth && !NamesSmallValues(keyspace, command, args, db, access);
}

bool IsShortStep(keyspace::Keyspace& keyspace, const commands::Command& command,
                 commands::Args args, int db, const keyspace::AccessContext& access) {
  if (command.Is(commands::kScript) || MayEnlarge(keyspace, command, args, db, access))
    return false;
  const LoopRole role = LoopRoleOf(command, args);
  if (role == LoopRole::kRuns) return true;
  // The work of the other commands, such as LCS or RESTORE, may far exceed the size of their input.
  const bool linear = commands::IsAlwaysAffordable(command) && command.spec->growth == nullptr;
  return linear && role == LoopRole::kBegins &&
         NamesSmallValues(keyspace, command, args, db, access);
}

}  // namespace kiwi::engine
