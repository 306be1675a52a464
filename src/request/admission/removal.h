// Describes an expired key that the server removes through the log before a client's command can run.
#pragma once

#include <array>
#include <string>
#include <string_view>

#include "commands/core/command.h"
#include "commands/core/expiry_args.h"

namespace kiwi::request {

struct Removal {
  int db = 0;
  std::string key;
  bool time_only = false;  // The record removes no key and only advances the replicated clock.

  // Returns the arguments of the internal write. They point into `storage` and this object.
  commands::Args Args(std::array<std::string_view, 2>* storage) const {
    *storage = {commands::kExpireCommand, key};
    return commands::Args(*storage).first(time_only ? 1 : 2);
  }
};

}  // namespace kiwi::request
