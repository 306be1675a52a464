#include "commands/types/pop_args.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <string>

#include "base/extended.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/blocking.h"

namespace kiwi::commands {
namespace {

bool AnyExists(Args keys, const keyspace::Db& db) {
  return std::any_of(keys.begin(), keys.end(),
                     [&](std::string_view key) { return db.FindNoTouch(key) != nullptr; });
}

std::optional<int64_t> Timeout(std::string_view text) {
  int64_t timeout_ms = 0;
  if (!ParseTimeout(text, &timeout_ms).empty()) return std::nullopt;
  return timeout_ms;
}

}  // namespace

std::optional<int64_t> TimeoutOfKeys(Args args) { return Timeout(args.back()); }
std::optional<int64_t> TimeoutOfRequest(Args args) { return Timeout(args[1]); }

std::string_view ParseTimeout(std::string_view text, int64_t* timeout_ms) {
  Extended checked;
  if (!Extended::Parse(text, &checked)) return "ERR timeout is not a float or out of range";
  const double ms = std::ceil(std::strtod(std::string(text).c_str(), nullptr) * 1000);
  if (ms < 0) return "ERR timeout is negative";
  if (ms > static_cast<double>(kTimeoutMsMax)) return kTimeoutOutOfRange;
  *timeout_ms = static_cast<int64_t>(ms);
  return {};
}

bool TimeoutArg(Context& ctx, std::string_view text) {
  int64_t timeout_ms = 0;
  const std::string_view error = ParseTimeout(text, &timeout_ms);
  if (!error.empty()) ctx.reply.Error(error);
  return error.empty();
}

std::string_view ParsePopRequest(Args args, std::string_view first, std::string_view last,
                                 PopRequest* request) {
  int64_t keys = 0;
  if (!ParseInt64(args[0], &keys) || keys < 1) return "ERR numkeys should be greater than 0";
  if (keys > static_cast<int64_t>(args.size()) - 2) return kSyntaxError;
  request->keys = args.subspan(1, static_cast<size_t>(keys));
  const Args rest = args.subspan(static_cast<size_t>(keys) + 1);
  request->last = EqualsIgnoreCase(rest[0], last);
  if (!request->last && !EqualsIgnoreCase(rest[0], first)) return kSyntaxError;
  if (rest.size() == 1) return {};
  if (rest.size() < 3 || !EqualsIgnoreCase(rest[1], "count")) return kSyntaxError;
  int64_t count = 0;
  if (!ParseInt64(rest[2], &count) || count < 1) return "ERR count should be greater than 0";
  if (rest.size() > 3) return kSyntaxError;
  request->count = static_cast<size_t>(count);
  return {};
}

bool ReadyOfKeys(Args args, const keyspace::Db& db) {
  int64_t timeout_ms = 0;
  return !ParseTimeout(args.back(), &timeout_ms).empty() ||
         AnyExists(args.subspan(1, args.size() - 2), db);
}

bool ReadyOfRequest(Args args, const keyspace::Db& db, std::string_view first,
                    std::string_view last) {
  int64_t timeout_ms = 0;
  PopRequest request;
  return !ParseTimeout(args[1], &timeout_ms).empty() ||
         !ParsePopRequest(args.subspan(2), first, last, &request).empty() ||
         AnyExists(request.keys, db);
}

}  // namespace kiwi::commands
