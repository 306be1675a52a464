#include "ctl/output.h"

#include <fcntl.h>
#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <iostream>
#include <nlohmann/json.hpp>
#include <utility>

#include "base/display.h"
#include "base/mutex.h"

namespace kiwi::ctl {
namespace {

std::FILE* json_stream = nullptr;  // The original standard output; null without --json.

struct JsonResult {
  Mutex mu;
  Json fields KIWI_GUARDED_BY(mu) = Json::object();
};

JsonResult& TheResult() {
  static JsonResult result;
  return result;
}

bool WriteNow(std::FILE* stream, const std::string& text) {
  return std::fwrite(text.data(), 1, text.size(), stream) == text.size() &&
         std::fflush(stream) == 0;
}

}  // namespace

void EnableJson() {
  json_stream = fdopen(fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1), "w");
  dup2(STDERR_FILENO, STDOUT_FILENO);
}

bool JsonEnabled() { return json_stream != nullptr; }

void Report(const Json& fields) {
  if (!JsonEnabled()) return;
  JsonResult& result = TheResult();
  MutexLock lock(result.mu);
  for (const auto& field : fields.items()) {
    Json& stored = result.fields[field.key()];
    if (stored.is_array() && field.value().is_array()) {
      stored.insert(stored.end(), field.value().begin(), field.value().end());
    } else {
      stored = field.value();
    }
  }
}

Json Listed(const char* name, Json item) {
  Json fields;
  fields[name].push_back(std::move(item));
  return fields;
}

void Print(const std::string& text, const Json& fields) {
  Report(fields);
  if (!JsonEnabled()) WriteNow(stdout, text);
}

bool PrintEvent(const std::string& line, const Json& fields) {
  return JsonEnabled() ? WriteNow(json_stream, JsonText(fields) + "\n")
                       : WriteNow(stdout, line + "\n");
}

void PrintWarning(const std::string& text) {
  Print("warning: " + text + "\n", Listed("warnings", text));
}

void PrintLine(const std::string& line) { WriteNow(stdout, line + "\n"); }

void PrintNote(std::string_view line) { WriteNow(stderr, fmt::format("kiwi-ctl: {}\n", line)); }

Status Confirm(const std::string& plan, bool yes, const std::string& advice) {
  WriteNow(stderr, plan + "\n");
  if (yes) return {};
  if (isatty(STDIN_FILENO) == 1) {
    WriteNow(stderr, "Type yes to continue: ");
    if (std::string answer; std::getline(std::cin, answer) && answer == "yes") return {};
  }
  return {StatusCode::kInvalidArgument, "nothing was changed; " + advice};
}

int Fail(std::string_view message) {
  PrintNote(message);
  Report({{"error", message}});
  return kExitFailed;
}

int ExitCode(const Status& status) {
  if (status.ok()) return 0;
  Fail(status.message());
  const bool unknown =
      status.code() == StatusCode::kUnknownOutcome || status.code() == StatusCode::kAborted;
  return unknown ? kExitUnknown : kExitFailed;
}

int FinishOutput(int exit_code) {
  if (!JsonEnabled()) return exit_code;
  Json all = {{"ok", exit_code == 0}, {"exit_code", exit_code}};
  JsonResult& result = TheResult();
  MutexLock lock(result.mu);
  all.update(result.fields);
  WriteNow(json_stream, JsonText(all) + "\n");
  return exit_code;
}

// --- formatting ---

std::string Table(const std::vector<TableRow>& rows) {
  std::vector<size_t> widths(rows[0].size());
  for (const TableRow& row : rows) {
    for (size_t i = 0; i < row.size(); ++i) widths[i] = std::max(widths[i], ColumnsOf(row[i]));
  }
  std::string text;
  for (const TableRow& row : rows) {
    std::string line;
    for (size_t i = 0; i < row.size(); ++i) {
      line += row[i] + std::string(widths[i] - ColumnsOf(row[i]) + 2, ' ');
    }
    line.erase(line.find_last_not_of(' ') + 1);
    text += line + "\n";
  }
  return text;
}

std::string DescribeSize(int64_t bytes) {
  const auto amount = static_cast<double>(bytes);
  if (amount < 1e3) return fmt::format("{} B", bytes);
  if (amount < 1e6) return fmt::format("{:.0f} kB", amount / 1e3);
  if (amount < 1e9) return fmt::format("{:.1f} MB", amount / 1e6);
  return fmt::format("{:.1f} GB", amount / 1e9);
}

std::string DescribeAge(int64_t seconds) {
  if (seconds < 120) return fmt::format("{} s", seconds);
  if (seconds < 7200) return fmt::format("{} min", seconds / 60);
  return fmt::format("{} h", seconds / 3600);
}

std::string ShellCommand(const std::vector<std::string>& command) {
  std::string line;
  for (const std::string& word : command) {
    const bool plain = !word.empty() && word.find_first_of(" \t\n'\"\\$`*?;&|<>()#~") == word.npos;
    std::string quoted = word;
    for (size_t at = 0; !plain && (at = quoted.find('\'', at)) != quoted.npos; at += 4) {
      quoted.replace(at, 1, "'\\''");
    }
    line += (line.empty() ? "" : " ") + (plain ? word : "'" + quoted + "'");
  }
  return line;
}

std::string DescribeMap(const client::Value& map) {
  std::vector<TableRow> rows;
  for (size_t i = 0; i + 1 < map.items.size(); i += 2) {
    rows.push_back({map.items[i].text, map.items[i + 1].text});
  }
  return rows.empty() ? "" : Table(rows);
}

Json JsonOfMap(const client::Value& map) {
  Json object = Json::object();
  for (size_t i = 0; i + 1 < map.items.size(); i += 2) {
    const client::Value& value = map.items[i + 1];
    Json& member = object[map.items[i].text];
    if (value.list) {
      member = Json::array();
      for (const client::Value& item : value.items) member.push_back(JsonOfMap(item));
    } else {
      member = value.integer ? Json(value.number()) : Json(value.text);
    }
  }
  return object;
}

std::string JsonText(const Json& json) {
  return json.dump(-1, ' ', false, Json::error_handler_t::replace);
}

}  // namespace kiwi::ctl
