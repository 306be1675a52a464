#include "ctl/import/slot_routing.h"

#include <map>
#include <string_view>
#include <utility>

#include "base/hash.h"
#include "base/text.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"

namespace kiwi::ctl {

int SlotOf(const Command& command) {
  using commands::CommandTable;
  static_assert(kWithoutSlot == commands::kNoSlot);
  const std::vector<std::string_view> args(command.begin(), command.end());
  const commands::Command* const row = CommandTable::Get().Find(args);
  int slot = kWithoutSlot;
  if (row == nullptr || !CommandTable::ArityOk(*row, args.size())) return slot;
  return commands::MergeSlots(*row, args, &slot) ? slot : kSeveralSlots;
}

std::vector<Command> SplitBySlot(Command command) {
  // A source replicates MSETNX only if it has set all keys.
  const bool sets = EqualsLower(command[0], "mset") || EqualsLower(command[0], "msetnx");
  const bool deletes = EqualsLower(command[0], "del") || EqualsLower(command[0], "unlink");
  if (!deletes && !(sets && command.size() % 2 == 1)) return {std::move(command)};
  std::vector<Command> parts;
  std::map<uint16_t, size_t> part_of_slot;
  for (size_t i = 1; i < command.size(); ++i) {
    const auto [part, is_new] = part_of_slot.try_emplace(KeySlot(command[i]), parts.size());
    if (is_new) parts.push_back({command[0]});
    parts[part->second].push_back(std::move(command[i]));
    if (sets) parts[part->second].push_back(std::move(command[++i]));
  }
  return parts;
}

Result<Replies> AskBySlot(uint64_t db, const std::vector<Command>& commands,
                          FunctionRef<Queryable*(int slot)> server_of) {
  std::map<Queryable*, std::vector<size_t>> positions;
  for (size_t i = 0; i < commands.size(); ++i) {
    positions[server_of(SlotOf(commands[i]))].push_back(i);
  }
  Replies replies(commands.size());
  for (const auto& [server, own] : positions) {
    std::vector<Command> batch;
    batch.reserve(own.size());
    for (const size_t at : own) batch.push_back(commands[at]);
    KIWI_ASSIGN_OR_RETURN(Replies answers, server->AskAll(db, batch));
    for (size_t i = 0; i < own.size(); ++i) replies[own[i]] = std::move(answers[i]);
  }
  return replies;
}

}  // namespace kiwi::ctl
