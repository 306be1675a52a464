#include "server/settings/settings_check.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <string>
#include <utility>
#include <vector>

#include "commands/core/renames.h"
#include "config/members.h"
#include "net/resolver.h"
#include "server/service.h"
#include "server/settings/settings.h"
#include "server/settings/settings_cluster.h"
#include "server/settings/settings_runtime.h"
#include "server/settings/settings_users.h"
#include "stats/metrics_service.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

// Like Redis, the server takes the first IPv4 address of a host name.
Result<std::string> ListenAddressOf(const std::string& host) {
  if (config::IsNumericAddress(host) || config::IsWildcardAddress(host)) return host;
  KIWI_ASSIGN_OR_RETURN(const net::HostAddresses found, net::LookUpHost(host));
  const auto ipv4 = std::ranges::find_if(
      found, [](const std::string& address) { return address.find(':') == std::string::npos; });
  return ipv4 != found.end() ? *ipv4 : found.front();
}

// Returns `bind` with numeric addresses, each of them once.
Result<std::vector<std::string>> ListenAddresses(const config::Config& config) {
  std::vector<std::string> addresses;
  for (const std::string& word : config.Get<"bind">()) {
    const bool optional = word.starts_with('-');
    const Result<std::string> address = ListenAddressOf(word.substr(optional ? 1 : 0));
    if (!address.ok() && !optional) return address.status().WithContext(config.Where("bind"));
    if (!address.ok() || std::ranges::count(addresses, *address) != 0) continue;
    addresses.push_back((optional ? "-" : "") + *address);
  }
  return addresses;
}

// Returns 0 if this user may write to the path, or may create it. Otherwise returns an errno.
int WriteAccessError(std::string path) {
  while (access(path.c_str(), W_OK) != 0) {
    if (errno != ENOENT || path == ".") return errno;
    path = storage::ParentPath(path);
  }
  return 0;
}

}  // namespace

Result<ServerOptions> CheckedServerOptions(const config::Config& config) {
  ServerOptions options = MakeServerOptions(config);
  KIWI_ASSIGN_OR_RETURN(options.listener.bind, ListenAddresses(config));
  KIWI_RETURN_IF_ERROR(Service::Check(config));
  KIWI_RETURN_IF_ERROR(stats::CheckMetrics(options.metrics));
  KIWI_RETURN_IF_ERROR(metrics::CheckTracing(options.tracing));
  KIWI_RETURN_IF_ERROR(CheckPriorities(config));
  KIWI_RETURN_IF_ERROR(SetUpCluster(config, &options));
  KIWI_ASSIGN_OR_RETURN(options.users, ConfiguredUsers(config));
  Result<std::string> renames = commands::Renames::Encode(config.Get<"rename-command">());
  KIWI_RETURN_IF_ERROR(renames.status().WithContext(config.Where("rename-command")));
  options.renames = *std::move(renames);
  return options;
}

Status CheckWriteAccess(const config::Config& config) {
  for (const std::string_view option : {"dir", "raft.log-dir", "logfile", "log.audit-file"}) {
    const std::string path = config.Find(option).value_or("");
    if (path.empty()) continue;
    if (const int error = WriteAccessError(option.ends_with("dir") ? path + "/" : path);
        error != 0) {
      return {StatusCode::kConfig,
              config.Where(option) + ": cannot be written to: " + std::strerror(error)};
    }
  }
  // A start creates the other folders, but not this one.
  const std::string socket = config.Get<"unixsocket">();
  if (!socket.empty() && !storage::IsDirectory(storage::ParentPath(socket)))
    return {StatusCode::kConfig, config.Where("unixsocket") + ": its folder does not exist"};
  return {};
}

}  // namespace kiwi::server
