// Builds the rows of the command table, and names their properties for COMMAND, ACL and HELP. A
// family lists its commands like this:
//
//   constexpr CommandSpec kListCommands[] = {
//       Spec("lpush", Lpush, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
//            {"key element...", "1.0.0", "O(1) for each element", "Prepends elements to a list."},
//            {.events = {'l', "lpush"}}),
//   };
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

// Commands that share a source file and a group.
struct Family {
  Group group = Group::kGeneric;  // For rows that set no group of their own.
  std::span<const CommandSpec> specs;
};

// Registers the function that supplies the command table's rows. Most families are defined in
// higher layers, so the program passes them in (server/tables.h). Call this before the first
// CommandTable::Get.
void SetFamilySource(std::vector<Family> (*all_families)());

constexpr CommandSpec Spec(std::string_view name, Handler handler, int arity, Flags flags,
                           const KeyArgs& keys, const CommandDocs& docs,
                           const CommandTraits& traits = {}) {
  return {keys, docs, traits, name, handler, arity, flags};
}

// --- common shapes of keys; `flags` are KeyFlags ---

constexpr KeyArgs OneKey(uint16_t flags) { return {{1, 1, 1}, flags}; }
constexpr KeyArgs AllKeys(uint16_t flags) { return {{1, -1, 1}, flags}; }
constexpr KeyArgs SubcommandKey(uint16_t flags) { return {{2, 2, 1}, flags}; }

inline constexpr KeyArgs kNoKeys = {};
inline constexpr KeyArgs kInspectsKey = OneKey(kKeyRO);  // The reply reveals no stored data.
inline constexpr KeyArgs kReadsKey = OneKey(kKeyRO | kKeyAccess);
inline constexpr KeyArgs kInsertsIntoKey = OneKey(kKeyRW | kKeyInsert);
inline constexpr KeyArgs kUpdatesKey = OneKey(kKeyRW | kKeyUpdate);
inline constexpr KeyArgs kReadsAndUpdatesKey = OneKey(kKeyRW | kKeyAccess | kKeyUpdate);
inline constexpr KeyArgs kDeletesFromKey = OneKey(kKeyRW | kKeyDelete);
inline constexpr KeyArgs kTakesFromKey = OneKey(kKeyRW | kKeyAccess | kKeyDelete);

// --- commands with subcommands ---

inline constexpr std::string_view kHelpSummary = "Lists the subcommands.";

// Replies to HELP with the syntax and summary of each subcommand of args[0], a container command
// such as CLIENT.
void ReplySubcommands(Context& ctx);
void ReplySubcommandsOf(std::string_view container, resp::ReplyWriter& reply);
// Replies to HELP with `lines`, between a usage line and the entry for HELP itself, as Redis does.
void ReplyHelp(resp::ReplyWriter& reply, std::string_view command,
               std::span<const std::string_view> lines);
// Returns the error message for a subcommand with wrong arguments. `command` is the parent
// command's name in upper case.
std::string SubcommandError(Args args, std::string_view command);
void ReplySubcommandError(Context& ctx, std::string_view command);

constexpr CommandSpec Container(std::string_view name, std::span<const CommandSpec> subcommands,
                                std::string_view since, std::string_view summary,
                                Special special = Special::kNone) {
  return Spec(name, nullptr, -2, 0, kNoKeys, {"", since, "Depends on subcommand.", summary},
              {.subcommands = subcommands, .special = special});
}

constexpr CommandSpec Help(std::string_view since) {
  return Spec("help", ReplySubcommands, 2, kLoading | kStale, kNoKeys,
              {"", since, "O(1)", kHelpSummary});
}

// --- the names that COMMAND and ACL show ---

std::vector<std::string_view> FlagNames(const CommandSpec& spec);
std::vector<std::string_view> KeyFlagNames(uint16_t key_flags);
std::vector<std::string_view> CategoryNames(uint32_t categories);  // Without the "@".
std::optional<Category> CategoryByName(std::string_view name);     // Ignores case.
std::string_view GroupName(Group group);

}  // namespace kiwi::commands
