// All options, section after section, and how a name finds its row. A name is either Redis's own
// ("port") or Kiwi's; Kiwi's are shown with their section ("raft.fsync"). Both may be written
// either way wherever no other option has the same bare name: "fsync" and "network.port" work too,
// while "port" is Redis's and the metrics endpoint's is "metrics.port".
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

#include "config/option.h"
#include "config/options_compat.h"
#include "config/options_data.h"
#include "config/options_runtime.h"
#include "config/options_server.h"
#include "config/options_tls.h"
#include "config/secret_rows.h"

namespace kiwi::config {

inline constexpr size_t kListedCount =
    std::size(kTlsOptions) + std::size(kNetworkOptions) + std::size(kRuntimeOptions) +
    std::size(kScalingOptions) + std::size(kPriorityOptions) + std::size(kBreakerOptions) +
    std::size(kRaftOptions) + std::size(kShardOptions) + std::size(kStorageOptions) +
    std::size(kMetricsOptions) + std::size(kTracingOptions) + std::size(kFaultOptions) +
    std::size(kLogOptions) + std::size(kCompatOptions);

constexpr std::array<OptionSpec, kListedCount> JoinSections() {
  std::array<OptionSpec, kListedCount> all = {};
  size_t next = 0;
  const auto add = [&](std::string_view section, const auto& rows) {
    for (const OptionSpec& row : rows) {
      all[next] = row;
      all[next++].section = section;
    }
  };
  add("network", kNetworkOptions);
  add("tls", kTlsOptions);
  add("runtime", kRuntimeOptions);
  add("runtime.scaling", kScalingOptions);
  add("runtime.priority", kPriorityOptions);
  add("runtime.breaker", kBreakerOptions);
  add("raft", kRaftOptions);
  add("shard", kShardOptions);
  add("storage", kStorageOptions);
  add("metrics", kMetricsOptions);
  add("tracing", kTracingOptions);
  add("fault", kFaultOptions);
  add("log", kLogOptions);
  add("compat", kCompatOptions);
  return all;
}
inline constexpr std::array<OptionSpec, kListedCount> kListedOptions = JoinSections();
inline constexpr auto kSecretFiles = DescribeSecretFiles<kListedOptions>();

inline constexpr size_t kOptionCount = kListedCount + kSecretFiles.size();
inline constexpr std::array<OptionSpec, kOptionCount> kOptions =
    AddSecretFileRows(kListedOptions, kSecretFiles);

// "section.name" without building it.
constexpr bool IsQualifiedName(const OptionSpec& row, std::string_view text) {
  return text.size() == row.section.size() + 1 + row.name.size() &&
         text.substr(0, row.section.size()) == row.section && text[row.section.size()] == '.' &&
         text.substr(row.section.size() + 1) == row.name;
}

// The option that is shown under this name, in lower case; kOptionCount if there is none.
constexpr size_t IndexOf(std::string_view name) {
  for (size_t i = 0; i < kOptionCount; ++i) {
    if (kOptions[i].Has(kOwn) ? IsQualifiedName(kOptions[i], name) : kOptions[i].name == name) {
      return i;
    }
  }
  return kOptionCount;
}

// A string as a template argument, so that a name is looked up, and its type checked, at compile
// time.
template <size_t kSize>
struct FixedString {
  constexpr FixedString(const char (&text)[kSize]) {  // NOLINT(google-explicit-constructor)
    std::copy_n(text, kSize, chars);
  }
  constexpr std::string_view view() const { return {chars, kSize - 1}; }
  char chars[kSize] = {};
};

// As CONFIG GET and INFO show it: "port", "raft.fsync".
std::string DisplayName(const OptionSpec& row);

// By any spelling of its name or alias, in any case.
std::optional<size_t> FindOption(std::string_view name);
// By section and bare name (or alias), as in the file.
std::optional<size_t> FindOption(std::string_view section, std::string_view name);
bool IsSection(std::string_view section);

// The known name, or section, that looks most like this one; empty if none is near.
std::string NearestOption(std::string_view name);
std::string NearestOption(std::string_view section, std::string_view name);
std::string NearestSection(std::string_view section);

// What a value may be: "an integer from 0 to 65535".
std::string DescribeAllowed(const OptionSpec& row);

}  // namespace kiwi::config
