#include "net/proxy_protocol.h"

#include <arpa/inet.h>
#include <netinet/in.h>

#include <algorithm>
#include <cstring>
#include <sstream>

#include "base/numbers.h"

namespace kiwi::net {
namespace {

constexpr std::string_view kTextSignature = "PROXY ";
constexpr std::string_view kBinarySignature("\r\n\r\n\0\r\nQUIT\n", 12);

Status MalformedProxyHeader() { return {StatusCode::kInvalidArgument, "malformed PROXY header"}; }

// `address` has 4 or 16 bytes, in network order.
Endpoint ProxiedEndpoint(std::string_view address, uint16_t port) {
  sockaddr_storage storage{};
  if (address.size() == sizeof(in_addr)) {
    auto& v4 = reinterpret_cast<sockaddr_in&>(storage);
    v4.sin_family = AF_INET;
    v4.sin_port = htons(port);
    std::memcpy(&v4.sin_addr, address.data(), address.size());
  } else {
    auto& v6 = reinterpret_cast<sockaddr_in6&>(storage);
    v6.sin6_family = AF_INET6;
    v6.sin6_port = htons(port);
    std::memcpy(&v6.sin6_addr, address.data(), address.size());
    // A dual-stack proxy names IPv4 clients in this way. They must not share one PeerSource.
    if (IN6_IS_ADDR_V4MAPPED(&v6.sin6_addr)) return ProxiedEndpoint(address.substr(12), port);
  }
  return EndpointOf(storage, sizeof storage);
}

// PROXY TCP4|TCP6 client server client-port server-port CRLF, or PROXY UNKNOWN ... CRLF.
Result<ProxyHeader> ParseTextHeader(std::string_view bytes) {
  constexpr size_t kLineBytesMax = 107;
  const size_t end = bytes.substr(0, kLineBytesMax).find("\r\n");
  if (end == std::string_view::npos) return MalformedProxyHeader();
  std::istringstream line(std::string(bytes.substr(0, end)));
  std::array<std::string, 6> words;
  for (std::string& word : words) line >> word;
  if (words[1] == "UNKNOWN") return ProxyHeader{end + 2};
  const bool v4 = words[1] == "TCP4";
  std::string address(v4 ? sizeof(in_addr) : sizeof(in6_addr), '\0');
  uint64_t port = 0;
  if ((!v4 && words[1] != "TCP6") || words[5].empty() ||
      inet_pton(v4 ? AF_INET : AF_INET6, words[2].c_str(), address.data()) != 1 ||
      !ParseUint64(words[4], &port) || port > UINT16_MAX)
    return MalformedProxyHeader();
  return ProxyHeader{end + 2, ProxiedEndpoint(address, static_cast<uint16_t>(port))};
}

// The signature, the command, the family, the length of the rest, both addresses, and both ports.
Result<ProxyHeader> ParseBinaryHeader(std::string_view bytes) {
  constexpr size_t kFixedBytes = 16;
  constexpr char kLocal = 0x20;
  constexpr char kProxied = 0x21;
  constexpr char kTcp4 = 0x11;
  constexpr char kTcp6 = 0x21;
  const auto number_at = [bytes](size_t at) {
    return static_cast<uint16_t>(static_cast<uint8_t>(bytes[at]) << 8 |
                                 static_cast<uint8_t>(bytes[at + 1]));
  };
  if (bytes.size() < kFixedBytes) return MalformedProxyHeader();
  const char command = bytes[12];
  const char family = bytes[13];
  const size_t size = kFixedBytes + number_at(14);
  if (size > bytes.size() || (command != kLocal && command != kProxied))
    return MalformedProxyHeader();
  if (command == kLocal || (family != kTcp4 && family != kTcp6)) return ProxyHeader{size};
  const size_t width = family == kTcp4 ? sizeof(in_addr) : sizeof(in6_addr);
  const size_t ports = kFixedBytes + 2 * width;
  if (size < ports + 2 * sizeof(uint16_t)) return MalformedProxyHeader();
  return ProxyHeader{size, ProxiedEndpoint(bytes.substr(kFixedBytes, width), number_at(ports))};
}

std::array<uint8_t, 16> MappedIntoV6(const in_addr& v4) {
  std::array<uint8_t, 16> mapped = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff};
  std::memcpy(&mapped[12], &v4, sizeof v4);
  return mapped;
}

}  // namespace

Result<ProxyHeader> ParseProxyHeader(std::string_view bytes) {
  if (bytes.starts_with(kTextSignature)) return ParseTextHeader(bytes);
  if (bytes.starts_with(kBinarySignature)) return ParseBinaryHeader(bytes);
  return ProxyHeader();
}

Result<TrustedProxies> TrustedProxies::Parse(std::span<const std::string> words) {
  TrustedProxies proxies;
  for (const std::string& word : words) {
    const size_t slash = word.find('/');
    const std::string host = word.substr(0, slash);
    Network network;
    in_addr v4{};
    const bool is_v4 = inet_pton(AF_INET, host.c_str(), &v4) == 1;
    if (is_v4) network.address = MappedIntoV6(v4);
    const uint64_t width = is_v4 ? 32 : 128;
    uint64_t bits = width;
    if ((!is_v4 && inet_pton(AF_INET6, host.c_str(), network.address.data()) != 1) ||
        (slash != std::string::npos && !ParseUint64(word.substr(slash + 1), &bits)) || bits > width)
      return Status(StatusCode::kConfig,
                    word + " is no numeric address or network, such as 10.0.0.0/24");
    network.bits = 128 - width + bits;
    proxies.networks_.push_back(network);
  }
  return proxies;
}

bool TrustedProxies::ContainsPeerOf(int fd) const {
  sockaddr_storage peer{};
  socklen_t length = sizeof peer;
  if (networks_.empty() || getpeername(fd, reinterpret_cast<sockaddr*>(&peer), &length) != 0)
    return false;
  std::array<uint8_t, 16> address = {};
  if (peer.ss_family == AF_INET) {
    address = MappedIntoV6(reinterpret_cast<const sockaddr_in&>(peer).sin_addr);
  } else if (peer.ss_family == AF_INET6) {
    std::memcpy(address.data(), &reinterpret_cast<const sockaddr_in6&>(peer).sin6_addr, 16);
  } else {
    return false;
  }
  return std::ranges::any_of(networks_, [&address](const Network& network) {
    for (size_t bit = 0; bit < network.bits; ++bit) {
      if (((address[bit / 8] ^ network.address[bit / 8]) & (0x80 >> (bit % 8))) != 0) return false;
    }
    return true;
  });
}

}  // namespace kiwi::net
