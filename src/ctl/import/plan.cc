#include "ctl/import/plan.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <sstream>
#include <string_view>
#include <utility>
#include <vector>

#include "ctl/import/key_state.h"
#include "keyspace/settings.h"

namespace kiwi::ctl {
namespace {

// The settings that are only named. The first two size the cluster, and each node has its own value
// of the others. All remaining replicated settings (keyspace/settings.h) are copied.
constexpr std::string_view kUncopiedSettings[] = {"maxmemory",
                                                  "maxmemory-per-database",
                                                  "databases",
                                                  "timeout",
                                                  "maxclients",
                                                  "maxmemory-clients",
                                                  "client-query-buffer-limit",
                                                  "client-output-buffer-limit",
                                                  "acl-pubsub-default",
                                                  "busy-reply-threshold",
                                                  "min-replicas-to-write"};

constexpr char kEvictDatabases[] = "maxmemory-evict-databases";

using SettingValues = std::map<std::string, std::string>;

// Leaves out the settings that the server lacks or hides.
Result<SettingValues> ReadSettings(Queryable* server) {
  Keys names(std::begin(kUncopiedSettings), std::end(kUncopiedSettings));
  for (const keyspace::Setting& setting : keyspace::kSettings) names.emplace_back(setting.name);
  // Before Redis 7.0, CONFIG GET takes only one name.
  KIWI_ASSIGN_OR_RETURN(const Replies replies, AskForEachKey(server, 0, {"CONFIG", "GET"}, names));
  SettingValues values;
  for (size_t i = 0; i < replies.size(); ++i) {
    if (replies[i].items.size() == 2) values[names[i]] = replies[i].items[1].text;
  }
  return values;
}

std::string ListOrNone(const std::vector<std::string>& items) {
  return items.empty() ? "none" : fmt::format("{}", fmt::join(items, ", "));
}

}  // namespace

Status ImportPlan::PlanTypes(const std::string& info, const std::atomic<bool>& stop) {
  const int64_t begin_ns = clock_->MonotonicNs();
  const Status scanned = ScanAllKeys(source_, [&](uint64_t db, const Keys& keys) -> Status {
    if (stop) return {StatusCode::kAborted, "stopped before the import began"};
    KIWI_ASSIGN_OR_RETURN(const Replies types, AskForEachKey(source_, db, {"TYPE"}, keys));
    for (size_t i = 0; i < keys.size(); ++i) {
      if (types[i].error) return {StatusCode::kInvalidArgument, types[i].text};
      TypeCount& count = types_[types[i].text];
      if (count.keys++ == 0) count.example = KeyName(db, keys[i]);
    }
    scanned_keys_ += keys.size();
    return {};
  });
  if (scanned.code() != StatusCode::kInvalidArgument) KIWI_RETURN_IF_ERROR(scanned);
  scan_ns_ = clock_->MonotonicNs() - begin_ns;

  std::vector<std::string> lacking;
  for (const auto& [type, count] : types_) {
    if (type == "none" || IsKnownType(type)) continue;
    lacking.push_back(fmt::format("{} ({} keys)", type, count.keys));
    // With --keep-going, the copy lists each of these keys.
    if (!options_.keep_going) report_->Miss(count.example, "Kiwi cannot import the type " + type);
  }
  if (!scanned.ok()) lacking.push_back(fmt::format("unknown ({})", scanned.message()));
  report_->Plan("types that Kiwi lacks", ListOrNone(lacking));
  PlanModules(info);
  return {};
}

void ImportPlan::PlanModules(const std::string& info) const {
  constexpr std::string_view kPrefix = "module:";
  std::vector<std::string> lacking;
  std::istringstream lines(info);
  for (std::string line; std::getline(lines, line);) {
    if (!line.starts_with(kPrefix)) continue;
    std::string name = NamedValue(line.substr(kPrefix.size()), ',', "name");
    // Valkey 9.1 has its scripts in "lua", and its documents in "json".
    if (name != "lua" && name != "json" && name != "ReJSON" && name != "search")
      lacking.push_back(std::move(name));
  }
  report_->Plan("modules that Kiwi lacks", ListOrNone(lacking));
}

Status ImportPlan::PlanSettings(const std::string& info) {
  KIWI_ASSIGN_OR_RETURN(SettingValues theirs, ReadSettings(source_));
  KIWI_ASSIGN_OR_RETURN(SettingValues ours, ReadSettings(kiwi_));
  const bool hidden = theirs.empty() || ours.empty();
  if (hidden) {
    report_->Plan("settings", fmt::format("{} refuses CONFIG GET; compare maxmemory-policy, "
                                          "notify-keyspace-events and the others yourself",
                                          theirs.empty() ? "the source" : "Kiwi"));
  }
  if (const std::string policy = InfoField(info, "maxmemory_policy"); !policy.empty()) {
    theirs.try_emplace("maxmemory-policy", policy);
    theirs.try_emplace("maxmemory", InfoField(info, "maxmemory"));
  }
  bool differs = false;
  for (const auto& [name, value] : theirs) {
    if (!ours.contains(name) || ours[name] == value) continue;
    differs = true;
    // Without a limit, the source's noeviction decides nothing. It would turn a cache into a store.
    const bool unused = value == "noeviction" && InfoNumber(info, "maxmemory") == 0;
    const bool unprotects = name == kEvictDatabases && ours[name] != "all";
    const bool copies = !options_.skip_settings && !unused && !unprotects &&
                        std::ranges::count(kUncopiedSettings, name) == 0;
    if (copies) settings_[name] = value;
    report_->Plan("setting",
                  fmt::format(R"({} is "{}" on the source and "{}" in Kiwi, and is {})", name,
                              value, ours[name], copies ? "copied" : "not copied"));
  }
  if (!differs && !hidden) report_->Plan("settings that differ", "none");
  return {};
}

Status ImportPlan::CopySettings() {
  for (const auto& [name, value] : settings_) {
    KIWI_ASSIGN_OR_RETURN(const client::Value reply, kiwi_->Ask(0, {"CONFIG", "SET", name, value}));
    // The list sorts before the policy, which would otherwise evict the source's protected keys.
    if (reply.error && name == kEvictDatabases) {
      return {StatusCode::kInvalidArgument, "Kiwi refuses the source's " + name + " (" +
                                                reply.text +
                                                "); --skip-settings imports without it"};
    }
    if (reply.error) report_->Warn("the setting " + name + " is not copied: " + reply.text);
  }
  return {};
}

Status ImportPlan::PlanPause() {
  // The last round of the comparison and the commits in Kiwi take about this long.
  constexpr double kFixedS = 0.3;
  constexpr double kRoundTripsPerServer = 30;
  // Reading a small value takes about this many times as long as reading its type.
  constexpr double kReadsPerScan = 3;

  // A server that allows PSYNC rejects these arguments, so no transfer begins.
  const int64_t begin_ns = clock_->MonotonicNs();
  KIWI_ASSIGN_OR_RETURN(const Replies probes, source_->AskAll(0, {{"PSYNC", "x", "x", "FAILOVER"},
                                                                  {"CLIENT", "TRACKING", "OFF"}}));
  const double round_trip_s = static_cast<double>(clock_->MonotonicNs() - begin_ns) / 1e9;
  const bool replicates = probes[0].text.starts_with("ERR PSYNC FAILOVER") ||
                          probes[0].text.starts_with("ERR value is not an integer") ||
                          probes[0].text.starts_with("ERR wrong number of arguments");
  const uint64_t read_again = replicates        ? 0
                              : probes[1].error ? scanned_keys_
                                                : types_["stream"].keys;
  const double scan_s_per_key = static_cast<double>(scan_ns_) / 1e9 /
                                static_cast<double>(std::max<uint64_t>(scanned_keys_, 1));
  const double pause_s =
      kFixedS +
      round_trip_s * kRoundTripsPerServer * static_cast<double>(source_->servers().size()) +
      scan_s_per_key * kReadsPerScan * static_cast<double>(read_again);
  std::string text = fmt::format("about {:.1f} s", pause_s);
  if (!replicates) {
    text += fmt::format(
        ", in which {} keys are read again because the source refuses PSYNC; large keys that keep "
        "changing add to that, and the import names them",
        read_again);
  }
  report_->Plan("expected pause", text);
  return {};
}

}  // namespace kiwi::ctl
