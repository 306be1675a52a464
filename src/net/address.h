#pragma once

#include <sys/socket.h>

#include <string>

namespace kiwi::net {

struct Endpoint {
  std::string text;  // "127.0.0.1:6379", "[::1]:6379", "/path:0"; "?:0" if unknown
  bool is_unix = false;
  bool is_loopback = false;  // also true for unix sockets
};

Endpoint PeerEndpoint(int fd);
// Address of this end of the socket.
Endpoint LocalEndpoint(int fd);

}  // namespace kiwi::net
