#include "config/members.h"

#include <arpa/inet.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cctype>
#include <utility>

#include "base/numbers.h"

namespace kiwi::config {
namespace {

constexpr size_t kNameMax = 253;  // RFC 1035
constexpr size_t kLabelMax = 63;

Status Refuse(std::string_view what, std::string_view why) {
  return {StatusCode::kConfig, fmt::format("\"{}\" {}", what, why)};
}

// `whole` is the item that ends with `text`, for messages.
Result<Address> ParseReachable(std::string_view text, std::string_view whole) {
  Result<Address> address = ParseAddress(text);
  if (!address.ok()) return Refuse(whole, "is not host:port with a port from 1 to 65535");
  if (IsWildcardAddress(address->host))
    return Refuse(whole, "is not an address at which other nodes can reach a node");
  if (!IsHost(address->host)) return Refuse(whole, "has no valid address or host name");
  return address;
}

Result<MemberAddress> ParseMember(std::string_view text) {
  const size_t at = text.find('@');
  if (at == text.npos || text.find(':', at) == text.npos)
    return Refuse(text, "is not id@host:port");
  int64_t id = 0;
  if (!ParseInt64(text.substr(0, at), &id) || id < 1) {
    return Refuse(text, "has no id above 0 before the @");
  }
  KIWI_ASSIGN_OR_RETURN(Address address, ParseReachable(text.substr(at + 1), text));
  return MemberAddress{
      .id = static_cast<uint64_t>(id), .host = std::move(address.host), .port = address.port};
}

Result<Address> ParseContact(std::string_view text) {
  if (text.find('@') != text.npos) return Refuse(text, "is not host:port");
  return ParseReachable(text, text);
}

// What stands between commas.
template <typename Item>
Result<std::vector<Item>> ParseList(std::string_view text,
                                    Result<Item> (*parse)(std::string_view)) {
  std::vector<Item> items;
  while (!text.empty()) {
    const size_t comma = std::min(text.find(','), text.size());
    KIWI_ASSIGN_OR_RETURN(Item item, parse(text.substr(0, comma)));
    items.push_back(std::move(item));
    text.remove_prefix(std::min(comma + 1, text.size()));
  }
  return items;
}

bool IsLabel(std::string_view label) {
  return !label.empty() && label.size() <= kLabelMax && label.front() != '-' &&
         label.back() != '-' && std::all_of(label.begin(), label.end(), [](unsigned char c) {
           return std::isalnum(c) != 0 || c == '-' || c == '_';
         });
}

}  // namespace

Result<std::vector<MemberAddress>> ParseMembers(std::string_view text) {
  return ParseList(text, &ParseMember);
}

Result<std::vector<Address>> ParseContacts(std::string_view text) {
  return ParseList(text, &ParseContact);
}

std::string FindMembersError(const std::vector<MemberAddress>& members, uint64_t self) {
  if (members.empty()) return {};
  for (size_t i = 0; i < members.size(); ++i) {
    for (size_t j = 0; j < i; ++j) {
      if (members[i].id == members[j].id) {
        return fmt::format("node {} is named twice", members[i].id);
      }
      if (members[i].host == members[j].host && members[i].port == members[j].port) {
        return fmt::format("nodes {} and {} have the same address", members[j].id, members[i].id);
      }
    }
  }
  if (members.size() == 2) {
    return "two members tolerate no failure: without either of them there is no majority";
  }
  const bool named = std::any_of(members.begin(), members.end(),
                                 [self](const MemberAddress& m) { return m.id == self; });
  return named ? "" : fmt::format("this node, raft.node-id {}, is missing", self);
}

std::string HostWithNumber(std::string_view pattern, uint64_t number) {
  std::string host(pattern);
  if (const size_t at = host.find('*'); at != std::string::npos) {
    host.replace(at, 1, std::to_string(number));
  }
  return host;
}

std::optional<uint64_t> NumberInHost(std::string_view pattern, std::string_view host) {
  const size_t at = pattern.find('*');
  if (at == std::string_view::npos || host.size() < pattern.size()) return std::nullopt;
  uint64_t number = 0;
  if (!ParseUint64(host.substr(at, host.size() - pattern.size() + 1), &number) ||
      HostWithNumber(pattern, number) != host) {
    return std::nullopt;
  }
  return number;
}

bool IsNumericAddress(const std::string& text) {
  unsigned char bytes[16];
  // A zone ("%eth0") is the system's to know.
  return inet_pton(AF_INET, text.c_str(), bytes) == 1 ||
         inet_pton(AF_INET6, text.substr(0, text.find('%')).c_str(), bytes) == 1;
}

bool IsHost(const std::string& text) {
  if (IsNumericAddress(text)) return true;
  // What ends in a number is an address, and here a wrong one.
  std::string_view name = text;
  if (name.ends_with('.')) name.remove_suffix(1);
  if (name.empty() || name.size() > kNameMax) return false;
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

}  // namespace kiwi::config
