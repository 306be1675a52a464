// Reads the address of a node from an argument.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/numbers.h"
#include "commands/core/command.h"
#include "commands/views/membership_view.h"

namespace kiwi::commands {

// Accepts host:port and [::1]:port. Returns false after writing an error.
inline bool AddressArg(Context& ctx, std::string_view text, HostPort* address) {
  const size_t colon = text.rfind(':');
  int64_t port = 0;
  if (colon == std::string_view::npos || colon == 0 || text.size() > 512 ||
      !ParseInt64(text.substr(colon + 1), &port) || port < 1 || port > 65535) {
    ctx.reply.Error("ERR an address must have the form host:port");
    return false;
  }
  std::string_view host = text.substr(0, colon);
  if (host.size() > 2 && host.front() == '[' && host.back() == ']') {
    host = host.substr(1, host.size() - 2);
  }
  *address = {.host = std::string(host), .port = static_cast<int>(port)};
  return true;
}

}  // namespace kiwi::commands
