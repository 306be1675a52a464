#include "ctl/status.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <future>
#include <nlohmann/json.hpp>
#include <vector>

#include "ctl/member.h"

namespace kiwi::ctl {
namespace {

using Json = nlohmann::ordered_json;

constexpr char kWarningsField[] = "warnings";
constexpr int64_t kWarningsTimeoutMs = 3000;  // A login may be delayed for a second.

std::string Pairs(const Value& map) {
  std::vector<TableRow> rows;
  for (size_t i = 0; i + 1 < map.items.size(); i += 2) {
    rows.push_back({map.items[i].text, map.items[i + 1].text});
  }
  return rows.empty() ? "" : Table(rows);
}

std::string Megabytes(const Value& bytes) {
  return std::to_string((bytes.number() + 500'000) / 1'000'000) + " MB";
}

// The estimate counts what lies compressed on the disk, and so may be passed.
std::string DescribeSnapshot(const Value& snapshot) {
  const bool sending = snapshot["direction"].text == "sending";
  const bool passed = snapshot["bytes_done"].number() > snapshot["bytes_estimated"].number();
  return std::string(sending ? "sending" : "receiving") + " a snapshot " +
         (sending ? "to" : "from") + " node " + snapshot["peer"].text + ": " +
         Megabytes(snapshot["bytes_done"]) +
         (passed ? " so far" : " of about " + Megabytes(snapshot["bytes_estimated"]));
}

Json ToJsonObject(const Value& map) {
  Json object = Json::object();
  for (size_t i = 0; i + 1 < map.items.size(); i += 2) {
    const Value& value = map.items[i + 1];
    Json& member = object[map.items[i].text];
    if (value.list) {
      member = Json::array();
      for (const Value& item : value.items) member.push_back(ToJsonObject(item));
    } else {
      member = value.integer ? Json(value.number()) : Json(value.text);
    }
  }
  return object;
}

}  // namespace

std::string Table(const std::vector<TableRow>& rows) {
  std::vector<size_t> widths(rows[0].size());
  for (const TableRow& row : rows) {
    for (size_t i = 0; i < row.size(); ++i) widths[i] = std::max(widths[i], row[i].size());
  }
  std::string text;
  for (const TableRow& row : rows) {
    std::string line;
    for (size_t i = 0; i < row.size(); ++i) {
      line += row[i] + std::string(widths[i] - row[i].size() + 2, ' ');
    }
    line.erase(line.find_last_not_of(' ') + 1);
    text += line + "\n";
  }
  return text;
}

std::string Cell(const Value& value) {
  return value.text.empty() || value.text == "-1" ? "-" : value.text;
}

std::string DescribeSize(int64_t bytes) {
  const auto amount = static_cast<double>(bytes);
  if (amount < 1e6) return fmt::format("{:.0f} kB", amount / 1e3);
  if (amount < 1e9) return fmt::format("{:.1f} MB", amount / 1e6);
  return fmt::format("{:.1f} GB", amount / 1e9);
}

std::string WriteFault(const Value& status) {
  const std::string node = "node " + status["node_id"].text;
  if (status["state"].text == "serving" && status["leader_id"].text == "0") {
    return "no leader is known to " + node +
           ": writes wait until a majority of the members can elect one";
  }
  const std::string& fault = status["write_fault"].text;
  return fault.empty() ? "" : node + " cannot commit writes: " + fault;
}

Result<Value> AskNodeStatus(const Address& node, const ClusterClientOptions& options,
                            int64_t timeout_ms) {
  KIWI_ASSIGN_OR_RETURN(Value status, AskNode(node, options.connect, timeout_ms, {"RAFT.STATUS"}));
  if (status.error) return Status(StatusCode::kUnavailable, node.ToString() + ": " + status.text);
  return status;
}

void AddWarnings(const ClusterClientOptions& options, Value* status) {
  const Value& own = *status;
  const auto ask = [&](const Value& member) -> std::string {
    if (member["id"].text == own["node_id"].text) return own[kWarningsField].text;
    const Member other = ListedMember(member, own);
    if (other.address.port == 0 || !other.connected) return {};
    const Result<MemberConnection> answer =
        ConnectToMember(other, options.connect, kWarningsTimeoutMs);
    return answer.ok() ? answer->proof[kWarningsField].text
                       : "its warnings are unknown: " + std::string(answer.status().message());
  };
  const auto name = std::ranges::find(status->items, "members", &Value::text);
  if (status->items.end() - name < 2) return;
  std::vector<Value>& members = name[1].items;
  std::vector<std::future<std::string>> answers;
  answers.reserve(members.size());
  for (const Value& member : members)
    answers.push_back(std::async(std::launch::async, ask, member));
  for (size_t i = 0; i < members.size(); ++i) {
    std::string warnings = answers[i].get();
    members[i].items.emplace_back().text = kWarningsField;
    members[i].items.emplace_back().text = std::move(warnings);
  }
}

std::vector<std::string> DescribeConditions(const Value& status) {
  std::vector<std::string> lines;
  for (const Value& snapshot : status["snapshots"].items) {
    lines.push_back(DescribeSnapshot(snapshot));
  }
  if (const std::string& error = status["storage_error"].text; !error.empty()) {
    lines.push_back("storage error: " + error);
  }
  for (const Value& member : status["members"].items) {
    if (const std::string& warnings = member[kWarningsField].text; !warnings.empty())
      lines.push_back("warning of node " + member["id"].text + ": " + warnings);
  }
  return lines;
}

std::string JsonOfMap(const Value& map) {
  return ToJsonObject(map).dump(-1, ' ', false, Json::error_handler_t::replace);
}

std::string DescribeGroup(const Value& status) {
  const std::string leader = status["leader_id"].text;
  std::string text = "cluster " + status["cluster_id"].text + ", generation " +
                     status["generation"].text + ", term " + status["term"].text + ", " +
                     (leader == "0" ? "no leader" : "leader " + leader) + ", committed " +
                     status["commit_index"].text + "; seen by node " + status["node_id"].text +
                     "\n";
  std::vector<TableRow> rows = {
      {"node", "role", "raft", "clients", "state", "match", "lag", "lag ms", "contact ms"}};
  for (const Value& member : status["members"].items) {
    rows.push_back({member["id"].text, member["role"].text, Cell(member["address"]),
                    Cell(member["client_address"]), Cell(member["state"]), Cell(member["match"]),
                    Cell(member["lag_entries"]), Cell(member["lag_ms"]),
                    Cell(member["last_contact_ms"])});
  }
  text += Table(rows);
  for (const std::string& line : DescribeConditions(status)) text += line + "\n";
  return text;
}

std::string Describe(const Value& value, bool maps) {
  if (!value.list) return value.text + "\n";
  const bool flat = std::none_of(value.items.begin(), value.items.end(),
                                 [](const Value& item) { return item.list; });
  if (maps && flat) return Pairs(value);
  std::string text;
  for (const Value& item : value.items) {
    if (maps && !text.empty()) text += "\n";
    text += Describe(item, maps);
  }
  return text;
}

}  // namespace kiwi::ctl
