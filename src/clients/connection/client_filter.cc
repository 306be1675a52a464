#include "clients/connection/client_filter.h"

#include <algorithm>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/args.h"

namespace kiwi::connection {
namespace {

using commands::ClientFilter;
using commands::ClientInfo;
using commands::ClientType;
using commands::EqualsIgnoreCase;
using commands::Keyword;
using commands::kSyntaxError;
using commands::UpToNul;

bool ParseClientType(std::string_view name, ClientType* type) {
  constexpr Keyword<ClientType> kTypes[] = {{"normal", ClientType::kNormal},
                                            {"pubsub", ClientType::kPubsub},
                                            {"master", ClientType::kMaster},
                                            {"replica", ClientType::kReplica},
                                            {"slave", ClientType::kReplica}};
  const std::optional<ClientType> found = FindKeyword(name, kTypes);
  if (found) *type = *found;
  return found.has_value();
}

// If a filter is repeated, the last one wins, except that ids accumulate. A method that returns
// false has set `error_`.
class FilterParser {
 public:
  FilterParser(commands::Args args, const FilterContext& context)
      : args_(args), context_(context), skips_self_(context.kills) {}

  bool Parse(ClientFilter* filter);
  const std::string& error() const { return error_; }

 private:
  using Condition = std::function<bool(const ClientInfo&)>;

  bool Fail(std::string_view error) {
    error_ = error;
    return false;
  }
  bool ParseIds(size_t* at, std::vector<uint64_t>* ids);
  bool ParseOption(const std::string& name, std::string_view value);
  // These methods set `condition_` and ignore a "not-" prefix, which ParseOption applies.
  bool ParseSeconds(const std::string& name, std::string_view value);
  bool ParseLetters(std::string_view name, bool negated, std::string_view value);
  bool ParseDatabase(bool negated, std::string_view value);
  bool ParseProperty(std::string_view name, std::string_view value);

  const commands::Args args_;
  const FilterContext& context_;
  bool skips_self_;
  std::string error_;
  Condition condition_;
  std::map<std::string, Condition> conditions_;  // By filter name.
};

bool FilterParser::Parse(ClientFilter* filter) {
  if (context_.kills && args_.size() == 3) {  // CLIENT KILL <address>, the form of Redis 2.4
    filter->address = args_[2];
    filter->condition = [any = !args_[2].empty()](const ClientInfo&) { return any; };
    return true;
  }
  std::vector<uint64_t> excluded;
  for (size_t at = 2; at < args_.size(); ++at) {
    const std::string name = AsciiLower(args_[at]);
    if (++at == args_.size()) return Fail(kSyntaxError);
    const bool parsed = name == "id" || name == "not-id"
                            ? ParseIds(&at, name == "id" ? &filter->ids : &excluded)
                            : ParseOption(name, args_[at]);
    if (!parsed) return false;
    if (name == "addr") filter->address = args_[at];
  }
  std::ranges::sort(filter->ids);
  std::ranges::sort(excluded);
  if (skips_self_) filter->except_id = context_.caller_id;
  filter->condition = [excluded = std::move(excluded),
                       conditions = std::move(conditions_)](const ClientInfo& client) {
    return !std::ranges::binary_search(excluded, client.id) &&
           std::ranges::all_of(conditions, [&](const auto& named) { return named.second(client); });
  };
  return true;
}

// Parses one or more client ids from args[*at] on, and leaves *at at the last one.
bool FilterParser::ParseIds(size_t* at, std::vector<uint64_t>* ids) {
  int64_t id = 0;
  if (!ParseInt64(args_[*at], &id)) return Fail(kSyntaxError);
  for (; id > 0; ++*at) {
    ids->push_back(static_cast<uint64_t>(id));
    if (*at + 1 == args_.size() || !ParseInt64(args_[*at + 1], &id)) return true;
  }
  return Fail("ERR client-id should be greater than 0");
}

bool FilterParser::ParseOption(const std::string& name, std::string_view value) {
  if (name == "skipme") {
    skips_self_ = EqualsIgnoreCase(value, "yes");
    return skips_self_ || EqualsIgnoreCase(value, "no") || Fail(kSyntaxError);
  }
  const bool negated = name.starts_with("not-");
  const std::string_view property = std::string_view(name).substr(negated ? 4 : 0);
  bool parsed = false;
  if (name == "maxage" || name == "idle") {
    parsed = ParseSeconds(name, value);
  } else if (property == "flags" || property == "capa") {
    parsed = ParseLetters(property, negated, value);
  } else {
    parsed = property == "db" ? ParseDatabase(negated, value) : ParseProperty(property, value);
  }
  if (parsed) conditions_[name] = negated ? Condition(std::not_fn(condition_)) : condition_;
  return parsed;
}

bool FilterParser::ParseSeconds(const std::string& name, std::string_view value) {
  int64_t seconds = 0;
  if (!ParseInt64(value, &seconds))
    return Fail("ERR " + name + " is not an integer or out of range");
  if (seconds <= 0) return Fail("ERR " + name + " should be greater than 0");
  const auto field = name == "idle" ? &ClientInfo::idle_s : &ClientInfo::age_s;
  condition_ = [=](const ClientInfo& client) { return client.*field >= seconds; };
  return true;
}

bool FilterParser::ParseLetters(std::string_view name, bool negated, std::string_view value) {
  const bool of_flags = name == "flags";
  const std::string_view known = of_flags ? "OSMPxbtRBdcuAUreTIiEN" : "r";
  if (value.find_first_not_of(known) != std::string_view::npos) {
    const std::string negation = of_flags ? "NOT-FLAGS" : "NOT-CAPA";
    return Fail("ERR Unknown " + std::string(name) + " found in the " +
                (negated ? negation : "provided") + " filter: " + std::string(UpToNul(value)));
  }
  std::string wanted(known);
  std::erase_if(wanted, [&](char letter) { return value.find(letter) == std::string_view::npos; });
  condition_ = [=](const ClientInfo& client) {
    if (!of_flags) return wanted.empty() || client.follows_redirects;
    return wanted.find_first_not_of(ClientFlags(client)) == std::string::npos;
  };
  return true;
}

bool FilterParser::ParseDatabase(bool negated, std::string_view value) {
  const std::string error = negated ? "ERR NOT-DB" : "ERR DB";
  int64_t db = 0;
  if (!ParseInt64(value, &db)) return Fail(error + " is not an integer or out of range");
  if (const int count = context_.databases; db < 0 || db >= count) {
    return Fail(error + " number should be between 0 and " + std::to_string(count - 1));
  }
  condition_ = [db](const ClientInfo& client) { return client.db == db; };
  return true;
}

bool FilterParser::ParseProperty(std::string_view name, std::string_view value) {
  static constexpr std::pair<std::string_view, std::string ClientInfo::*> kTexts[] = {
      {"addr", &ClientInfo::address},
      {"laddr", &ClientInfo::local_address},
      {"user", &ClientInfo::user},
      {"name", &ClientInfo::name},
      {"lib-name", &ClientInfo::library_name},
      {"lib-ver", &ClientInfo::library_version}};
  if (name == "type") {
    ClientType type = ClientType::kNormal;
    if (!ParseClientType(value, &type)) {
      return Fail("ERR Unknown client type '" + std::string(UpToNul(value)) + "'");
    }
    condition_ = [type](const ClientInfo& client) { return client.type == type; };
    return true;
  }
  if (name == "ip") {
    condition_ = [value](const ClientInfo& client) {
      return !value.empty() && client.ip() == value;
    };
    return true;
  }
  if (name == "user" && !context_.user_exists(value)) {
    return Fail("ERR No such user '" + std::string(UpToNul(value)) + "'");
  }
  for (const auto& text : kTexts) {
    if (text.first != name) continue;
    condition_ = [value, field = text.second](const ClientInfo& client) {
      return !value.empty() && client.*field == value;
    };
    return true;
  }
  return Fail(kSyntaxError);
}

}  // namespace

Result<ClientFilter> ParseClientFilter(commands::Args args, const FilterContext& context) {
  FilterParser parser(args, context);
  ClientFilter filter;
  if (!parser.Parse(&filter)) return Status(StatusCode::kInvalidArgument, parser.error());
  return filter;
}

}  // namespace kiwi::connection
