#include "server/descriptors.h"

#include <spdlog/fmt/fmt.h>
#include <sys/resource.h>

#include <algorithm>
#include <array>
#include <limits>
#include <string>
#include <utility>

#include "base/log.h"
#include "server/acceptor.h"

namespace kiwi::server {
namespace {

constexpr int64_t kMinClients = 16;
// The server's own descriptors: standard streams, the log file, listening sockets, locks, /proc,
// and the files written by CONFIG REWRITE and backups.
constexpr int64_t kOwnFiles = 48;
// Two epoll sets, an eventfd, a timerfd, and libuv's pipe for signals.
constexpr int64_t kFilesPerLoop = 6;
// A storage backend's files other than its tables: logs, manifests, folders.
constexpr int64_t kBackendFiles = 16;
constexpr int64_t kMinTables = 48;
constexpr int64_t kColdTables = 4096;  // With tables of 32 MB, that is 128 GB.
// Descriptors for outgoing connections to other nodes. The transport has its own limit on incoming
// connections.
constexpr int64_t kToPeers = 32;
// Outgoing and incoming connections between shards may each use 1/32 of the open file limit.
constexpr int64_t kFilesPerCallLink = 32;
// Descriptors for tracing: connections to the collector, DNS lookups and certificate files.
constexpr int64_t kForTracing = 12;

// Returns the hard limit on open files, which is the highest value that the process can raise its
// soft limit to.
int64_t HardLimit() {
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return 1024;
  constexpr auto kMost = static_cast<rlim_t>(std::numeric_limits<int>::max());
  return static_cast<int64_t>(std::min(limit.rlim_max, kMost));
}

// Tries to raise the open file limit, and returns true if it is now at least `wanted`.
bool RaiseLimit(int64_t wanted) {
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return false;
  const auto files = static_cast<rlim_t>(wanted);
  if (limit.rlim_cur >= files) return true;
  limit.rlim_cur = std::min(files, limit.rlim_max);
  return setrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur >= files;
}

// Returns how many descriptors TLS needs in addition to maxclients: for the TLS event loops, for
// handshakes on the Raft port, and for the HTTPS gateway.
int64_t TlsDescriptors(const ServerOptions& options) {
  constexpr int64_t kLoops = 4;
  int64_t count = kLoops * kFilesPerLoop;
  if (options.cluster) count += 2 * static_cast<int64_t>(options.cluster->transport.incoming_max);
  // With TLS, a connection to the metrics port passes through a gateway, which takes further
  // descriptors.
  if (options.metrics.http.behind_gateway) count += 6 * options.metrics.http.connections_max;
  return count;
}

}  // namespace

int64_t ClientsThatFit(int64_t wanted, int64_t reserved) {
  if (RaiseLimit(reserved + wanted)) return wanted;
  return std::min(wanted, std::max<int64_t>(0, HardLimit() - reserved));
}

Status ReserveDescriptors(config::Config* config, ServerOptions* options) {
  const int64_t limit = HardLimit();
  int64_t reserved = kOwnFiles + kFilesPerLoop * options->autoscaler.scaler.network.max;
  reserved += static_cast<int64_t>(SurplusConnectionsMax());
  if (options->metrics.http.port != 0) reserved += 2 * options->metrics.http.connections_max;
  if (!options->tracing.target.url.empty()) reserved += kForTracing;
  if (options->cluster) {
    reserved += kToPeers + static_cast<int64_t>(options->cluster->transport.incoming_max);
  }
  if (options->cluster && options->cluster_enabled) {
    size_t& links = options->cluster->transport.call_links_max;
    links = std::min(links, static_cast<size_t>(limit / kFilesPerCallLink));
    reserved += 2 * static_cast<int64_t>(links);
  }
  if (!config->GetText("tls-cert-file").empty()) reserved += TlsDescriptors(*options);
  // There is one storage backend for the log, one for the state and, in a cluster, one for an
  // incoming snapshot. Together they get at most half of the limit.
  if (!options->engine.cache_mode()) {
    const int64_t backends = options->cluster ? 3 : 2;
    const int64_t tables =
        std::min<int64_t>(options->engine.max_open_files, limit / 2 / backends - kBackendFiles);
    options->engine.max_open_files = static_cast<int>(std::max(tables, kMinTables));
    reserved += backends * (options->engine.max_open_files + kBackendFiles);
  }
  // The cold store is read at random, and reopening a table takes several reads of the disk.
  if (options->tier.memory_bytes != 0) {
    options->tier.max_open_files = static_cast<int>(std::clamp(limit / 8, kMinTables, kColdTables));
    reserved += options->tier.max_open_files + kBackendFiles;
  }
  options->descriptors_reserved = reserved;

  const int64_t wanted = config->GetNumber("maxclients");
  const int64_t clients = ClientsThatFit(wanted, reserved);
  if (clients == wanted) return {};
  if (clients < kMinClients) {
    return {StatusCode::kConfig,
            fmt::format("the limit of open files (ulimit -n) is {}, which is not enough to start: "
                        "raise it to at least {}",
                        limit, reserved + kMinClients)};
  }
  KIWI_LOG(
      kWarn,
      "maxclients has been reduced from {} to {}, because at most {} files may be open and the "
      "server itself needs {} of them. If you need more clients, raise 'ulimit -n' to {}",
      wanted, clients, limit, reserved, reserved + wanted);
  const std::string value = std::to_string(clients);
  const std::array<std::pair<std::string_view, std::string_view>, 1> lowered = {
      {{"maxclients", value}}};
  if (const auto error = config->Set(lowered)) return {StatusCode::kConfig, error->ToString()};
  if (!config->IsExplicit("maxclients")) config->MarkDerived("maxclients");
  return {};
}

}  // namespace kiwi::server
