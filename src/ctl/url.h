// Parses the client addresses that an operator gives to kiwi-ctl.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/address.h"

namespace kiwi::ctl {

// Parses HOST[:PORT], where the port defaults to 6379. An IPv6 address may lack its brackets, as in
// Kiwi's own output. Its last group is then the port if the rest is a complete address.
std::optional<Address> ParseClientAddress(std::string_view text);

struct ServerUrl {
  Address address;
  bool tls = false;
  std::string user = {};  // Empty if the URL has none, like the password.
  std::string password = {};
  bool selects_database = false;  // The URL has a path other than "/" or "/0".
};

// Returns true if `text` starts with rediss:// or valkeys://.
bool IsTlsUrl(std::string_view text);
// Parses SCHEME://[USER[:PASSWORD]@]HOST[:PORT][/DB], where SCHEME is redis, rediss, valkey or
// valkeys, and decodes the percent escapes in the user and the password.
std::optional<ServerUrl> ParseServerUrl(std::string_view text);

}  // namespace kiwi::ctl
