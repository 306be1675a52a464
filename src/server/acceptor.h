// Admits or refuses new connections, and creates a session for each client that it admits.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/clock.h"
#include "base/strangers.h"
#include "connection/client_registry.h"
#include "net/handshaker.h"
#include "request/session.h"
#include "server/admin/backup_fetches.h"
#include "server/client_ports.h"
#include "server/sentinel/sentinel_service.h"
#include "tls/store.h"

namespace kiwi::server {

// The class is thread-safe, except for Listen and Close. It must outlive its sessions.
class Acceptor {
 public:
  // The collaborators must outlive every call.
  Acceptor(connection::ClientRegistry* registry, BackupFetches* backup_fetches,
           SentinelService* sentinel, const tls::Store* tls, Clock* clock,
           request::SessionServices services);

  // Binds the client ports. Clients are accepted once `loop` runs, and while `accepts` returns true. Call it once.
  Status Listen(net::Loop* loop, const net::ListenerOptions& options, const PortNumbers& ports,
                std::function<bool()> accepts);
  // Stops accepting; connected clients stay. Call it before the loop is destroyed.
  void Close();
  // Returns the listening sockets, which exist only after Listen.
  ClientPorts& ports() { return *ports_; }

  size_t max_clients() const { return max_clients_; }
  uint64_t failed_handshakes() const { return failed_handshakes_; }
  void SetMaxClients(size_t count) { max_clients_ = count; }
  void SetProtectedMode(bool on) { protected_mode_ = on; }
  void SetKeepAlive(int seconds) { tcp_keepalive_s_ = seconds; }

 private:
  // Counts a new client, or closes `fd` and returns false if there are too many.
  bool Admit(int fd, bool tls);
  // Returns null, and no longer counts the client, if the loop cannot poll the socket.
  net::Connection* Connect(net::Loop& loop, const net::Socket& socket);
  void Accept(PortKind kind, int fd);
  void OnHandshakeFailed(const std::string& peer, const Status& reason);
  // Passes the socket to the loop that will serve it.
  void Place(PortKind kind, const net::Socket& socket);
  void AdoptSentinel(net::Loop& loop, const net::Socket& socket);
  void Adopt(net::Loop& loop, const net::Socket& socket);
  void KillSession(uint64_t id);
  void OnSessionClosed(const request::SessionState& session, const Status& reason);

  connection::ClientRegistry* const registry_;
  BackupFetches* const backup_fetches_;
  SentinelService* const sentinel_;
  const tls::Store* const tls_;
  Clock* const clock_;
  LoginThrottle logins_;
  request::SessionServices services_;
  std::unique_ptr<ClientPorts> ports_;
  // The count includes clients that wait for a loop or a handshake.
  std::atomic<size_t> open_clients_{0};
  std::atomic<bool> protected_mode_{true};
  std::atomic<int> tcp_keepalive_s_{300};
  std::atomic<size_t> max_clients_{10'000};
  std::atomic<uint64_t> failed_handshakes_{0};
  net::Handshaker handshaker_{"kiwi-tls", SIZE_MAX};  // Only maxclients limits its work.
};

}  // namespace kiwi::server
