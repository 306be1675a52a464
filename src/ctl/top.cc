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
#include "base/runtime/runtime.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

std::string NameCell(const Json& name) {
  constexpr size_t kWidthMax = 64;
  if (name.is_null()) return "(hidden)";
  const auto text = name.get<std::string>();
  return text.size() <= kWidthMax ? text : text.substr(0, kWidthMax - 3) + "...";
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

std::string DescribeTop(const Json& report, size_t rows_max) {
  const Json& memory = report.at("memory");
  std::string text = fmt::format(
      "{} keys take {}, of which {} never expire; {} % scanned. {:.0f} calls per second.\n",
      memory.at("keys").dump(), SizeCell(memory.at("bytes")),
      SizeCell(memory.at("persistent_bytes")), report.at("scanned_percent").dump(),
      report.at("calls").at("calls_per_second").get<double>());
  if (const auto missing = report.at("missing").get<std::vector<std::string>>(); !missing.empty())
    text += fmt::format("no figures from {}\n", fmt::join(missing, ", "));
  const auto add = [&](const char* list, TableRow heading, auto cells) {
    std::vector<TableRow> rows = {std::move(heading)};
    for (const Json& row : report.at(list)) {
      if (rows.size() <= rows_max) rows.push_back(cells(row));
    }
    if (rows.size() > 1) text += "\n" + Table(rows);
  };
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
  add("slow", {"slow command", "took", "on", "at", "client"}, [](const Json& row) {
    return TableRow{
        NameCell(row.at("command")), fmt::format("{} ms", row.at("us").get<int64_t>() / 1000),
        row.at("node").get<std::string>(),
        backup::FormatUtc(row.at("unix_s").get<int64_t>() * 1000), NameCell(row.at("client"))};
  });
  return text;
}

// Returns the number of rows with which all six tables fit on the terminal.
size_t RowsThatFit() {
  constexpr int kTables = 6;
  winsize size{};
  ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
  return static_cast<size_t>(std::max(2, (size.ws_row - 3) / kTables - 2));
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
      PrintLine("\x1b[H\x1b[2J" + DescribeTop(report, RowsThatFit()));
    } else if (IsComplete(report) || deadline.expired()) {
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
      .description = "Show which keys, commands and clients take the cluster's memory and time",
      .footer = "On a terminal, it runs until Ctrl-C. Otherwise it prints one complete report.",
      .run =
          [](const Globals& globals) { return ExitCode(ShowTop(globals.cluster, &SystemClock())); },
  };
}

}  // namespace kiwi::ctl
