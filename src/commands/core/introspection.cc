#include "commands/core/introspection.h"

#include <algorithm>
#include <functional>
#include <string>
#include <utility>

#include "base/glob.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/key_access.h"
#include "commands/core/modules.h"
#include "commands/core/operator_commands.h"
#include "commands/core/renames.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

// Maps each argument type to the argument names that have it. An argument that is not listed has
// the type "string".
constexpr std::pair<std::string_view, std::string_view> kNamesByType[] = {
    {"key", "destination key key1 key2 newkey receipt-key source"},
    {"integer",
     "bit bits bus-port client-id count cursor db db1 db2 decrement end epoch frequency increment "
     "index length max-staleness-ms milliseconds min-idle-time numfields numids numkeys numlocal "
     "numreplicas offset port protover rank seconds slot start stop timeout-ms ttl"},
    {"double", "amount height latitude longitude p radius score timeout weight width"},
    {"unix-time", "unix-time-milliseconds unix-time-seconds"},
    {"pattern", "pattern"},
};
constexpr std::string_view kPureToken = "pure-token";

bool ListsWord(std::string_view words, std::string_view word) {
  for (size_t at = 0; at < words.size();) {
    const size_t end = std::min(words.find(' ', at), words.size());
    if (words.substr(at, end - at) == word) return true;
    at = end + 1;
  }
  return false;
}

ArgumentDoc DocOfWord(std::string_view word) {
  if (word.front() < 'a' || word.front() > 'z') {
    return {.name = word, .type = kPureToken, .token = word};
  }
  for (const auto& [type, names] : kNamesByType) {
    if (ListsWord(names, word)) return {.name = word, .type = type};
  }
  return {.name = word, .type = "string"};
}

// Returns the part itself if there is only one. Otherwise wraps all parts in an argument of `type`,
// which is "block" or "oneof".
ArgumentDoc Combined(std::string_view type, std::vector<ArgumentDoc> parts) {
  if (parts.size() == 1) return std::move(parts.front());
  const std::string_view name = parts.front().name;
  return {.name = name, .type = type, .parts = std::move(parts)};
}

// Parses a command's syntax string (CommandDocs::syntax), which must be well formed.
class SyntaxParser {
 public:
  explicit SyntaxParser(std::string_view syntax) : rest_(syntax) {}

  // Reads arguments up to the end of an alternative.
  std::vector<ArgumentDoc> Sequence() {
    std::vector<ArgumentDoc> arguments;
    while (!rest_.empty() && rest_.find_first_of("|])") != 0) {
      ArgumentDoc next = Argument();
      // A literal word and the value after it are one argument.
      if (!arguments.empty() && arguments.back().type == kPureToken && !arguments.back().optional &&
          next.token.empty() && !next.optional) {
        next.token = arguments.back().token;
        arguments.pop_back();
      }
      arguments.push_back(std::move(next));
      Skip(" ");
    }
    return arguments;
  }

 private:
  bool Skip(std::string_view text) {
    const bool found = rest_.starts_with(text);
    if (found) rest_.remove_prefix(text.size());
    return found;
  }

  ArgumentDoc Argument() {
    ArgumentDoc argument;
    const bool optional = Skip("[");
    if (optional || Skip("(")) {
      std::vector<ArgumentDoc> alternatives;
      do {
        alternatives.push_back(Combined("block", Sequence()));
      } while (Skip("| "));
      Skip(optional ? "]" : ")");
      argument = Combined("oneof", std::move(alternatives));
      argument.optional |= optional;
    } else {
      const std::string_view word = rest_.substr(0, rest_.find_first_of(" .])"));
      rest_.remove_prefix(word.size());
      argument = DocOfWord(word);
    }
    if (Skip("...")) {
      argument.multiple = true;
      argument.multiple_token = !argument.token.empty();
    }
    return argument;
  }

  std::string_view rest_;
};

}  // namespace

std::vector<ArgumentDoc> ParseSyntax(std::string_view syntax) {
  return SyntaxParser(syntax).Sequence();
}

bool IsPublic(const Command& command) {
  const Command& named = command.parent != nullptr ? *command.parent : command;
  return !command.Is(kInternal) && Renames::Local().Resolve(named.full_name).has_value();
}

namespace {

using resp::ReplyWriter;

void ReplyNames(ReplyWriter& reply, const std::vector<std::string_view>& names,
                std::string_view prefix = {}) {
  reply.Set(names.size());
  for (const std::string_view name : names) reply.Simple(std::string(prefix) + std::string(name));
}

void ReplyTips(ReplyWriter& reply, std::string_view tips) {
  std::vector<std::string_view> list;
  while (!tips.empty()) {
    const size_t space = tips.find(' ');
    list.push_back(tips.substr(0, space));
    tips.remove_prefix(space == std::string_view::npos ? tips.size() : space + 1);
  }
  reply.Set(list.size());
  for (const std::string_view tip : list) reply.Bulk(tip);
}

void ReplyUnknownSpec(ReplyWriter& reply) {
  reply.Bulk("unknown");
  reply.Bulk("spec");
  reply.Map(0);
}

void ReplyKeySpec(ReplyWriter& reply, const KeySpec& key_spec) {
  reply.Map(key_spec.notes.empty() ? 3 : 4);
  if (!key_spec.notes.empty()) {
    reply.Bulk("notes");
    reply.Bulk(key_spec.notes);
  }
  reply.Bulk("flags");
  ReplyNames(reply, KeyFlagNames(key_spec.flags));
  reply.Bulk("begin_search");
  reply.Map(2);
  reply.Bulk("type");
  if (key_spec.unknown) {
    ReplyUnknownSpec(reply);
    reply.Bulk("find_keys");
    reply.Map(2);
    reply.Bulk("type");
    return ReplyUnknownSpec(reply);
  }
  const bool by_keyword = !key_spec.keyword.empty();
  reply.Bulk(by_keyword ? "keyword" : "index");
  reply.Bulk("spec");
  reply.Map(by_keyword ? 2 : 1);
  if (by_keyword) {
    reply.Bulk("keyword");
    reply.Bulk(key_spec.keyword);
  }
  reply.Bulk(by_keyword ? "startfrom" : "index");
  reply.Integer(key_spec.begin);
  reply.Bulk("find_keys");
  reply.Map(2);
  reply.Bulk("type");
  if (key_spec.numbered) {
    reply.Bulk("keynum");
    reply.Bulk("spec");
    return ReplyMap(reply, {{"keynumidx", 0}, {"firstkey", 1}, {"keystep", key_spec.step}});
  }
  reply.Bulk("range");
  reply.Bulk("spec");
  ReplyMap(reply,
           {{"lastkey", key_spec.last}, {"keystep", key_spec.step}, {"limit", key_spec.limit}});
}

void ReplyPair(ReplyWriter& reply, std::string_view name, std::string_view value) {
  reply.Bulk(name);
  reply.Bulk(value);
}

// Assigns each key argument of a command the index of its key specification. If there are more keys
// than specifications, the extra keys get the last index.
class KeySpecIndex {
 public:
  explicit KeySpecIndex(const CommandSpec& spec)
      : last_(std::max<int64_t>(std::ssize(KeySpecs(spec)) - 1, 0)) {}
  int64_t Next() { return std::min(next_++, last_); }

 private:
  const int64_t last_;
  int64_t next_ = 0;
};

void ReplyArguments(ReplyWriter& reply, const std::vector<ArgumentDoc>& arguments,
                    KeySpecIndex& keys) {
  reply.Bulk("arguments");
  reply.Array(arguments.size());
  for (const ArgumentDoc& argument : arguments) {
    std::vector<std::string_view> flags;
    if (argument.optional) flags.emplace_back("optional");
    if (argument.multiple) flags.emplace_back("multiple");
    if (argument.multiple_token) flags.emplace_back("multiple_token");
    const bool is_key = argument.type == "key";
    reply.Map(size_t{2} + is_key + !argument.token.empty() + !flags.empty() +
              !argument.parts.empty());
    ReplyPair(reply, "name", AsciiLower(argument.name));
    ReplyPair(reply, "type", argument.type);
    if (is_key) {
      reply.Bulk("key_spec_index");
      reply.Integer(keys.Next());
    }
    if (!argument.token.empty()) ReplyPair(reply, "token", argument.token);
    if (!flags.empty()) {
      reply.Bulk("flags");
      ReplyNames(reply, flags);
    }
    if (!argument.parts.empty()) ReplyArguments(reply, argument.parts, keys);
  }
}

// Writes the reply of COMMAND INFO: an array of ten elements, the last of which lists the
// subcommands.
void ReplyCommandInfo(ReplyWriter& reply, const Command& command) {
  const CommandSpec& spec = *command.spec;
  reply.Array(10);
  reply.Bulk(command.full_name);
  reply.Integer(spec.arity);
  ReplyNames(reply, FlagNames(spec));
  reply.Integer(spec.keys.first);
  reply.Integer(spec.keys.last);
  reply.Integer(spec.keys.step);
  ReplyNames(reply, CategoryNames(AclCategories(spec)), "@");
  ReplyTips(reply, spec.tips);
  const std::vector<KeySpec> specs = KeySpecs(spec);
  reply.Set(specs.size());
  for (const KeySpec& key_spec : specs) ReplyKeySpec(reply, key_spec);
  reply.Array(command.subcommands.size());
  for (const Command& subcommand : command.subcommands) ReplyCommandInfo(reply, subcommand);
}

// Writes the reply of COMMAND DOCS: the name, then a map with the subcommands inside.
void ReplyCommandDocs(ReplyWriter& reply, const Command& command) {
  const CommandSpec& spec = *command.spec;
  reply.Bulk(command.full_name);
  const std::vector<ArgumentDoc> arguments = ParseSyntax(spec.syntax);
  reply.Map(size_t{4} + !arguments.empty() + !command.subcommands.empty());
  ReplyPair(reply, "summary", spec.summary);
  ReplyPair(reply, "since", spec.since);
  ReplyPair(reply, "group", GroupName(spec.group));
  ReplyPair(reply, "complexity", spec.complexity);
  if (!arguments.empty()) {
    KeySpecIndex keys(spec);
    ReplyArguments(reply, arguments, keys);
  }
  if (command.subcommands.empty()) return;
  reply.Bulk("subcommands");
  reply.Map(command.subcommands.size());
  for (const Command& subcommand : command.subcommands) ReplyCommandDocs(reply, subcommand);
}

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

void CommandCount(Context& ctx) {
  ctx.reply.Integer(static_cast<int64_t>(PublicCommands().size()));
}

// --- LIST ---

using Filter = std::function<bool(const Command&)>;

// Returns false on a syntax error. Without FILTERBY, the filter accepts every command.
bool ParseFilter(Args args, Filter* filter) {
  if (args.empty()) {
    *filter = [](const Command&) { return true; };
    return true;
  }
  if (args.size() != 3 || !EqualsIgnoreCase(args[0], "filterby")) return false;
  const std::string_view what = args[2];
  if (EqualsIgnoreCase(args[1], "module")) {
    *filter = [what](const Command& command) {
      return std::ranges::any_of(kModules, [&](const Module& module) {
        return module.name == what && module.group == command.spec->group;
      });
    };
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

// Finds the keys of the command given in args[2] and the following arguments. Returns false after
// replying with an error.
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
    Spec("count", CommandCount, 2, kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(1)", "Returns the number of commands."}, {.categories = kCatConnection}),
    Spec("docs", Docs, -2, kLoading | kStale, kNoKeys,
         {"[command...]", "7.0.0", kPerCommand, "Returns the documentation of commands."},
         {.categories = kCatConnection, .tips = kAnyOrder}),
    Spec("getkeys", GetKeys, -3, kLoading | kStale, kNoKeys,
         {"command [arg...]", "2.8.13", kPerArgumentCost,
          "Returns the keys that a command call names."},
         {.categories = kCatConnection}),
    Spec("getkeysandflags", GetKeysAndFlags, -3, kLoading | kStale, kNoKeys,
         {"command [arg...]", "7.0.0", kPerArgumentCost,
          "Returns the keys that a command call names, and how it accesses them."},
         {.categories = kCatConnection}),
    Spec("help", ReplySubcommands, 2, kLoading | kStale, kNoKeys,
         {"", "5.0.0", "O(1)", kHelpSummary}, {.categories = kCatConnection}),
    Spec("info", CommandInfo, -2, kLoading | kStale, kNoKeys,
         {"[command...]", "2.8.13", kPerCommand,
          "Returns the arity, flags, key positions and categories of commands."},
         {.categories = kCatConnection, .tips = kAnyOrder}),
    Spec("list", CommandList, -2, kLoading | kStale, kNoKeys,
         {"[FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)]", "7.0.0",
          "O(N) where N is the total number of commands", "Returns the names of the commands."},
         {.categories = kCatConnection, .tips = kAnyOrder}),
};

constexpr CommandSpec kCommandCommands[] = {
    Spec("command", InfoOfAll, -1, kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(N) where N is the total number of commands",
          "Describes the commands that the server supports."},
         {.categories = kCatConnection, .subcommands = kCommandSubcommands, .tips = kAnyOrder}),
};

}  // namespace

Family CommandCommands() { return {Group::kServer, kCommandCommands}; }

}  // namespace kiwi::commands
