// Connected sockets and their addresses.
#pragma once

#include <sys/socket.h>

#include <memory>
#include <optional>
#include <string>

#include "base/unauthenticated.h"
#include "net/tls/session.h"

namespace kiwi::net {

struct Endpoint {
  std::string text;  // "127.0.0.1:6379", "[::1]:6379", "/path:0"; "?:0" if unknown
  bool is_unix = false;
  bool is_loopback = false;  // also true for unix sockets
  PeerSource source = 0;
};

// A connected socket that no loop owns yet.
struct Socket {
  int fd = -1;                                  // Non-blocking. The receiver of the struct owns it.
  std::shared_ptr<tls::Session> tls = nullptr;  // Handshake complete; null without TLS.
  std::optional<Endpoint> client = {};          // The client for which a proxy has connected.
};

Endpoint EndpointOf(const sockaddr_storage& storage, socklen_t length);
Endpoint PeerEndpoint(int fd);
Endpoint LocalEndpoint(int fd);

}  // namespace kiwi::net
