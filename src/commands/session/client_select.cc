// CLIENT LIST and CLIENT KILL: commands that choose among the connections.
#include <algorithm>
#include <functional>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/session/client_commands.h"
#include "commands/views/client_info.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"

namespace kiwi::commands {
namespace {

bool ParseClientType(std::string_view name, ClientType* type) {
  if (EqualsIgnoreCase(name, "normal")) {
    *type = ClientType::kNormal;
  } else if (EqualsIgnoreCase(name, "pubsub")) {
    *type = ClientType::kPubsub;
  } else if (EqualsIgnoreCase(name, "master")) {
    *type = ClientType::kMaster;
  } else if (EqualsIgnoreCase(name, "replica") || EqualsIgnoreCase(name, "slave")) {
    *type = ClientType::kReplica;
  } else {
    return false;
  }
  return true;
}

std::string_view IpOf(const ClientInfo& client) {
  if (client.unix_socket) return {};
  const std::string_view ip = std::string_view(client.address).substr(0, client.address.rfind(':'));
  return ip.starts_with('[') ? ip.substr(1, ip.size() - 2) : ip;
}

// Reads the filters of CLIENT LIST and CLIENT KILL. Of a repeated filter the last one counts, but
// ids add up. Methods that return bool have written the error when they return false.
class FilterParser {
 public:
  FilterParser(Context& ctx, bool skips_self) : ctx_(ctx), skips_self_(skips_self) {}

  // The filter points into the command's arguments.
  bool Parse(ClientFilter* filter);

 private:
  using Condition = std::function<bool(const ClientInfo&)>;

  bool Fail(std::string_view error) {
    ctx_.reply.Error(error);
    return false;
  }
  bool ParseIds(size_t* at, std::vector<uint64_t>* ids);
  bool ParseOption(const std::string& name, std::string_view value);
  // These methods set `condition_` for a filter whose name is without "not-".
  bool ParseSeconds(const std::string& name, std::string_view value);
  bool ParseLetters(std::string_view name, bool negated, std::string_view value);
  bool ParseDatabase(bool negated, std::string_view value);
  bool ParseProperty(std::string_view name, std::string_view value);

  Context& ctx_;
  bool skips_self_;
  Condition condition_;
  std::map<std::string, Condition> conditions_;  // The key is the filter's name.
};

bool FilterParser::Parse(ClientFilter* filter) {
  std::vector<uint64_t> excluded;
  for (size_t at = 2; at < ctx_.args.size(); ++at) {
    const std::string name = AsciiLower(ctx_.args[at]);
    if (++at == ctx_.args.size()) return Fail(kSyntaxError);
    const bool parsed = name == "id" || name == "not-id"
                            ? ParseIds(&at, name == "id" ? &filter->ids : &excluded)
                            : ParseOption(name, ctx_.args[at]);
    if (!parsed) return false;
  }
  std::ranges::sort(filter->ids);
  std::ranges::sort(excluded);
  if (skips_self_) filter->except_id = ctx_.session->id();
  filter->condition = [excluded = std::move(excluded),
                       conditions = std::move(conditions_)](const ClientInfo& client) {
    return !std::ranges::binary_search(excluded, client.id) &&
           std::ranges::all_of(conditions, [&](const auto& named) { return named.second(client); });
  };
  return true;
}

// Leaves *at at the last id.
bool FilterParser::ParseIds(size_t* at, std::vector<uint64_t>* ids) {
  int64_t id = 0;
  if (!ParseInt64(ctx_.args[*at], &id)) return Fail(kSyntaxError);
  for (; id > 0; ++*at) {
    ids->push_back(static_cast<uint64_t>(id));
    if (*at + 1 == ctx_.args.size() || !ParseInt64(ctx_.args[*at + 1], &id)) return true;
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
  if (const int count = ctx_.keyspace.databases(); db < 0 || db >= count) {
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
      return !value.empty() && IpOf(client) == value;
    };
    return true;
  }
  if (name == "user" && ctx_.server->users->Find(value) == nullptr) {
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

// Closes them; the caller's own connection, when it is among them, behind this reply.
size_t Kill(Context& ctx, const ClientFilter& filter) {
  const uint64_t self = ctx.session->id();
  if (filter.except_id != self && filter.Matches(ctx.session->Describe())) {
    ctx.session->CloseAfterReply();
  }
  return ctx.server->clients->Kill(filter, self);
}

}  // namespace

ClientInfo DescribeSelf(const SessionView& session) {
  ClientInfo info = session.Describe();
  info.db = session.db();
  info.resp_version = session.resp_version();
  info.priority = session.priority();
  return info;
}

void ClientList(Context& ctx) {
  ClientFilter filter;
  if (!FilterParser(ctx, /*skips_self=*/false).Parse(&filter)) return;
  const uint64_t self = ctx.session->id();
  std::string text;
  for (const ClientInfo& client : ctx.server->clients->List(filter)) {
    text += FormatClientInfo(client.id == self ? DescribeSelf(*ctx.session) : client);
    text += '\n';
  }
  ctx.reply.Verbatim(text);
}

void ClientKill(Context& ctx) {
  ClientFilter filter;
  if (ctx.args.size() == 3) {  // CLIENT KILL <address>, the form of Redis 2.4
    filter.address = ctx.args[2];
    if (Kill(ctx, filter) == 0) return ctx.reply.Error("ERR No such client");
    return ctx.reply.Ok();
  }
  if (!FilterParser(ctx, /*skips_self=*/true).Parse(&filter)) return;
  ctx.reply.Integer(static_cast<int64_t>(Kill(ctx, filter)));
}

}  // namespace kiwi::commands
