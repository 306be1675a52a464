#include "server/settings/announced_address.h"

#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/log.h"
#include "config/members.h"

namespace kiwi::server {
namespace {

// Only an address of this machine can be bound.
bool IsLocalAddress(const net::SocketAddress& address) {
  const int fd = ::socket(address.storage.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return false;
  const bool bound =
      ::bind(fd, reinterpret_cast<const sockaddr*>(&address.storage), address.length) == 0;
  ::close(fd);
  return bound;
}

// Returns true if a listener on `bind`, a word of the options bind or raft.bind, accepts connections
// to the numeric address `host`.
bool AcceptsAt(std::string bind, const std::string& host) {
  if (bind.starts_with('-')) bind.erase(0, 1);
  const std::optional<net::SocketAddress> wanted = net::ParseSocketAddress(host, 0);
  if (!wanted) return false;
  if (config::IsWildcardAddress(bind)) {
    const int family = bind.starts_with(':') ? AF_INET6 : AF_INET;
    return wanted->storage.ss_family == family && IsLocalAddress(*wanted);
  }
  const std::optional<net::SocketAddress> bound = net::ParseSocketAddress(bind, 0);
  return bound && bound->length == wanted->length &&
         std::memcmp(&bound->storage, &wanted->storage, bound->length) == 0;
}

void CheckAnnouncedHost(const char* audience, const std::string& host, const char* options,
                        std::vector<std::string> binds, net::Resolver* resolver) {
  resolver->Resolve(host, [audience, host, options,
                           binds = std::move(binds)](const Result<net::HostAddresses>& found) {
    if (!found.ok()) {
      KIWI_LOG(kWarn, "cannot resolve the host that this node announces to {} host={} error=\"{}\"",
               audience, host, found.status().message());
      return;
    }
    for (const std::string& bind : binds) {
      if (std::ranges::any_of(*found, [&](const auto& at) { return AcceptsAt(bind, at); })) return;
    }
    KIWI_LOG(
        kWarn,
        "this node announces an address to {} on which it does not listen; unless the address is "
        "forwarded here, change {} host={} address={}",
        audience, options, host, found->front());
  });
}

}  // namespace

void KeepHostName(const config::Config& config, const raft::Membership& stored,
                  ServerOptions* options) {
  if (!options->cluster || !config.Get<"raft.announce-host">().empty()) return;
  membership::ClusterOptions& cluster = *options->cluster;
  raft::Member& self = cluster.self;
  std::vector<raft::PeerAddress> known = cluster.addresses;
  const raft::Member* record = stored.Find(self.id);
  if (record != nullptr) known.push_back({self.id, record->raft_host, record->raft_port});
  // A name with another port belongs to a proxy, or to an earlier configuration.
  const auto named = std::ranges::find_if(known, [&self](const raft::PeerAddress& address) {
    return address.id == self.id && address.port == self.raft_port &&
           !config::IsNumericAddress(address.host);
  });
  if (named != known.end()) self.raft_host = named->host;
}

void WarnIfNotListening(const ServerOptions& options, net::Resolver* resolver) {
  if (!options.cluster) return;
  const raft::Member& self = options.cluster->self;
  CheckAnnouncedHost("other nodes", self.raft_host, "raft.bind or raft.announce-host",
                     {options.cluster->transport.bind}, resolver);
  if (self.ClientPort(/*tls=*/false) == 0) return;
  CheckAnnouncedHost("clients", self.client_host, "bind or cluster-announce-ip",
                     options.listener.bind, resolver);
}

}  // namespace kiwi::server
