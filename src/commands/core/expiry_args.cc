#include "commands/core/expiry_args.h"

#include <algorithm>

namespace kiwi::commands {

bool ExpiryOption::Eat(ArgParser& parser, std::string_view keyword) {
  static constexpr Keyword<ExpireUnit> kUnits[] = {{"ex", {.seconds = true, .relative = true}},
                                                   {"px", {.relative = true}},
                                                   {"exat", {.seconds = true}},
                                                   {"pxat", {}}};
  if (parser.EatExclusive(kUnits, &unit, 1)) {
    time = parser.Next();
  } else if (!parser.EatFlag(keyword, &has_keyword)) {
    return false;
  }
  parser.Require(!unit || !has_keyword);
  return true;
}

std::string ExpireConditions::Parse(Args options) {
  ArgParser parser(options, 0);
  while (parser.EatFlag("nx", &nx_) || parser.EatFlag("xx", &xx_) || parser.EatFlag("gt", &gt_) ||
         parser.EatFlag("lt", &lt_)) {
  }
  if (!parser.done()) parser.Fail("ERR Unsupported option " + std::string(UpToNul(parser.Peek())));
  parser.Require(!nx_ || !(xx_ || gt_ || lt_),
                 "ERR NX and XX, GT or LT options at the same time are not compatible");
  parser.Require(!gt_ || !lt_, "ERR GT and LT options at the same time are not compatible");
  return parser.error();
}

bool ExpireConditions::Allow(int64_t old_ms, int64_t new_ms) const {
  if (old_ms == keyspace::kNoExpiry) return !xx_ && !gt_;
  return !nx_ && (!gt_ || new_ms > old_ms) && (!lt_ || new_ms < old_ms);
}

void ReplyExpiry(Context& ctx, int64_t at_ms, ExpireUnit unit) {
  if (at_ms == keyspace::kNoExpiry) return ctx.reply.Integer(-1);
  // Clamp the TTL at 0: display_ms() can be past the expiry time while the key is still alive by
  // the replicated clock.
  const int64_t ms = unit.relative ? std::max<int64_t>(at_ms - ctx.display_ms(), 0)
                                   : ctx.db.access().ToUnixMs(at_ms);
  ctx.reply.Integer(unit.seconds ? ms / 1000 + (ms % 1000 >= 500) : ms);
}

}  // namespace kiwi::commands
