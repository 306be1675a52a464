#include "config/environment.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <map>
#include <optional>
#include <utility>

#include "base/process.h"
#include "base/text.h"

namespace kiwi::config {
namespace {

constexpr std::string_view kVariablePrefix = "KIWI_";

// Returns true for a variable that Kubernetes sets to the address of a service. For a service named
// kiwi, each pod of the namespace gets KIWI_PORT=tcp://10.0.0.1:6379, which must not be read as the
// option `port`.
bool IsServiceLink(std::string_view name, std::string_view text) {
  if (!name.ends_with("_PORT")) return false;
  return text.starts_with("tcp://") || text.starts_with("udp://") || text.starts_with("sctp://");
}

// Returns true for a variable that is not meant for the server.
bool IsForeign(std::string_view name) {
  // kiwi-ctl and the systemd units read the first six. Docker's --link sets the last two.
  constexpr std::string_view kPrefixes[] = {"KIWI_CTL",  "KIWI_IMPORT_",      "KIWI_KEY_FILE",
                                            "KIWI_ARGS", "KIWI_ARCHIVE_ARGS", "KIWI_SHELL_COMMAND",
                                            "KIWI_NAME", "KIWI_ENV_"};
  const auto has = [name](std::string_view part) { return name.find(part) != name.npos; };
  // Kubernetes and Docker describe a service with variables such as KIWI_PORT_6379_TCP_ADDR and
  // KIWI_METRICS_SERVICE_HOST.
  const bool names_port = has("_PORT_") && (has("_TCP") || has("_UDP") || has("_SCTP"));
  return name == kVariablePrefix || has("_SERVICE_HOST") || has("_SERVICE_PORT") || names_port ||
         std::ranges::any_of(kPrefixes, [name](auto prefix) { return name.starts_with(prefix); });
}

// Returns the non-empty environment variables that start with KIWI_, except for Kubernetes service
// addresses (IsServiceLink).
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

std::string VariableFor(std::string_view option) {
  std::string name = std::string(kVariablePrefix) + AsciiUpper(option);
  std::ranges::replace_if(name, [](char c) { return c == '.' || c == '-'; }, '_');
  return name;
}

// Returns true for the name of an option that, without its section, suggests something else.
// KIWI_PASSWORD is not meant for the metrics, nor an application's KIWI_HOST for the balancer.
bool NeedsSection(std::string_view name) {
  constexpr std::string_view kNames[] = {"enabled",  "endpoint", "format", "headers", "host",
                                         "password", "secret",   "tls",    "token"};
  if (name.ends_with("-file")) name.remove_suffix(std::string_view("-file").size());
  return std::ranges::count(kNames, name) != 0;
}

// Returns the option of each variable that names one. Among options with the same variable, the
// first wins. For example, log.format wins over Valkey's log-format.
std::map<std::string, size_t> OptionsByVariable() {
  std::map<std::string, size_t> options;
  for (size_t i = 0; i < Options().size(); ++i) options.emplace(VariableName(i), i);
  for (size_t i = 0; i < Options().size(); ++i) {
    const OptionSpec& row = Options()[i];
    for (const std::string_view name : {row.name, row.alias}) {
      if (name.empty()) continue;
      const bool has_section = name.find('.') != std::string_view::npos;
      options.emplace(
          VariableFor(has_section ? std::string(name) : fmt::format("{}.{}", row.section, name)),
          i);
      if (!has_section && !NeedsSection(name) && FindOption(name) == i)
        options.emplace(VariableFor(name), i);
    }
  }
  return options;
}

// Returns the option that an unknown KIWI_ variable was probably meant to set, if any.
std::optional<size_t> OptionMeantBy(const std::string& name) {
  constexpr size_t kLettersMin = 6;  // Shorter names resemble too many options.
  std::string words = AsciiLower(name.substr(kVariablePrefix.size()));
  std::ranges::replace(words, '_', '-');
  if (words == "password" || words == "passwd" || words == "pass") return IndexOf("requirepass");
  if (const std::optional<size_t> of_tls = FindOption("tls-" + words)) return of_tls;
  if (words == "password-file") return IndexOf("network.requirepass-file");
  const std::string nearest = words.size() < kLettersMin ? "" : NearestOption(words);
  return nearest.empty() ? std::nullopt : FindOption(nearest);
}

// Returns true if the variable's name speaks of credentials, permissions, admitted addresses,
// encryption or auditing. A user's name alone, as in KIWI_USERNAME, protects nothing.
bool SoundsProtective(const std::string& name) {
  constexpr std::string_view kParts[] = {
      "_ACL",     "_AUDIT",     "AUTH_",           "AUTHENT",           "AUTHORIZ",  "_CA_",
      "CERT",     "CREDENTIAL", "CRYPT",           "_DISABLE_COMMANDS", "KEYFILE",   "KEY_COMMAND",
      "KEY_FILE", "_PASS_",     "PASSFILE",        "PASSPHRASE",        "PASSW",     "PROTECT",
      "_PW_",     "_PWD_",      "_RENAME_COMMAND", "REQUIREPASS",       "SECRET",    "SSL",
      "TLS",      "TOKEN",      "_USERS_",         "_ALLOWED_",         "ALLOWLIST", "WHITELIST",
      "_BIND_"};
  const std::string words = AsciiUpper(name) + "_";
  return words.ends_with("_KEY_") || std::ranges::any_of(kParts, [&words](std::string_view part) {
           return words.find(part) != std::string::npos;
         });
}

void ReportUnknownVariable(const std::string& name, Environment* environment, ErrorList* errors) {
  const std::optional<size_t> meant = OptionMeantBy(name);
  const std::string nearest = meant ? VariableName(*meant) : "";
  if (!SoundsProtective(name) && !SoundsProtective(nearest)) {
    environment->warnings.push_back(
        fmt::format("ignoring an environment variable that names no option name={}{}", name,
                    meant ? " nearest=" + nearest : ""));
    return;
  }
  errors->Add(
      {StatusCode::kConfig,
       fmt::format(
           "environment variable {}: names no option, so it would protect nothing; "
           "unset it, or use {}",
           name,
           meant ? nearest
                 : "the name of an option from kiwi-server --print-config, with its section")});
}

}  // namespace

Environment ReadEnvironment(ErrorList* errors) {
  Environment environment;
  const std::map<std::string, size_t> options = OptionsByVariable();
  std::map<size_t, Variable> found;
  for (const auto& [name, text] : PrefixedVariables()) {
    const auto known = options.find(name);
    if (known == options.end()) {
      if (!IsForeign(name)) ReportUnknownVariable(name, &environment, errors);
      continue;
    }
    const size_t option = known->second;
    if (Options()[option].Has(kSecret)) ReadSecretVariable(name);
    const Variable& first = found.emplace(option, Variable{option, text, name}).first->second;
    if (first.text == text) continue;
    errors->Add({StatusCode::kConfig,
                 fmt::format("environment variable {}: {} gives the same option another value; "
                             "unset one of them",
                             name, first.name)});
  }
  for (auto& [option, variable] : found) environment.variables.push_back(std::move(variable));
  return environment;
}

}  // namespace kiwi::config
