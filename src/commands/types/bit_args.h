// What the commands that address bits of a string share.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/growth.h"

namespace kiwi::commands {

// Reads "n", or "#n" for the n-th field of `width` bits where there are fields (width above 0).
inline bool ParseBitOffset(std::string_view text, int64_t width, int64_t* offset) {
  const bool counts_fields = width > 0 && text.starts_with('#');
  return ParseInt64(text.substr(counts_fields), offset) && *offset >= 0 &&
         !(counts_fields && __builtin_mul_overflow(*offset, width, offset));
}

// The same for a bit that a string may have.
inline bool BitOffsetArg(Context& ctx, std::string_view text, int64_t width, int64_t* offset) {
  if (ParseBitOffset(text, width, offset) && *offset / 8 < MaxStringBytes(ctx)) return true;
  ctx.reply.Error("ERR bit offset is not an integer or out of range");
  return false;
}

}  // namespace kiwi::commands
