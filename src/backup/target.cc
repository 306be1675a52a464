#include "backup/target.h"

#include <spdlog/fmt/fmt.h>

#include <array>
#include <ctime>

#include "base/numbers.h"

namespace kiwi::backup {
namespace {

constexpr char kSecondsFormat[] = "%Y-%m-%dT%H:%M:%S";

Result<raft::RecordPosition> ParsePosition(std::string_view text) {
  if (const auto position = raft::RecordPosition::Parse(text)) return *position;
  if (uint64_t index = 0; ParseUint64(text, &index)) return raft::RecordPosition{.index = index};
  return Status(
      StatusCode::kInvalidArgument,
      fmt::format("--until-index wants INDEX[:RECORD], as kiwi-ctl log shows it, not {}", text));
}

// Consumes fractional seconds (such as ".25") from the front of `in`, and returns them as
// milliseconds.
int64_t TakeFractionMs(std::string_view* in) {
  if (!in->starts_with('.')) return 0;
  in->remove_prefix(1);
  int64_t ms = 0;
  for (int unit = 100; !in->empty() && in->front() >= '0' && in->front() <= '9'; unit /= 10) {
    ms += unit * (in->front() - '0');
    in->remove_prefix(1);
  }
  return ms;
}

}  // namespace

Result<Target> ParseTarget(std::string_view until_index, std::string_view until_time) {
  if (!until_index.empty() && !until_time.empty()) {
    return Status(StatusCode::kInvalidArgument, "give --until-index or --until-time, not both");
  }
  Target target;
  if (!until_index.empty()) {
    KIWI_ASSIGN_OR_RETURN(target.position, ParsePosition(until_index));
  }
  if (!until_time.empty()) {
    KIWI_ASSIGN_OR_RETURN(target.unix_ms, ParseUtc(until_time));
  }
  return target;
}

Result<int64_t> ParseUtc(std::string_view text) {
  const std::string terminated(text);
  std::tm parts{};
  if (const char* const end = strptime(terminated.c_str(), kSecondsFormat, &parts)) {
    std::string_view rest = end;
    const int64_t ms = TakeFractionMs(&rest);
    const int day = parts.tm_mday;
    // timegm silently turns an invalid date such as 30 February into a day in March. Detect that by
    // checking whether it has changed tm_mday.
    const int64_t seconds = timegm(&parts);
    if (rest == "Z" && parts.tm_mday == day) return seconds * 1000 + ms;
  }
  return Status(StatusCode::kInvalidArgument,
                fmt::format("{} is no time in UTC, such as 2026-03-01T12:00:00Z", text));
}

std::string FormatUtc(int64_t unix_ms) {
  const time_t seconds = unix_ms / 1000;
  std::tm parts{};
  std::array<char, 64> text{};
  if (gmtime_r(&seconds, &parts) != nullptr)
    std::strftime(text.data(), text.size(), kSecondsFormat, &parts);
  return fmt::format("{}.{:03}Z", text.data(), unix_ms % 1000);
}

}  // namespace kiwi::backup
