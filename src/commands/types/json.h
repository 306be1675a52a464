// Errors, budgets and helpers for the reads (json_read.cc) and writes (json_write.cc) of documents.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/numbers.h"
#include "base/status.h"
#include "commands/core/budget.h"
#include "commands/core/command.h"
#include "keyspace/json/meter.h"
#include "keyspace/json/value.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {

// Redis's errors, some of which lack a code or have a flaw in their grammar.
inline constexpr std::string_view kJsonWrongType = "Existing key has wrong Redis type";
inline constexpr std::string_view kJsonNoKey =
    "ERR could not perform this operation on a key that doesn't exist";
inline constexpr std::string_view kJsonNotArray = "ERR Path does not exist or not an array";
inline constexpr std::string_view kJsonExpectedString =
    "WRONGTYPE wrong type of path value - expected string";
inline constexpr std::string_view kJsonNotInteger = "Couldn't parse as integer";

// The JSON commands pass errors around as a Status whose message is the reply.
inline Status JsonError(std::string_view reply) {
  return {StatusCode::kInvalidArgument, std::string(reply)};
}

// Returns the path at args[at], which defaults to the legacy root.
inline std::string_view JsonPathArg(Args args, size_t at) {
  return at < args.size() ? args[at] : ".";
}

inline Result<int64_t> JsonIntArg(std::string_view text) {
  int64_t value = 0;
  if (!ParseInt64(text, &value)) return JsonError(kJsonNotInteger);
  return value;
}

inline size_t JsonArgBytes(Args args) {
  size_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size() + 8;
  return bytes;
}

// --- budgets ---
//
// A call may pass over its arguments and documents about four times, whatever its budget, up to
// Meter::kGrantedWorkMax. All beyond this is excess (docs/decisions/047-bounded-apply.md).

// A read with at most this work is short enough for a net loop, and is always free.
inline constexpr int64_t kJsonShortWork = 8192;
inline constexpr int64_t kJsonShortBytes = 1 << 20;
inline constexpr int64_t kJsonWorkPerByte = 4;

// Only a call that is not logged has a session.
inline json::Patterns JsonPatterns(const Context& ctx) {
  if (ctx.session != nullptr) return json::Patterns::kAllowed;
  return Follows(ctx.db, keyspace::old::kNoJsonPatterns) ? json::Patterns::kUnknown
                                                         : json::Patterns::kRefused;
}

inline json::Meter JsonMeter(const Context& ctx, size_t arg_bytes) {
  const auto bytes = static_cast<int64_t>(arg_bytes);
  const Budget budget = BudgetWith(ctx, {.work = kJsonShortWork, .growth = kJsonShortBytes});
  json::Meter meter(budget.work_left(), budget.growth_left());
  meter.Grant(kJsonWorkPerByte * bytes, 4 * bytes);
  meter.set_patterns(JsonPatterns(ctx));
  meter.set_strict(Follows(ctx.db, keyspace::old::kStrictJson));
  return meter;
}

// Adds the free passes over a document. Its text may take six times its packed size.
inline void GrantPasses(json::Value document, json::Meter& meter) {
  const auto bytes = static_cast<int64_t>(document.packed().size());
  meter.Grant(kJsonWorkPerByte * bytes, 6 * bytes);
}

// Replies with an integer, or with a double if the number is none or too large for RESP.
inline void ReplyJsonNumber(resp::ReplyWriter& reply, json::Value number) {
  if (number.kind() == json::Kind::kInteger && number.integer() <= INT64_MAX)
    return reply.Integer(static_cast<int64_t>(number.integer()));
  reply.Double(number.number());
}

}  // namespace kiwi::commands
