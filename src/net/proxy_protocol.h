// The PROXY protocol, versions 1 and 2, with which a load balancer names its client before the
// client's first byte (https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "net/socket.h"

namespace kiwi::net {

inline constexpr size_t kProxyHeaderBytesMax = 4096;

struct ProxyHeader {
  size_t bytes = 0;  // 0 if the connection does not begin with a header.
  // Unset if the proxy speaks for itself, as in a health check.
  std::optional<Endpoint> client = {};
};

// Parses the first bytes of a connection. Proxies write a header in one piece, so one that is cut
// short after its signature is malformed. Errors are kInvalidArgument.
Result<ProxyHeader> ParseProxyHeader(std::string_view bytes);

// The networks of the proxies whose headers are believed. Immutable.
class TrustedProxies {
 public:
  // Each word is a numeric address, or a network such as 10.0.0.0/24. Errors are kConfig.
  static Result<TrustedProxies> Parse(std::span<const std::string> words);

  bool ContainsPeerOf(int fd) const;

 private:
  // IPv4 addresses are mapped into IPv6.
  struct Network {
    std::array<uint8_t, 16> address = {};
    size_t bits = 0;
  };

  std::vector<Network> networks_;
};

}  // namespace kiwi::net
