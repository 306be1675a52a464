// Looks up host names without blocking the caller.
//
// A lookup takes seconds if a name server is down, and cannot be interrupted. So each lookup runs
// on its own detached thread, and delays neither other names nor a shutdown. libuv's resolver would
// run only two lookups at a time, and would keep the loop from stopping.
#pragma once

#include <sys/socket.h>

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"

namespace kiwi::net {

// Numeric addresses, such as "10.0.0.1" or "::1".
using HostAddresses = std::vector<std::string>;

// Asks the system for the addresses of `host`, and blocks until it answers. Returns kNetwork if
// there are none.
Result<HostAddresses> LookUpHost(const std::string& host);

struct SocketAddress {
  sockaddr_storage storage{};
  socklen_t length = 0;
};

// Returns nullopt unless `host` is a numeric address. It never blocks.
std::optional<SocketAddress> ParseSocketAddress(const std::string& host, int port);

// Thread-safe.
class Resolver {
 public:
  using Lookup = std::function<Result<HostAddresses>(const std::string& host)>;
  using Callback = std::function<void(const Result<HostAddresses>&)>;

  // `lookup` runs on threads that may outlive the resolver.
  explicit Resolver(Lookup lookup = LookUpHost);
  // Drops the waiting callbacks, and does not wait for lookups. No callback runs after it returns.
  ~Resolver();
  Resolver(const Resolver&) = delete;
  Resolver& operator=(const Resolver&) = delete;

  // Calls `done` once, either during this call or later on another thread. `done` must not block or
  // use the resolver. For a cached name, `done` gets the cached addresses at once, while a lookup
  // refreshes them for the next call. So reconnecting never waits for a name server, and works even
  // if that server is down.
  void Resolve(const std::string& host, Callback done);

 private:
  struct State;
  const std::shared_ptr<State> state_;
};

}  // namespace kiwi::net
