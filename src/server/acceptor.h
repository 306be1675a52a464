// Listens for clients, admits or refuses their connections, and creates their sessions.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "backup/backup.h"
#include "base/clock.h"
#include "base/mutex.h"
#include "base/unauthenticated.h"
#include "clients/connection/client_registry.h"
#include "clients/sentinel/service.h"
#include "config/option.h"
#include "net/handshaker.h"
#include "net/listener.h"
#include "net/proxy_protocol.h"
#include "net/tls/store.h"
#include "request/session.h"

namespace kiwi::server {

enum class PortKind : uint8_t { kPlain, kTls, kSentinel, kSentinelTls };

// The TCP port of each kind, or 0 for none.
struct PortNumbers {
  std::array<int, 4> ports = {};

  int& operator[](PortKind kind) { return ports[static_cast<size_t>(kind)]; }
  int operator[](PortKind kind) const { return ports[static_cast<size_t>(kind)]; }
};

// The clients that a server without a password serves: all, those on this machine, or also those
// with a private address.
enum class ProtectedMode : uint8_t { kNo, kYes, kPrivate };

struct AcceptorOptions {
  net::ListenerOptions listener;
  net::LoopOptions loop = {.spin_us = 10};
  size_t max_clients = 0;
  int64_t reserved_clients = -1;  // Negative: derived from max_clients.
  ProtectedMode protected_mode = ProtectedMode::kYes;
  int keepalive_s = 0;
  std::vector<std::string> trusted_proxies;
};

config::Rows AcceptorRows(AcceptorOptions& o);

// Returns how many connections, and so file descriptors, the Acceptor may hold beyond maxclients.
size_t SurplusConnectionsMax();

// Owns the TCP ports, which may change while the server runs, and the unix socket. Thread-safe.
class ClientPorts {
 public:
  // Called with each accepted socket. Unix socket clients are reported as kPlain.
  using Accept = std::function<void(PortKind kind, int fd)>;

  // Accepts connections on `loop`, which must outlive this object. The port in `options` is not
  // used. While `accepts` returns false, clients wait in the backlog.
  ClientPorts(net::Loop* loop, net::ListenerOptions options, Accept accept,
              std::function<bool()> accepts = nullptr);
  ~ClientPorts();  // Calls Close.

  // Binds all sockets. Call it once.
  Status Start(const PortNumbers& ports) KIWI_EXCLUDES(mu_);
  // Moves the listener of `kind` to `port`, or closes it if `port` is 0. Existing connections are
  // not affected. On error, nothing changes.
  Status MoveTo(PortKind kind, int port) KIWI_EXCLUDES(mu_);
  // Moves all TCP listeners to other addresses. New clients are refused for a moment, but existing
  // connections are not affected. On error, the old addresses are bound again. Must not run
  // concurrently with MoveTo.
  Status Rebind(const std::vector<std::string>& addresses) KIWI_EXCLUDES(mu_);
  // Keeps the TCP ports open while the process restarts. Call it before Close.
  void KeepAcrossExec() const KIWI_EXCLUDES(mu_);
  // Stops accepting clients. Idempotent.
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

  mutable Mutex mu_;  // Not held while closing a listener, because closing waits for the loop.
  std::vector<std::string> bind_ KIWI_GUARDED_BY(mu_) = options_.bind;
  PortNumbers ports_ KIWI_GUARDED_BY(mu_);
  std::map<PortKind, Listener> tcp_ KIWI_GUARDED_BY(mu_);
  Listener unix_ KIWI_GUARDED_BY(mu_);
  bool closed_ KIWI_GUARDED_BY(mu_) = false;
};

// Thread-safe, except for Listen and Close. Must outlive its sessions.
class Acceptor {
 public:
  // The collaborators must outlive all calls to this object.
  Acceptor(connection::ClientRegistry* registry, backup::BackupFetches* backup_fetches,
           sentinel::SentinelService* sentinel, const tls::Store* tls, Clock* clock,
           request::SessionServices services);

  // Binds the client ports. Clients are accepted once `loop` runs, and while `accepts` returns
  // true. Call it once.
  Status Listen(net::Loop* loop, const AcceptorOptions& options, const PortNumbers& ports,
                std::function<bool()> accepts);
  // Stops accepting clients, but keeps existing connections. Call it before the loop is destroyed.
  void Close();
  // Returns the listening sockets, which exist only after Listen.
  ClientPorts& ports() { return *ports_; }

  size_t max_clients() const { return max_clients_; }
  uint64_t failed_handshakes() const { return failed_handshakes_; }
  // Applies the limits on clients, protected-mode and tcp-keepalive, but not the addresses or
  // ports. Call it before Listen, and whenever the options change.
  void SetOptions(const AcceptorOptions& options);

 private:
  // Counts a new connection. If there is no room even for a surplus one, closes `fd` and returns
  // false.
  bool Admit(int fd, bool tls);
  // Closes the oldest connection that has not logged in, if the room for surplus ones runs short.
  void MakeRoom();
  // Creates the socket's connection on `loop`. On failure, returns null and stops counting the
  // connection (see Admit).
  net::Connection* Connect(net::Loop& loop, const net::Socket& socket);
  void Accept(PortKind kind, int fd);
  void OnHandshakeFailed(const std::string& peer, const Status& reason);
  // Passes the socket to the loop that will serve it. See ClientEndpoint::surplus.
  void Place(PortKind kind, const net::Socket& socket, bool surplus);
  void AdoptSentinel(net::Loop& loop, const net::Socket& socket);
  void Adopt(net::Loop& loop, const net::Socket& socket, bool surplus);
  void Refuse(net::Connection& connection, std::string_view reply);
  void KillSession(uint64_t id);
  void OnSessionClosed(const request::SessionState& session, const Status& reason);

  connection::ClientRegistry* const registry_;
  backup::BackupFetches* const backup_fetches_;
  sentinel::SentinelService* const sentinel_;
  const tls::Store* const tls_;
  Clock* const clock_;
  LoginThrottle logins_;
  request::SessionServices services_;
  net::TrustedProxies proxies_;  // Constant after Listen.
  std::unique_ptr<ClientPorts> ports_;
  // The number of connections, including those still waiting to be assigned to a loop or to
  // complete a TLS handshake.
  std::atomic<size_t> open_clients_{0};
  std::atomic<ProtectedMode> protected_mode_{ProtectedMode::kYes};
  std::atomic<int> tcp_keepalive_s_{0};
  std::atomic<size_t> max_clients_{0};
  std::atomic<bool> has_reserve_{false};
  // An administrator can only be recognized once it has logged in, so a node with a reserve accepts
  // this many connections beyond maxclients. Half of them are slack for those being closed.
  const size_t surplus_max_ = SurplusConnectionsMax();
  std::atomic<uint64_t> failed_handshakes_{0};
  net::Handshaker handshaker_{"kiwi-tls", SIZE_MAX};  // Limited only by maxclients.
  net::Handshaker surplus_handshaker_{"kiwi-tls-full", surplus_max_ / 4};
};

}  // namespace kiwi::server
