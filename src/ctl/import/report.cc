#include "ctl/import/report.h"

#include <nlohmann/json.hpp>

#include "base/display.h"
#include "ctl/output.h"

namespace kiwi::ctl {

std::string KeyName(uint64_t db, std::string_view key) {
  constexpr size_t kShownBytes = 1000;
  return "the key " + QuoteText(key.substr(0, kShownBytes)) +
         (key.size() > kShownBytes ? "..." : "") + " in database " + std::to_string(db);
}

void ImportReport::Plan(const std::string& topic, const std::string& text) const {
  Report(Listed("plan", {{"topic", topic}, {"text", text}}));
  dry_run_ ? PrintLine(topic + ": " + text) : PrintNote(topic + ": " + text);
}

void ImportReport::Warn(const std::string& text) {
  if (warnings_.insert(text).second) PrintNote("warning: " + text);
}

void ImportReport::Miss(const std::string& what, const std::string& why) {
  ++missing_;
  PrintNote("not imported: " + what + ": " + why);
}

Status ImportReport::Refuse(const std::string& what, const std::string& why) {
  Miss(what, why);
  return StopUnlessKeepGoing();
}

Status ImportReport::StopUnlessKeepGoing() const {
  if (keep_going_) return {};
  return {StatusCode::kInvalidArgument,
          "stopped because of the above; --keep-going leaves out what cannot be imported"};
}

}  // namespace kiwi::ctl
