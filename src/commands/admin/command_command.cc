// COMMAND: the table of commands, told to clients.
#include <algorithm>
#include <functional>
#include <string>

#include "base/glob.h"
#include "commands/admin/command_docs.h"
#include "commands/core/args.h"
#include "commands/core/command_names.h"
#include "commands/core/key_access.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

std::vector<const Command*> PublicCommands() {
  std::vector<const Command*> commands;
  for (const Command& command : CommandTable::Get().commands()) {
    if (IsPublic(command)) commands.push_back(&command);
  }
  return commands;
}

const Command* FindPublic(std::string_view full_name) {
  const Command* command = CommandTable::Get().FindByName(full_name);
  return command != nullptr && IsPublic(*command) ? command : nullptr;
}

void InfoOfAll(Context& ctx) {
  const auto commands = PublicCommands();
  ctx.reply.Array(commands.size());
  for (const Command* command : commands) ReplyCommandInfo(ctx.reply, *command);
}

void CommandInfo(Context& ctx) {
  if (ctx.args.size() == 2) return InfoOfAll(ctx);
  const Args names = ctx.args.subspan(2);
  ReplyBound bound(ctx);
  ctx.reply.Array(names.size());
  for (const std::string_view name : names) {
    if (const Command* command = FindPublic(name)) {
      ReplyCommandInfo(ctx.reply, *command);
    } else {
      ctx.reply.Null();
    }
    if (bound.Exceeded()) return;
  }
}

void Docs(Context& ctx) {
  std::vector<const Command*> commands;
  if (ctx.args.size() == 2) {
    commands = PublicCommands();
  } else {
    for (const std::string_view name : ctx.args.subspan(2)) {
      if (const Command* command = FindPublic(name)) commands.push_back(command);
    }
  }
  ReplyBound bound(ctx);
  ctx.reply.Map(commands.size());
  for (const Command* command : commands) {
    ReplyCommandDocs(ctx.reply, *command);
    if (bound.Exceeded()) return;
  }
}

void Count(Context& ctx) { ctx.reply.Integer(static_cast<int64_t>(PublicCommands().size())); }

// --- LIST ---

using Filter = std::function<bool(const Command&)>;

// False: a syntax error. No filter at all accepts every command.
bool ParseFilter(Args args, Filter* filter) {
  if (args.empty()) {
    *filter = [](const Command&) { return true; };
    return true;
  }
  if (args.size() != 3 || !EqualsIgnoreCase(args[0], "filterby")) return false;
  const std::string_view what = args[2];
  if (EqualsIgnoreCase(args[1], "module")) {
    *filter = [](const Command&) { return false; };  // there are no modules
  } else if (EqualsIgnoreCase(args[1], "aclcat")) {
    const std::optional<Category> category = CategoryByName(what);
    *filter = [category](const Command& command) {
      return category && (AclCategories(*command.spec) & *category) != 0;
    };
  } else if (EqualsIgnoreCase(args[1], "pattern")) {
    *filter = [what](const Command& command) { return GlobMatch(what, command.full_name, true); };
  } else {
    return false;
  }
  return true;
}

void CommandList(Context& ctx) {
  Filter filter;
  if (!ParseFilter(ctx.args.subspan(2), &filter)) return ctx.reply.Error(kSyntaxError);
  std::vector<std::string_view> names;
  for (const Command* command : PublicCommands()) {
    if (filter(*command)) names.push_back(command->full_name);
    for (const Command& subcommand : command->subcommands) {
      if (filter(subcommand)) names.push_back(subcommand.full_name);
    }
  }
  ctx.reply.Array(names.size());
  for (const std::string_view name : names) ctx.reply.Bulk(name);
}

// --- GETKEYS ---

// Of the command that the arguments from 2 on make. False: the error is written.
bool FindKeys(Context& ctx, const Command** command, std::vector<int>* positions) {
  const Args args = ctx.args.subspan(2);
  *command = CommandTable::Get().Find(args);
  if (*command == nullptr || !IsPublic(**command)) {
    ctx.reply.Error("ERR Invalid command specified");
    return false;
  }
  const CommandSpec& spec = *(*command)->spec;
  if (spec.keys.first == 0 && spec.find_keys == nullptr) {
    ctx.reply.Error("ERR The command has no key arguments");
    return false;
  }
  if (!CommandTable::ArityOk(**command, args.size())) {
    ctx.reply.Error("ERR Invalid number of arguments specified for command");
    return false;
  }
  if (!CommandTable::KeyPositions(**command, args, positions)) {
    if (spec.flags & kNoMandatoryKeys) {
      ctx.reply.Array(0);
    } else {
      ctx.reply.Error("ERR Invalid arguments specified for command");
    }
    return false;
  }
  return true;
}

void GetKeys(Context& ctx) {
  const Command* command = nullptr;
  std::vector<int> positions;
  if (!FindKeys(ctx, &command, &positions)) return;
  ctx.reply.Array(positions.size());
  for (const int i : positions) ctx.reply.Bulk(ctx.args[static_cast<size_t>(i) + 2]);
}

void GetKeysAndFlags(Context& ctx) {
  const Command* command = nullptr;
  std::vector<int> positions;
  if (!FindKeys(ctx, &command, &positions)) return;
  std::vector<KeyUse> uses;
  FindKeyUses(*command, ctx.args.subspan(2), &uses);
  ctx.reply.Array(uses.size());
  for (const KeyUse& use : uses) {
    ctx.reply.Array(2);
    ctx.reply.Bulk(ctx.args[static_cast<size_t>(use.position) + 2]);
    const auto names = KeyFlagNames(use.flags);
    ctx.reply.Set(names.size());
    for (const std::string_view name : names) ctx.reply.Simple(name);
  }
}

constexpr std::string_view kAnyOrder = "nondeterministic_output_order";
constexpr std::string_view kPerCommand = "O(N) where N is the number of commands to look up";
constexpr std::string_view kPerArgumentCost =
    "O(N) where N is the number of arguments to the command";

constexpr CommandSpec kCommandSubcommands[] = {
    Spec("count", Count, 2, kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(1)", "Answers how many commands there are."},
         {.categories = kCatConnection}),
    Spec("docs", Docs, -2, kLoading | kStale, kNoKeys,
         {"[command...]", "7.0.0", kPerCommand, "Answers what commands are for."},
         {.categories = kCatConnection, .tips = kAnyOrder}),
    Spec("getkeys", GetKeys, -3, kLoading | kStale, kNoKeys,
         {"command [arg...]", "2.8.13", kPerArgumentCost, "Answers the keys of a command."},
         {.categories = kCatConnection}),
    Spec("getkeysandflags", GetKeysAndFlags, -3, kLoading | kStale, kNoKeys,
         {"command [arg...]", "7.0.0", kPerArgumentCost,
          "Answers the keys of a command, and what is done to them."},
         {.categories = kCatConnection}),
    Spec("help", ReplySubcommands, 2, kLoading | kStale, kNoKeys,
         {"", "5.0.0", "O(1)", kHelpSummary}, {.categories = kCatConnection}),
    Spec("info", CommandInfo, -2, kLoading | kStale, kNoKeys,
         {"[command...]", "2.8.13", kPerCommand,
          "Answers arity, flags, keys and categories of commands."},
         {.categories = kCatConnection, .tips = kAnyOrder}),
    Spec("list", CommandList, -2, kLoading | kStale, kNoKeys,
         {"[FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)]", "7.0.0",
          "O(N) where N is the total number of commands", "Answers the names of the commands."},
         {.categories = kCatConnection, .tips = kAnyOrder}),
};

constexpr CommandSpec kCommandCommands[] = {
    Spec("command", InfoOfAll, -1, kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(N) where N is the total number of commands",
          "Tells clients about the commands."},
         {.categories = kCatConnection, .subcommands = kCommandSubcommands, .tips = kAnyOrder}),
};

}  // namespace

Family CommandCommands() { return {Group::kServer, kCommandCommands}; }

}  // namespace kiwi::commands
