#include "commands/admin/command_docs.h"

#include <algorithm>
#include <string>

#include "base/text.h"
#include "commands/admin/command_syntax.h"
#include "commands/core/command_names.h"
#include "commands/core/renames.h"

namespace kiwi::commands {
namespace {

using protocol::ReplyWriter;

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
    reply.Map(3);
    reply.Bulk("keynumidx");
    reply.Integer(0);
    reply.Bulk("firstkey");
    reply.Integer(1);
    reply.Bulk("keystep");
    reply.Integer(key_spec.step);
    return;
  }
  reply.Bulk("range");
  reply.Bulk("spec");
  reply.Map(3);
  reply.Bulk("lastkey");
  reply.Integer(key_spec.last);
  reply.Bulk("keystep");
  reply.Integer(key_spec.step);
  reply.Bulk("limit");
  reply.Integer(key_spec.limit);
}

void ReplyPair(ReplyWriter& reply, std::string_view name, std::string_view value) {
  reply.Bulk(name);
  reply.Bulk(value);
}

// Numbers the key arguments of a command. The last key specification covers all further keys.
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

}  // namespace

bool IsPublic(const Command& command) {
  const Command& named = command.parent != nullptr ? *command.parent : command;
  return !command.Is(kInternal) && Renames::Local().Resolve(named.full_name).has_value();
}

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

}  // namespace kiwi::commands
