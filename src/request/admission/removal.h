// A key that the server itself removes through the log, so that a client's command can run.
#pragma once

#include <array>
#include <string>
#include <string_view>

#include "commands/core/command.h"

namespace kiwi::request {

// The internal write that deletes those of its keys which are past their time at the log position. It
// may have none: then the entry's time is what counts.
inline constexpr std::string_view kExpireCommand = "_expire";
// Deletes a key, unless it has changed since a log index.
inline constexpr std::string_view kEvictCommand = "_evict";

struct Removal {
  int db = 0;
  std::string key;
  std::string chosen_at;   // of an eviction: the log index, in decimal; empty: the key has expired
  bool time_only = false;  // removes no key: brings the time into the log

  bool evicts() const { return !chosen_at.empty(); }
  // The arguments of the internal write. `storage` and this outlive them.
  commands::Args Args(std::array<std::string_view, 3>* storage) const {
    *storage = {evicts() ? kEvictCommand : kExpireCommand, key, chosen_at};
    return commands::Args(*storage).first(evicts() ? 3 : time_only ? 1 : 2);
  }
};

}  // namespace kiwi::request
