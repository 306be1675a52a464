// Describes an expired key that the server removes through the log before a client's command can run.
#pragma once

#include <array>
#include <string>
#include <string_view>

#include "commands/core/command.h"

namespace kiwi::request {

// This internal write deletes those of its keys that have expired at its log position. Without
// keys, it only advances the replicated clock.
inline constexpr std::string_view kExpireCommand = "_expire";
// This internal write deletes up to kExpiredFieldsMax expired fields from the hashes at its keys.
inline constexpr std::string_view kExpireFieldsCommand = "_expire_fields";
// <log index> <key>...: this internal write deletes those of the keys that have not changed since the index.
inline constexpr std::string_view kEvictCommand = "_evict";

struct Removal {
  int db = 0;
  std::string key;
  bool time_only = false;  // The record removes no key and only advances the replicated clock.

  // Returns the arguments of the internal write. They point into `storage` and this object.
  commands::Args Args(std::array<std::string_view, 2>* storage) const {
    *storage = {kExpireCommand, key};
    return commands::Args(*storage).first(time_only ? 1 : 2);
  }
};

}  // namespace kiwi::request
