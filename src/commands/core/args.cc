#include "commands/core/args.h"

#include <limits>
#include <string>

#include "base/numbers.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"

namespace kiwi::commands {
namespace {

constexpr size_t kMaxReplyBytes = size_t{1} << 30;
constexpr size_t kMinBulkBytes = 6;  // An empty bulk string.
constexpr std::string_view kReplyTooLarge = "ERR the reply would exceed 1 GB; ask for less at once";

}  // namespace

std::string_view UpToNul(std::string_view text) { return text.substr(0, text.find('\0')); }

Args ArgParser::Take(uint64_t count, std::string_view error) {
  if (count > rest().size()) {
    Fail(error);
    return {};
  }
  const Args taken = rest().first(count);
  at_ += count;
  return taken;
}

int64_t ArgParser::Int(std::string_view error) {
  int64_t value = 0;
  Require(ParseInt64(Next(), &value), error);
  return value;
}

int64_t ArgParser::IntAtLeast(int64_t min, std::string_view error) {
  const int64_t value = Int(error);
  Require(value >= min, error);
  return std::max(value, min);
}

int64_t ArgParser::IntBetween(int64_t min, int64_t max) {
  const int64_t value = Int();
  if (value >= min && value <= max) return value;
  Fail("ERR value is out of range, value must between " + std::to_string(min) + " and " +
       std::to_string(max));
  return min;
}

double ArgParser::Double(std::string_view error) {
  double value = 0;
  Require(ParseDouble(Next(), &value), error);
  return value;
}

void ArgParser::Fail(std::string_view error) {
  if (ok()) error_ = error;
}

bool IntArg(Context& ctx, std::string_view text, int64_t* value) {
  if (ParseInt64(text, value)) return true;
  ctx.reply.Error(kNotInteger);
  return false;
}

bool CountArg(Context& ctx, std::string_view text, int64_t* count) {
  if (ParseInt64(text, count) && *count >= 0) return true;
  ctx.reply.Error("ERR value is out of range, must be positive");
  return false;
}

bool RangeArg(Context& ctx, std::string_view text, int64_t min, int64_t max, int64_t* value) {
  ArgParser parser({&text, 1}, 0);
  *value = parser.IntBetween(min, max);
  return parser.Check(ctx);
}

bool IsFlushMode(Args args, size_t at) {
  ArgParser parser(args, at);
  if (!parser.Eat("async")) parser.Eat("sync");
  return parser.done();
}

bool DbArg(Context& ctx, std::string_view text, int* index) {
  int64_t value = 0;
  if (!RangeArg(ctx, text, std::numeric_limits<int>::min(), std::numeric_limits<int>::max(),
                &value)) {
    return false;
  }
  if (value < 0 || value >= ctx.keyspace.databases()) {
    ctx.reply.Error(kDbOutOfRange);
    return false;
  }
  *index = static_cast<int>(value);
  return true;
}

bool FindOfType(Context& ctx, std::string_view key, keyspace::Type type,
                const keyspace::Object** object) {
  *object = ctx.db.Find(key);
  if (*object == nullptr || (*object)->type() == type) return true;
  ctx.reply.Error(kWrongType);
  return false;
}

void ReplyArityError(Context& ctx, std::string_view name) {
  ctx.reply.Error("ERR wrong number of arguments for '" + std::string(name) + "' command");
}

bool ExpireArg(Context& ctx, std::string_view text, ExpireUnit unit, bool positive_only,
               std::string_view name, int64_t* at_ms) {
  int64_t when = 0;
  if (!IntArg(ctx, text, &when)) return false;
  const bool overflow = (positive_only && when <= 0) ||
                        (unit.seconds && __builtin_mul_overflow(when, int64_t{1000}, &when)) ||
                        (unit.relative && __builtin_add_overflow(when, ctx.now_ms(), &when));
  if (overflow) {
    ctx.reply.Error("ERR invalid expire time in '" + std::string(name) + "' command");
    return false;
  }
  *at_ms = unit.relative ? when : ctx.db.access().FromUnixMs(when);
  return true;
}

ReplyBound::ReplyBound(resp::ReplyWriter& reply, DeferredReply* deferred)
    : reply_(reply),
      deferred_(deferred),
      begin_(reply.buffer().size()),
      parts_(deferred == nullptr ? 0 : deferred->parts()),
      before_(Bytes()) {}

size_t ReplyBound::Bytes() const {
  return reply_.buffer().size() + reply_.discarded_bytes() +
         (deferred_ == nullptr ? 0 : deferred_->bytes());
}

bool ReplyBound::Admits(uint64_t bulks) {
  if (bulks <= kMaxReplyBytes / kMinBulkBytes) {
    // Fits() can fail only for a reply to a script, where each element takes kElementGrowth bytes
    // of memory.
    return reply_.Fits(bulks * kElementGrowth);
  }
  reply_.Error(kReplyTooLarge);
  return false;
}

bool ReplyBound::Exceeded() {
  if (reply_.overflowed()) return true;
  if (Bytes() - before_ <= kMaxReplyBytes) return false;
  TakeBack();
  reply_.Error(kReplyTooLarge);
  return true;
}

void ReplyBound::TakeBack() {
  if (deferred_ != nullptr) deferred_->TakeBack(parts_);
  reply_.buffer().resize(begin_);
}

}  // namespace kiwi::commands
