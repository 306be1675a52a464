// raft.initial-members and raft.join, and the addresses beside them: who begins a cluster, or joins one,
// and whether that makes sense.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/address.h"
#include "base/status.h"

namespace kiwi::config {

struct MemberAddress {
  uint64_t id = 0;  // above 0
  std::string host;
  int port = 0;
};

inline constexpr std::string_view kMembersAllowed =
    "id@host:port,id@host:port,… with one or at least three members; ids above 0, ids and "
    "addresses "
    "distinct";

// "1@host:port,2@[::1]:port"; kConfig says which one is none, and why.
Result<std::vector<MemberAddress>> ParseMembers(std::string_view text);
// "host:port,[::1]:port"; as ParseMembers.
Result<std::vector<Address>> ParseContacts(std::string_view text);
// Why these cannot begin a cluster with node `self` among them; empty if they can. None can: it begins
// alone.
std::string FindMembersError(const std::vector<MemberAddress>& members, uint64_t self);

// Returns raft.host-pattern with the number in place of its asterisk.
std::string HostWithNumber(std::string_view pattern, uint64_t number);
// Returns the number for which HostWithNumber gives this host, if there is one.
std::optional<uint64_t> NumberInHost(std::string_view pattern, std::string_view host);

// A numeric IPv4 or IPv6 address.
bool IsNumericAddress(const std::string& text);
// Such an address, or what may be a host's name.
bool IsHost(const std::string& text);
// An address that only this machine reaches.
bool IsLoopbackAddress(const std::string& text);
// What listens on every address is none that one can be reached by.
bool IsWildcardAddress(std::string_view text);

}  // namespace kiwi::config
