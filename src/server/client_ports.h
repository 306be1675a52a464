// Owns the sockets on which clients connect: TCP ports, which may change while the server runs, and a
// unix socket.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "net/listener.h"

namespace kiwi::server {

enum class PortKind : uint8_t { kPlain, kTls, kSentinel, kSentinelTls };

// Holds a TCP port for each kind, or 0 for none.
struct PortNumbers {
  std::array<int, 4> ports = {};

  int& operator[](PortKind kind) { return ports[static_cast<size_t>(kind)]; }
  int operator[](PortKind kind) const { return ports[static_cast<size_t>(kind)]; }
};

// The class is thread-safe.
class ClientPorts {
 public:
  // Clients of the unix socket count as kPlain.
  using Accept = std::function<void(PortKind kind, int fd)>;

  // Accepts on `loop`, which must outlive this object. The port in `options` is not used. While `accepts`
  // returns false, clients wait in the backlog.
  ClientPorts(net::Loop* loop, net::ListenerOptions options, Accept accept,
              std::function<bool()> accepts = nullptr);
  ~ClientPorts();  // Calls Close.

  // Binds all sockets. Call it once.
  Status Start(const PortNumbers& ports) KIWI_EXCLUDES(mu_);
  // Moves the listener of `kind` to `port`, or closes it if `port` is 0. Connected clients stay.
  // After an error, nothing has changed.
  Status MoveTo(PortKind kind, int port) KIWI_EXCLUDES(mu_);
  // Moves all TCP listeners to other addresses. New clients are refused for a moment, and connected
  // ones stay. After an error, the old addresses are bound again. It must not run beside MoveTo.
  Status Rebind(const std::vector<std::string>& addresses) KIWI_EXCLUDES(mu_);
  // Lets clients go on connecting to the TCP ports while the process restarts. Call it before Close.
  void KeepAcrossExec() const KIWI_EXCLUDES(mu_);
  // No client is accepted after it returns. Further calls do nothing.
  void Close() KIWI_EXCLUDES(mu_);

  int port(PortKind kind) const KIWI_EXCLUDES(mu_);
  // Returns the addresses of all sockets except the Sentinel ports.
  std::vector<std::string> addresses() const KIWI_EXCLUDES(mu_);

 private:
  using Listener = std::unique_ptr<net::Listener>;
  Result<Listener> Listen(PortKind kind, const net::ListenerOptions& options) const;
  Result<Listener> ListenOnPort(PortKind kind, int port) const KIWI_REQUIRES(mu_);
  Status Reopen(const std::vector<std::string>& addresses) KIWI_EXCLUDES(mu_);

  net::Loop* const loop_;
  const net::ListenerOptions options_;
  const Accept accept_;
  const std::function<bool()> accepts_;

  mutable Mutex mu_;  // It is not held while a listener closes, which waits for the loop.
  std::vector<std::string> bind_ KIWI_GUARDED_BY(mu_) = options_.bind;
  PortNumbers ports_ KIWI_GUARDED_BY(mu_);
  std::map<PortKind, Listener> tcp_ KIWI_GUARDED_BY(mu_);
  Listener unix_ KIWI_GUARDED_BY(mu_);
  bool closed_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::server
