// Reads the address of a node from an argument.
#pragma once

#include <string_view>

#include "base/address.h"
#include "commands/core/command.h"

namespace kiwi::commands {

// Accepts host:port and [::1]:port. Returns false after writing an error.
inline bool AddressArg(Context& ctx, std::string_view text, Address* address) {
  const Result<Address> parsed = ParseAddress(text);
  if (parsed.ok()) *address = *parsed;
  if (!parsed.ok()) ctx.reply.Error("ERR an address must have the form host:port");
  return parsed.ok();
}

}  // namespace kiwi::commands
