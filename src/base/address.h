// A node's address, as written in configuration files and commands.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "base/numbers.h"
#include "base/status.h"

namespace kiwi {

struct Address {
  std::string host;
  int port = 0;  // 0 if unset

  std::string ToString() const { return host + ":" + std::to_string(port); }
  static auto Fields(auto& a) { return std::tie(a.host, a.port); }
  auto operator<=>(const Address&) const = default;
};

// Accepts "host:port" and "[::1]:port". Returns kInvalidArgument for anything else.
inline Result<Address> ParseAddress(std::string_view text) {
  const size_t colon = text.rfind(':');
  int64_t port = 0;
  if (colon == text.npos || colon == 0 || text.size() > 512 ||
      !ParseInt64(text.substr(colon + 1), &port) || port < 1 || port > 65535)
    return Status(StatusCode::kInvalidArgument, "\"" + std::string(text) + "\" is not host:port");
  std::string_view host = text.substr(0, colon);
  if (host.size() > 2 && host.front() == '[' && host.back() == ']')
    host = host.substr(1, host.size() - 2);
  return Address{.host = std::string(host), .port = static_cast<int>(port)};
}

// Returns the part of `host` that messages show. The host of a Kubernetes pod is cut to the pod's
// name. A loopback address gives an empty string, because it names no machine.
inline std::string_view MachineName(std::string_view host) {
  if (host.starts_with("127.") || host == "::1") return {};
  return host.find(".svc.") == host.npos ? host : host.substr(0, host.find('.'));
}

// Returns a node's id with its MachineName, if it has one: "2 (db2.example.com)".
inline std::string NodeLabel(uint64_t id, std::string_view host) {
  const std::string name(MachineName(host));
  return name.empty() ? std::to_string(id) : std::to_string(id) + " (" + name + ")";
}

}  // namespace kiwi
