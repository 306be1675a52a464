#include "ctl/url.h"

#include <arpa/inet.h>

#include <algorithm>
#include <charconv>
#include <utility>

namespace kiwi::ctl {
namespace {

constexpr int kDefaultClientPort = 6379;

// Decodes the escapes of a URL, such as "%40" for "@".
std::string DecodePercent(std::string_view text) {
  std::string out;
  for (size_t i = 0; i < text.size(); ++i) {
    unsigned code = 0;
    if (text[i] == '%' && i + 2 < text.size() &&
        std::from_chars(text.data() + i + 1, text.data() + i + 3, code, 16).ptr ==
            text.data() + i + 3) {
      out += static_cast<char>(code);
      i += 2;
    } else {
      out += text[i];
    }
  }
  return out;
}

bool IsIpv6(std::string_view host) {
  const std::string without_zone(host.substr(0, host.find('%')));
  in6_addr unused = {};
  return inet_pton(AF_INET6, without_zone.c_str(), &unused) == 1;
}

bool IsHost(std::string_view host) {
  return IsIpv6(host) || (!host.empty() && host.find_first_of(":@/?#[] ") == host.npos);
}

}  // namespace

std::optional<Address> ParseClientAddress(std::string_view text) {
  if (const Result<Address> whole = ParseAddress(text); whole.ok() && IsHost(whole->host))
    return *whole;
  if (text.starts_with('[') && text.ends_with(']')) text = text.substr(1, text.size() - 2);
  if (!IsHost(text)) return std::nullopt;
  return Address{.host = std::string(text), .port = kDefaultClientPort};
}

bool IsTlsUrl(std::string_view text) {
  return text.starts_with("rediss://") || text.starts_with("valkeys://");
}

std::optional<ServerUrl> ParseServerUrl(std::string_view text) {
  ServerUrl url = {.address = {}, .tls = IsTlsUrl(text)};
  if (!url.tls && !text.starts_with("redis://") && !text.starts_with("valkey://"))
    return std::nullopt;
  text.remove_prefix(text.find("://") + 3);
  // Split at the last "@", so that a password works even if its "@" and "/" are not escaped.
  if (const size_t at = text.rfind('@'); at != text.npos) {
    const size_t colon = std::min(text.find(':'), at);
    url.user = DecodePercent(text.substr(0, colon));
    if (colon < at) url.password = DecodePercent(text.substr(colon + 1, at - colon - 1));
    text.remove_prefix(at + 1);
  }
  const std::string_view path = text.substr(std::min(text.find('/'), text.size()));
  url.selects_database = !path.empty() && path != "/" && path != "/0";
  std::optional<Address> address = ParseClientAddress(text.substr(0, text.size() - path.size()));
  if (!address) return std::nullopt;
  url.address = *std::move(address);
  return url;
}

}  // namespace kiwi::ctl
