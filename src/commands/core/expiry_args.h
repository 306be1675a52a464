// Defines what the commands for the times of keys and those for the times of fields share.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "commands/core/args.h"

namespace kiwi::commands {

// One internal write removes at most this many expired fields. All nodes must use the same number.
inline constexpr size_t kExpiredFieldsMax = 256;

// This internal write deletes those of its keys that have expired at its log position. Without
// keys, it only advances the replicated clock.
inline constexpr std::string_view kExpireCommand = "_expire";
// This internal write deletes up to kExpiredFieldsMax expired fields from the hashes at its keys.
inline constexpr std::string_view kExpireFieldsCommand = "_expire_fields";
// <log index> <key>...: this internal write deletes those of the keys that have not changed since the index.
inline constexpr std::string_view kEvictCommand = "_evict";

// Holds the options NX, XX, GT and LT.
class ExpireConditions {
 public:
  // Adds options to those of earlier calls. Returns the text of an error, or an empty string.
  [[nodiscard]] std::string Parse(Args options);
  // `old_ms` may be kNoExpiry, which counts as later than every time.
  bool Allow(int64_t old_ms, int64_t new_ms) const;

 private:
  bool nx_ = false;
  bool xx_ = false;
  bool gt_ = false;
  bool lt_ = false;
};

// Answers as TTL and its relatives do for something that exists. `at_ms` may be kNoExpiry.
void ReplyExpiry(Context& ctx, int64_t at_ms, ExpireUnit unit);

}  // namespace kiwi::commands
