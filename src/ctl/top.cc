#include "ctl/top.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "backup/target.h"
#include "base/display.h"
#include "base/runtime/runtime.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

std::string NameCell(const Json& name) {
  constexpr size_t kWidthMax = 64;
  return name.is_null() ? "(hidden)" : FitToColumns(EscapeText(name.get<std::string>()), kWidthMax);
}

std::string KeyCell(const Json& row) {
  const std::string name = row.at("name") == "\"\"" ? "(none)" : NameCell(row.at("name"));
  return row.at("db") == 0 ? name : fmt::format("{} (db {})", name, row.at("db").dump());
}

std::string SizeCell(const Json& bytes) { return DescribeSize(bytes.get<int64_t>()); }

TableRow CallCells(std::string name, const Json& row) {
  return {std::move(name), fmt::format("{:.0f}", row.at("calls_per_second").get<double>()),
          fmt::format("{:.1f} %", row.at("cpu_percent").get<double>()),
          SizeCell(row.at("bytes_per_second"))};
}

TableRow UserCells(const Json& row) {
  const auto figure = [&row](const char* name) { return row.at(name).get<double>(); };
  const int nodes = row.at("heavy_nodes").get<int>();
  return {NameCell(row.at("name")),
          fmt::format("{:.0f} %", figure("share_percent")),
          fmt::format("{:.1f} %", figure("cpu_percent")),
          fmt::format("{:.0f}", figure("calls_per_second")),
          row.at("connections").dump(),
          fmt::format("{:.0f}", figure("refusals_per_second")),
          row.at("refused").dump(),
          nodes == 0 ? "no" : fmt::format("on {} node{}", nodes, nodes == 1 ? "" : "s")};
}

std::string DescribeTop(const Json& report, size_t rows_max) {
  const Json& memory = report.at("memory");
  std::string text = fmt::format(
      "{} keys take {}, of which {} never expire; {} % scanned. {:.0f} calls per second.\n",
      memory.at("keys").dump(), SizeCell(memory.at("bytes")),
      SizeCell(memory.at("persistent_bytes")), report.at("scanned_percent").dump(),
      report.at("calls").at("calls_per_second").get<double>());
  if (const auto missing = report.at("missing").get<std::vector<std::string>>(); !missing.empty())
    text += fmt::format("no figures from {}\n", fmt::join(missing, ", "));
  const auto add = [&](const std::string& list, TableRow heading, auto cells) {
    std::vector<TableRow> rows = {std::move(heading)};
    // Even a small terminal shows who takes the time, and who takes the connections.
    const size_t shown = list == "users" ? std::max<size_t>(rows_max, 2) : rows_max;
    for (const Json& row : report.value(list, Json::array())) {  // 0.13 lists no users.
      if (rows.size() <= shown) rows.push_back(cells(row));
    }
    if (rows.size() > 1) text += "\n" + Table(rows);
  };
  add("users",
      {"user", "share", "of a core", "calls/s", "connections", "refused/s", "refused",
       "stepped back"},
      UserCells);
  add("prefixes", {"prefix", "keys", "size", "never expires"}, [](const Json& row) {
    return TableRow{KeyCell(row), row.at("keys").dump(), SizeCell(row.at("bytes")),
                    SizeCell(row.at("persistent_bytes"))};
  });
  add("large_keys", {"large key", "type", "size", "expires"}, [](const Json& row) {
    return TableRow{KeyCell(row), row.at("type").get<std::string>(), SizeCell(row.at("bytes")),
                    row.at("persistent_bytes") == 0 ? "yes" : "never"};
  });
  const auto heading = [](const char* name) {
    return TableRow{name, "calls/s", "of a core", "traffic/s"};
  };
  const auto by_name = [](const Json& row) { return CallCells(NameCell(row.at("name")), row); };
  add("hot_keys", heading("hot key"), [](const Json& row) { return CallCells(KeyCell(row), row); });
  add("commands", heading("command"), by_name);
  add("clients", heading("client"), by_name);
  add("slow", {"slow command", "took", "on", "at", "user", "client"}, [](const Json& row) {
    return TableRow{NameCell(row.at("command")),
                    fmt::format("{} ms", row.at("us").get<int64_t>() / 1000),
                    row.at("node").get<std::string>(),
                    backup::FormatUtc(row.at("unix_s").get<int64_t>() * 1000),
                    NameCell(row.value("user", Json(""))),
                    NameCell(row.at("client"))};
  });
  return text;
}

// Shortens the tables until they fit on the terminal.
std::string DescribeTopOnScreen(const Json& report) {
  winsize size{};
  ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
  for (size_t rows = 10;; --rows) {
    std::string text = DescribeTop(report, rows);
    if (rows == 1 || std::ranges::count(text, '\n') + 1 < size.ws_row) return text;
  }
}

// A member or a shard that stays silent for some seconds is not waited for.
bool IsComplete(const Json& report) {
  return report.at("scanned_percent") == 100 &&
         report.at("sampled_seconds") >= (report.at("missing").empty() ? 2 : 6);
}

}  // namespace

Status ShowTop(const ClusterClientOptions& options, Clock* clock) try {
  const bool live = isatty(STDOUT_FILENO) != 0 && !JsonEnabled();
  const runtime::Deadline deadline = runtime::System().After(options.timeout_ms * 1ms);
  // The figures of other members reach a report in three steps of a second. If somebody has asked
  // before, the first reports are complete, but predate this call.
  const runtime::Deadline fresh = runtime::System().After(3s);
  // Stay with one node, because behind a load balancer each connection would begin another scan.
  std::unique_ptr<Client> node;
  for (;; runtime::Pause(live ? 1000ms : 200ms)) {
    Result<Value> reply = Status(StatusCode::kNetwork, "not connected");
    if (node != nullptr) reply = node->Command({"RAFT.TOP"});
    if (!reply.ok()) reply = ClusterClient(options, clock).SendToAny({"RAFT.TOP"}, &node);
    KIWI_RETURN_IF_ERROR(reply.status());
    if (reply->error) return ErrorOf(*reply);
    node->SetTimeout(options.timeout_ms);
    const Json report = Json::parse(reply->text);
    if (live) {
      PrintLine("\x1b[H\x1b[2J" + DescribeTopOnScreen(report));
    } else if ((IsComplete(report) && fresh.expired()) || deadline.expired()) {
      Print(DescribeTop(report, SIZE_MAX), report);
      return {};
    }
  }
} catch (const Json::exception&) {
  return {StatusCode::kSerialization, "the node has sent a malformed report"};
}

Subcommand TopSubcommand() {
  return {
      .name = "top",
      .description =
          "Show which users, keys, commands and clients take the cluster's memory and time",
      .footer = "On a terminal, it runs until Ctrl-C. Otherwise it prints one complete report.",
      .run =
          [](const Globals& globals) { return ExitCode(ShowTop(globals.cluster, &SystemClock())); },
  };
}

}  // namespace kiwi::ctl
