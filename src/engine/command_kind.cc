#include "engine/command_kind.h"

#include <algorithm>
#include <cstdint>
#include <vector>

#include "base/hash.h"
#include "base/thresholds.h"
#include "commands/scripting/script_call.h"
#include "engine/once.h"

namespace kiwi::engine {

keyspace::StripeSet FirstStripes(const commands::Command& command, commands::Args args,
                                 keyspace::StripeSet stripes) {
  if (!stripes.all()) return stripes;
  if (command.Is(commands::kScript)) return commands::NamedStripes(args);
  constexpr size_t kInner = commands::kLoggedOnceArgs;
  if (args[0] != commands::kLoggedOnce || args.size() <= kInner ||
      args[kInner] != commands::kLoggedScript)
    return stripes;
  keyspace::StripeSet first = commands::NamedStripes(args.subspan(kInner));
  first.AddKey(args[1]);  // The receipt.
  return first;
}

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

bool TakesUploads(const commands::Command& command) {
  return command.Is(commands::kWrite) && command.spec->handler != nullptr &&
         command.spec->find_keys == nullptr && command.spec->keys.first > 0 &&
         !command.Is(commands::kInternal | commands::kAllStripes | commands::kScript |
                     commands::kBlocking | commands::kWritesIfStored) &&
         !command.Is(commands::Special::kMigrate);
}

}  // namespace kiwi::engine
