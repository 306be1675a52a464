// Builds the rows of Kiwi's own commands for operators, RAFT.* and SHARD.
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "commands/core/command.h"
#include "commands/core/help.h"

namespace kiwi::commands {

// These commands may wait, and so run on workers. They need data, which a removed node still has.
inline constexpr uint32_t kWithData = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti | kStale;
// These commands answer from memory.
inline constexpr uint32_t kAtOnce = kLoading | kStale | kNoScript;

inline constexpr std::string_view kReplicated = "Waits until the change is replicated";

constexpr CommandSpec OperatorRow(std::string_view name, Handler handler, int arity, uint32_t flags,
                                  std::string_view complexity, std::string_view summary) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = flags,
          .group = Group::kRaft,
          .categories = kCatAdmin | kCatDangerous,
          .since = "7.0.0",
          .complexity = complexity,
          .summary = summary};
}

// Marks a command whose reply differs between calls.
constexpr CommandSpec Varying(CommandSpec row) {
  row.tips = "nondeterministic_output";
  return row;
}

constexpr CommandSpec OperatorHelp(Handler handler) {
  return OperatorRow("help", handler, 2, kLoading | kStale, "O(1)", kHelpSummary);
}

constexpr CommandSpec OperatorContainer(std::string_view name,
                                        std::span<const CommandSpec> subcommands,
                                        std::string_view summary) {
  CommandSpec row = OperatorRow(name, nullptr, -2, 0, "Depends on subcommand.", summary);
  row.subcommands = subcommands;
  return row;
}

}  // namespace kiwi::commands
