// Arguments and replies that are common to the expiry of keys and of hash fields.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "commands/core/args.h"

namespace kiwi::commands {

// The maximum number of fields that one kExpireFieldsCommand removes. It must be the same on all
// nodes.
inline constexpr size_t kExpiredFieldsMax = 256;

// Internal write that deletes the given keys if they have expired by the time of its log entry.
// Without keys, it only advances the replicated clock.
inline constexpr std::string_view kExpireCommand = "_expire";
// Internal write that deletes up to kExpiredFieldsMax expired fields from the given hashes.
inline constexpr std::string_view kExpireFieldsCommand = "_expire_fields";
// Internal write `_evict log-index key...`. Deletes each key that has not changed since that log
// index.
inline constexpr std::string_view kEvictCommand = "_evict";

// The parsed expiry option of a command such as SET or GETEX: EX, PX, EXAT, PXAT, or else KEEPTTL
// or PERSIST.
struct ExpiryOption {
  // Consumes EX, PX, EXAT or PXAT with its time, or else `keyword`, which is "keepttl" or
  // "persist". An option may be repeated, but two different options are a syntax error.
  bool Eat(ArgParser& parser, std::string_view keyword);

  std::optional<ExpireUnit> unit;  // Set if and only if `time` is set.
  std::string_view time;
  bool has_keyword = false;
};

// The options NX, XX, GT and LT.
class ExpireConditions {
 public:
  // Adds the conditions in `options` to any that were parsed before. Returns an error message, or
  // an empty string on success.
  [[nodiscard]] std::string Parse(Args options);
  // Returns true if the conditions allow changing an expiry from `old_ms` to `new_ms`. `old_ms` may
  // be kNoExpiry, which counts as later than every time.
  bool Allow(int64_t old_ms, int64_t new_ms) const;

 private:
  bool nx_ = false;
  bool xx_ = false;
  bool gt_ = false;
  bool lt_ = false;
};

// Replies as TTL and its variants do for a key or field that exists. `at_ms` may be kNoExpiry.
void ReplyExpiry(Context& ctx, int64_t at_ms, ExpireUnit unit);

}  // namespace kiwi::commands
