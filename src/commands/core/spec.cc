#include "commands/core/spec.h"

#include <string>
#include <utility>
#include <vector>

#include "base/text.h"
#include "commands/core/args.h"

namespace kiwi::commands {

void ReplySubcommands(Context& ctx) { ReplySubcommandsOf(ctx.args[0], ctx.reply); }

void ReplySubcommandsOf(std::string_view container, resp::ReplyWriter& reply) {
  std::vector<std::string> lines;
  for (const Command& subcommand : CommandTable::Get().FindByName(container)->subcommands) {
    const CommandSpec& spec = *subcommand.spec;
    if (spec.name == "help" || subcommand.Is(kInternal)) continue;
    lines.push_back(AsciiUpper(spec.name) + (spec.syntax.empty() ? "" : " ") +
                    std::string(spec.syntax));
    lines.push_back("    " + std::string(spec.summary));
  }
  ReplyHelp(reply, AsciiUpper(container),
            std::vector<std::string_view>(lines.begin(), lines.end()));
}

void ReplyHelp(resp::ReplyWriter& reply, std::string_view command,
               std::span<const std::string_view> lines) {
  reply.Array(lines.size() + 3);
  reply.Simple(std::string(command) + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
  for (const std::string_view line : lines) reply.Simple(line);
  reply.Simple("HELP");
  reply.Simple("    Print this help.");
}

std::string SubcommandError(Args args, std::string_view command) {
  constexpr size_t kShownBytes = 128;
  return "ERR unknown subcommand or wrong number of arguments for '" +
         std::string(UpToNul(args[1].substr(0, kShownBytes))) + "'. Try " + std::string(command) +
         " HELP.";
}

void ReplySubcommandError(Context& ctx, std::string_view command) {
  ctx.reply.Error(SubcommandError(ctx.args, command));
}

// --- names ---

namespace {

using Named = std::pair<uint64_t, std::string_view>;

constexpr Named kFlagNames[] = {
    {kWrite, "write"},
    {kReadOnly, "readonly"},
    {kDenyOom, "denyoom"},
    {kAdmin, "admin"},
    {kPubsub, "pubsub"},
    {kNoScript, "noscript"},
    {kBlocking | kAwaitsReplicas, "blocking"},
    {kLoading, "loading"},
    {kStale, "stale"},
    {kSkipMonitor, "skip_monitor"},
    {kSkipSlowlog, "skip_commandlog"},
    {kAsking, "asking"},
    {kFast, "fast"},
    {kNoAuth, "no_auth"},
    {kSentinel, "sentinel"},
    {kNoMandatoryKeys, "no_mandatory_keys"},
    {kNoAsyncLoading, "no_async_loading"},
    {kNoMulti, "no_multi"},
    {kMovableKeys, "movablekeys"},
    {kAllowBusy, "allow_busy"},
};

constexpr Named kKeyFlagNames[] = {
    {kKeyRO, "RO"},
    {kKeyRW, "RW"},
    {kKeyOW, "OW"},
    {kKeyRM, "RM"},
    {kKeyAccess, "access"},
    {kKeyUpdate, "update"},
    {kKeyInsert, "insert"},
    {kKeyDelete, "delete"},
    {kKeyNotKey, "not_key"},
    {kKeyIncomplete, "incomplete"},
    {kKeyVariableFlags, "variable_flags"},
};

constexpr Named kCategoryNames[] = {
    {kCatKeyspace, "keyspace"},
    {kCatRead, "read"},
    {kCatWrite, "write"},
    {kCatSet, "set"},
    {kCatSortedSet, "sortedset"},
    {kCatList, "list"},
    {kCatHash, "hash"},
    {kCatString, "string"},
    {kCatBitmap, "bitmap"},
    {kCatHyperloglog, "hyperloglog"},
    {kCatGeo, "geo"},
    {kCatStream, "stream"},
    {kCatPubsub, "pubsub"},
    {kCatAdmin, "admin"},
    {kCatFast, "fast"},
    {kCatSlow, "slow"},
    {kCatBlocking, "blocking"},
    {kCatDangerous, "dangerous"},
    {kCatConnection, "connection"},
    {kCatTransaction, "transaction"},
    {kCatScripting, "scripting"},
    {kCatJson, "json"},
    {kCatSearch, "search"},
};

std::vector<std::string_view> NamesOf(uint64_t bits, std::span<const Named> names) {
  std::vector<std::string_view> result;
  for (const auto& [bit, name] : names) {
    if (bits & bit) result.push_back(name);
  }
  return result;
}

}  // namespace

std::vector<std::string_view> FlagNames(const CommandSpec& spec) {
  return NamesOf(spec.flags, kFlagNames);
}

std::vector<std::string_view> KeyFlagNames(uint16_t key_flags) {
  return NamesOf(key_flags, kKeyFlagNames);
}

std::vector<std::string_view> CategoryNames(uint32_t categories) {
  return NamesOf(categories, kCategoryNames);
}

std::optional<Category> CategoryByName(std::string_view name) {
  for (const auto& [bit, category] : kCategoryNames) {
    if (EqualsIgnoreCase(name, category)) return static_cast<Category>(bit);
  }
  return std::nullopt;
}

std::string_view GroupName(Group group) {
  switch (group) {
    case Group::kGeneric:
    case Group::kInherited:
      return "generic";
    case Group::kString:
      return "string";
    case Group::kList:
      return "list";
    case Group::kSet:
      return "set";
    case Group::kSortedSet:
      return "sorted-set";
    case Group::kHash:
      return "hash";
    case Group::kPubsub:
      return "pubsub";
    case Group::kTransactions:
      return "transactions";
    case Group::kConnection:
      return "connection";
    case Group::kServer:
      return "server";
    case Group::kScripting:
      return "scripting";
    case Group::kHyperloglog:
      return "hyperloglog";
    case Group::kCluster:
      return "cluster";
    case Group::kGeo:
      return "geo";
    case Group::kStream:
      return "stream";
    case Group::kBitmap:
      return "bitmap";
    case Group::kJson:
      return "json";
    case Group::kSearch:
      return "search";
    case Group::kRaft:
      return "raft";
  }
  return "generic";
}

}  // namespace kiwi::commands
