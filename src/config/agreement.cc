#include "config/agreement.h"

#include <algorithm>
#include <string_view>

namespace kiwi::config {
namespace {

// Ports and announced addresses are recognised by their names.
constexpr std::string_view kPerNodeOptions[] = {
    "availability-zone", "bind",         "dir",          "logfile",    "metrics.bind", "pidfile",
    "raft.bind",         "raft.log-dir", "raft.node-id", "shard.host", "unixsocket",
};

constexpr std::string_view kOptionsOfSpecialNodes[] = {
    "daemonize",
    "network.read-only",
    "raft.bootstrap",
    "raft.clock-drift-percent",
    "raft.feature-level-max",
    "raft.follower-leases",
    "raft.standby",
    "runtime.container",
    "save",
    "storage.tier-memory",
    "supervised",
    "unixsocketperm",
};

constexpr std::string_view kUniformTextOptions[] = {
    "network.sentinel-master-name",
    "runtime.priority.high-commands",
    "runtime.priority.low-commands",
    "tls-ciphers",
    "tls-ciphersuites",
    "tls-protocols",
};

}  // namespace

Agreement AgreementOf(const OptionSpec& row) {
  const auto is_in = [&row](const auto& names) {
    return std::ranges::count(names, row.shown_name()) != 0;
  };
  if (is_in(kPerNodeOptions) || row.name == "port" || row.name.ends_with("-port") ||
      row.name.find("announce-") != std::string_view::npos)
    return Agreement::kPerNode;
  if (row.Has(kSecret) || row.Has(kNoEffect) || row.Has(kTestOnly) || row.section == "fault" ||
      is_in(kOptionsOfSpecialNodes))
    return Agreement::kMayDiffer;
  const bool is_text = row.type == OptionType::kString || row.type == OptionType::kWords ||
                       row.type == OptionType::kLines;
  return is_text && !is_in(kUniformTextOptions) ? Agreement::kMayDiffer : Agreement::kUniform;
}

}  // namespace kiwi::config
