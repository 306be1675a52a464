#include "base/host.h"

#include <arpa/inet.h>

#include <algorithm>
#include <cctype>

namespace kiwi {
namespace {

constexpr size_t kHostNameMax = 253;  // RFC 1035
constexpr size_t kLabelMax = 63;

bool IsLabel(std::string_view label) {
  return !label.empty() && label.size() <= kLabelMax && label.front() != '-' &&
         label.back() != '-' && std::all_of(label.begin(), label.end(), [](unsigned char c) {
           return std::isalnum(c) != 0 || c == '-' || c == '_';
         });
}

}  // namespace

bool IsNumericAddress(const std::string& text) {
  unsigned char bytes[16];
  // The zone ("%eth0") is not checked.
  return inet_pton(AF_INET, text.c_str(), bytes) == 1 ||
         inet_pton(AF_INET6, text.substr(0, text.find('%')).c_str(), bytes) == 1;
}

bool IsHost(const std::string& text) {
  if (IsNumericAddress(text)) return true;
  std::string_view name = text;
  if (name.ends_with('.')) name.remove_suffix(1);
  if (name.empty() || name.size() > kHostNameMax) return false;
  // Reject a name whose last label is all digits: it is a malformed IP address, not a host name.
  const std::string_view last = name.substr(name.rfind('.') + 1);
  if (std::all_of(last.begin(), last.end(), [](unsigned char c) { return std::isdigit(c) != 0; })) {
    return false;
  }
  while (true) {
    const size_t dot = name.find('.');
    if (!IsLabel(name.substr(0, dot))) return false;
    if (dot == std::string_view::npos) return true;
    name.remove_prefix(dot + 1);
  }
}

bool IsLoopbackAddress(const std::string& text) {
  in_addr v4{};
  in6_addr v6{};
  if (inet_pton(AF_INET, text.c_str(), &v4) == 1) return ntohl(v4.s_addr) >> 24 == IN_LOOPBACKNET;
  return inet_pton(AF_INET6, text.c_str(), &v6) == 1 && IN6_IS_ADDR_LOOPBACK(&v6);
}

bool IsWildcardAddress(std::string_view text) {
  return text == "*" || text == "::*" || text == "0.0.0.0" || text == "::";
}

}  // namespace kiwi
