#include "config/environment.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <map>
#include <optional>
#include <string_view>

#include "base/process.h"
#include "config/option_table.h"

namespace kiwi::config {
namespace {

constexpr std::string_view kVariablePrefix = "KIWI_";

// For a service named kiwi or kiwi-metrics, Kubernetes gives each pod of the namespace variables such
// as KIWI_PORT=tcp://10.0.0.1:6379, KIWI_PORT_6379_TCP_ADDR and KIWI_METRICS_SERVICE_HOST.
bool IsServiceLink(std::string_view name, std::string_view text) {
  if (!name.ends_with("_PORT")) return false;
  return text.starts_with("tcp://") || text.starts_with("udp://") || text.starts_with("sctp://");
}

// Docker's --link sets the same variables, and KIWI_NAME.
bool IsServiceDetail(std::string_view name) {
  return name == "KIWI_NAME" || name.find("_SERVICE_") != std::string_view::npos ||
         name.find("_PORT_") != std::string_view::npos;
}

// Returns the variables whose names begin with the prefix, except for links to services.
std::map<std::string, std::string> PrefixedVariables() {
  std::map<std::string, std::string> found;
  for (char** next = environ; *next != nullptr; ++next) {
    const std::string_view entry = *next;
    const size_t equals = entry.find('=');
    if (!entry.starts_with(kVariablePrefix) || equals == std::string_view::npos) continue;
    const std::string_view name = entry.substr(0, equals);
    const std::string_view text = entry.substr(equals + 1);
    if (!text.empty() && !IsServiceLink(name, text)) found.emplace(name, text);
  }
  return found;
}

// Other programs use the prefix as well, so only a name that is close to an option's is suspect.
std::optional<size_t> OptionMeantBy(const std::string& name) {
  constexpr size_t kLettersMin = 4;  // A shorter word is close to anything short.
  std::string words = name.substr(kVariablePrefix.size());
  if (words.size() < kLettersMin || IsServiceDetail(name)) return std::nullopt;
  if (words.starts_with("CTL_")) return std::nullopt;  // A flag of kiwi-ctl.
  std::ranges::replace(words, '_', '-');
  // A flag may name the section of one of Redis's options, but a variable may not.
  if (const size_t dash = words.find('-'); dash != std::string::npos) {
    if (const auto option = FindOption(std::string(words).replace(dash, 1, "."))) return option;
  }
  const std::string nearest = NearestOption(words);
  return nearest.empty() ? std::nullopt : FindOption(nearest);
}

}  // namespace

std::string VariableName(size_t option) {
  if (option > 0 && kOptions[option - 1].MayBeExternal()) {
    return fmt::format("{}_FILE", VariableOf(kOptions[option - 1]).view());
  }
  return std::string(VariableOf(kOptions[option]).view());
}

Environment ReadEnvironment() {
  Environment environment;
  std::map<std::string, std::string> unclaimed = PrefixedVariables();
  // The first option takes a shared variable, so log.format wins over Valkey's log-format.
  for (size_t option = 0; option < kOptionCount && !unclaimed.empty(); ++option) {
    const auto found = unclaimed.extract(VariableName(option));
    if (found.empty()) continue;
    const bool secret = kOptions[option].Has(kSecret);
    environment.variables.push_back(
        {.option = option, .text = secret ? ReadSecretVariable(found.key()) : found.mapped()});
  }
  for (const auto& variable : unclaimed) {
    const auto meant = OptionMeantBy(variable.first);
    if (!meant) continue;
    environment.warnings.push_back(
        fmt::format("ignoring an environment variable that names no option name={} nearest={}",
                    variable.first, VariableName(*meant)));
  }
  return environment;
}

}  // namespace kiwi::config
