// All output of kiwi-ctl: text, JSON, confirmation prompts and exit codes.
//
// With --json, standard output holds only JSON objects, one per line, and the last one is the
// result. All other output is then redirected to standard error, even if it bypasses these
// functions, so no subcommand can break the format. All functions are thread-safe, except
// EnableJson.
#pragma once

#include <cstdint>
#include <nlohmann/json_fwd.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "net/client/client.h"

namespace kiwi::ctl {

using Json = nlohmann::ordered_json;

// Turns on --json. Call it at most once, before any output and before threads start.
void EnableJson();
bool JsonEnabled();

// Adds fields to the JSON result. If an array field already exists, the new items are appended to
// it.
void Report(const Json& fields);
// Returns {name: [item]}. Passing this to Report appends `item` to the result's array `name`.
Json Listed(const char* name, Json item);
// Prints `text` without adding a newline. With --json, adds `fields` to the JSON result instead.
void Print(const std::string& text, const Json& fields);
// Prints `line` at once, or with --json prints `fields` as a JSON line. For commands that stream
// their output. Returns false if the write fails.
bool PrintEvent(const std::string& line, const Json& fields);
// Prints "warning: text", or with --json adds the text to "warnings".
void PrintWarning(const std::string& text);
// Prints a progress line and flushes it, even if the output is a pipe.
void PrintLine(const std::string& line);
// Writes `line` to standard error, prefixed with the program's name.
void PrintNote(std::string_view line);

// Asks the operator to confirm a step that deletes data or lowers redundancy. `plan` says what will
// happen to which cluster, and is always shown. Succeeds if `yes` is set or the operator types yes
// at a terminal. Otherwise it returns an error that ends with `advice`.
Status Confirm(const std::string& plan, bool yes,
               const std::string& advice = "add --yes to continue");

inline constexpr int kExitFailed = 1;
inline constexpr int kExitUnknown = 2;   // The command may have taken effect.
inline constexpr int kExitDegraded = 3;  // Only from `status`.

// Prints an error, adds it to the JSON result, and returns kExitFailed.
int Fail(std::string_view message);
// Returns 0 for ok. Otherwise it reports the error like Fail, and returns kExitUnknown for
// kUnknownOutcome and kAborted.
int ExitCode(const Status& status);
// Prints the JSON result, if --json is given, and returns `exit_code`.
int FinishOutput(int exit_code);

// --- formatting ---

using TableRow = std::vector<std::string>;

// Formats the rows as a table with aligned columns. The first row is the heading, and no other row
// may have more cells.
std::string Table(const std::vector<TableRow>& rows);
// Formats a number of bytes, such as "340 kB" or "12.5 GB".
std::string DescribeSize(int64_t bytes);
// Formats a duration, such as "40 s" or "3 h".
std::string DescribeAge(int64_t seconds);
// Joins the words, and quotes them for a shell.
std::string ShellCommand(const std::vector<std::string>& command);

// DescribeMap and JsonOfMap format a flat RESP2 list of names and values as a table or a JSON
// object. The values are strings, integers or lists of such maps.
std::string DescribeMap(const client::Value& map);
Json JsonOfMap(const client::Value& map);
// Serializes `json` on one line. Invalid UTF-8 becomes U+FFFD.
std::string JsonText(const Json& json);

}  // namespace kiwi::ctl
