#include "monitoring/top/report.h"

#include <cmath>
#include <nlohmann/json.hpp>

#include "base/display.h"
#include "base/metrics/report.h"
#include "commands/acl/users.h"
#include "commands/core/command.h"

namespace kiwi::monitoring {
namespace {

using OrderedJson = nlohmann::ordered_json;

void ScaleFigures(double factor, std::initializer_list<uint64_t*> figures) {
  for (uint64_t* const figure : figures)
    *figure = static_cast<uint64_t>(static_cast<double>(*figure) * factor);
}

// Leaves out `app:` if nearly all of it is `app:session:`.
std::vector<MemoryRow> MostSpecific(const std::vector<MemoryRow>& prefixes) {
  std::vector<MemoryRow> kept = prefixes;
  std::erase_if(kept, [&prefixes](const MemoryRow& outer) {
    return !outer.name.empty() && std::ranges::any_of(prefixes, [&outer](const MemoryRow& inner) {
      return inner.db == outer.db && inner.name.size() > outer.name.size() &&
             inner.name.starts_with(outer.name) && inner.bytes >= outer.bytes - outer.bytes / 20;
    });
  });
  return kept;
}

OrderedJson FiguresOf(const MemoryRow& row) {
  return {{"keys", row.keys}, {"bytes", row.bytes}, {"persistent_bytes", row.persistent_bytes}};
}

OrderedJson FiguresOf(const CallRow& row) {
  const auto rate = [](uint64_t figure) { return static_cast<double>(figure) / kRateSeconds; };
  return {{"calls_per_second", rate(row.calls)},
          {"cpu_percent", std::round(rate(row.cpu_ns) / 1e5) / 100},
          {"bytes_per_second", std::llround(rate(row.net_bytes))}};
}

// `identify` returns the fields that go before the figures.
template <typename Row>
OrderedJson ListOf(const std::vector<Row>& rows, auto identify) {
  OrderedJson list = OrderedJson::array();
  for (size_t i = 0; i < std::min(rows.size(), kShownRowsMax); ++i) {
    list.push_back(identify(rows[i]));
    list.back().update(FiguresOf(rows[i]));
  }
  return list;
}

// Names come from clients, and end up on terminals.
OrderedJson NameIf(bool visible, const std::string& name) {
  return visible ? OrderedJson(QuoteText(name)) : OrderedJson();
}

OrderedJson ListOfUsers(const TopReport& report, bool named) {
  OrderedJson list = OrderedJson::array();
  for (size_t i = 0; i < std::min(report.users.size(), kShownRowsMax); ++i) {
    const UserRow& row = report.users[i];
    const double share = metrics::Ratio(row.calls.cpu_ns, report.all_users.calls.cpu_ns);
    list.push_back({{"name", NameIf(named, row.name)},
                    {"share_percent", std::round(share * 1000) / 10},
                    {"connections", row.connections},
                    {"refusals_per_second", static_cast<double>(row.refusals) / kRateSeconds},
                    {"refused", row.refused},
                    {"heavy_nodes", row.heavy_nodes}});
    list.back().update(FiguresOf(row.calls));
  }
  return list;
}

}  // namespace

void MemoryRow::Scale(double factor) { ScaleFigures(factor, {&keys, &bytes, &persistent_bytes}); }
void CallRow::Scale(double factor) { ScaleFigures(factor, {&calls, &cpu_ns, &net_bytes}); }

void UserRow::Add(const UserRow& other) {
  calls.Add(other.calls);
  refusals += other.refusals;
  refused += other.refused;
  connections += other.connections;
  heavy_nodes += other.heavy_nodes;
}

void UserRow::ScaleRates(double factor) {
  calls.Scale(factor);
  ScaleFigures(factor, {&refusals});
}

void TopReport::RankUsers() {
  KeepLargest(&users, kRowsMax, [this](const UserRow& row) {
    const double share = std::max({metrics::Ratio(row.calls.cpu_ns, all_users.calls.cpu_ns),
                                   metrics::Ratio(row.connections, all_users.connections),
                                   metrics::Ratio(row.refusals, all_users.refusals)});
    return std::tuple(row.heavy_nodes != 0, share, row.refused);
  });
}

void TopReport::AddMember(const TopReport& other) {
  all_users.Add(other.all_users);
  for (const UserRow& row : other.users) {
    const auto known = std::ranges::find(users, row.name, &UserRow::name);
    known != users.end() ? known->Add(row) : users.push_back(row);
  }
  RankUsers();
  sampled_s = std::min(sampled_s, other.sampled_s);
  calls.Add(other.calls);
  AddRows(other.hot_keys, &CallRow::calls, &hot_keys);
  AddRows(other.commands, &CallRow::cpu_ns, &commands);
  AddRows(other.clients, &CallRow::cpu_ns, &clients);
  slow.insert(slow.end(), other.slow.begin(), other.slow.end());
  KeepLargest(&slow, kShownRowsMax, &SlowRow::us);
}

void TopReport::AddShard(const TopReport& other) {
  AddMember(other);
  scanned_percent = std::min(scanned_percent, other.scanned_percent);
  missing.insert(missing.end(), other.missing.begin(), other.missing.end());
  memory.Add(other.memory);
  AddRows(other.prefixes, &MemoryRow::bytes, &prefixes, kPrefixesMax);
  AddRows(other.large_keys, &MemoryRow::bytes, &large_keys);
}

std::string TopReport::ToJson(const acl::AclUser* user) const {
  const auto key = [user](const auto& row, bool is_prefix = false) {
    const bool visible = user != nullptr && MayRead(*user, row.db, row.name, is_prefix);
    return OrderedJson{{"db", row.db}, {"name", NameIf(visible, row.name)}};
  };
  const auto typed_key = [&key](const MemoryRow& row) {
    OrderedJson fields = key(row);
    fields["type"] = row.type;
    return fields;
  };
  const auto client = [user](const std::string& name) {
    return user != nullptr ? OrderedJson(EscapeText(name)) : OrderedJson();
  };
  OrderedJson slow_calls = OrderedJson::array();
  for (const SlowRow& row : slow) {
    slow_calls.push_back(
        {{"unix_s", row.unix_s},
         {"us", row.us},
         {"node", row.node},
         {"command", row.command},
         {"client", client(row.client)},
         {"user", row.user.empty() ? OrderedJson("") : NameIf(user != nullptr, row.user)}});
  }
  const OrderedJson report = {
      {"scanned_percent", scanned_percent},
      {"sampled_seconds", sampled_s},
      {"missing", missing},
      {"users", ListOfUsers(*this, user != nullptr)},
      {"memory", FiguresOf(memory)},
      {"prefixes",
       ListOf(MostSpecific(prefixes), [&key](const MemoryRow& row) { return key(row, true); })},
      {"large_keys", ListOf(large_keys, typed_key)},
      {"calls", FiguresOf(calls)},
      {"hot_keys", ListOf(hot_keys, key)},
      {"commands",
       ListOf(commands, [](const CallRow& row) { return OrderedJson{{"name", row.name}}; })},
      {"clients",
       ListOf(clients,
              [&client](const CallRow& row) { return OrderedJson{{"name", client(row.name)}}; })},
      {"slow", std::move(slow_calls)}};
  return report.dump(-1, ' ', false, OrderedJson::error_handler_t::replace);
}

bool MayRead(const acl::AclUser& user, uint32_t db, const std::string& name, bool is_prefix) {
  const commands::Command& get = *commands::CommandTable::Get().FindByName("get");
  const std::string_view args[] = {"get", name};
  if (!is_prefix && name.size() < kNameBytesMax) return !user.permissions.Check(get, args, db);
  return user.permissions.AllowsPrefixes(get, args, db, {&name, 1},
                                         commands::kKeyRO | commands::kKeyAccess);
}

}  // namespace kiwi::monitoring
