// Arguments of commands that pop from the first of several keys, or wait for one.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

#include "commands/core/command.h"

namespace kiwi::commands {

// Reads a timeout in seconds; 0 is none. Returns the error, or nothing.
std::string_view ParseTimeout(std::string_view text, int64_t* timeout_ms);
// Checks a timeout. False: the error is written.
bool TimeoutArg(Context& ctx, std::string_view text);

// The arguments of LMPOP and ZMPOP: numkeys key [key ...] <first|last> [COUNT count].
struct PopRequest {
  Args keys;
  bool last = false;
  size_t count = 1;
};
// `first` and `last` name the two ends, in lower case. Returns the error, or nothing.
std::string_view ParsePopRequest(Args args, std::string_view first, std::string_view last,
                                 PopRequest* request);

// For writes that take from the first key that exists. A key that is past its time is removed, as clients that
// wait for it may be the only ones to look at it.
inline bool IsMissing(Context& ctx, std::string_view key, const keyspace::Object* object) {
  if (object == nullptr) ctx.db.DeleteExpired(key);
  return object == nullptr;
}

// For Blocking (blocking.h), of commands that take from the first key that exists: a value of another type is
// an error. The timeout is the last argument, behind the keys.
bool ReadyOfKeys(Args args, const keyspace::Db& db);
std::optional<int64_t> TimeoutOfKeys(Args args);
// The timeout is the first argument, before a PopRequest whose ends have these names.
bool ReadyOfRequest(Args args, const keyspace::Db& db, std::string_view first,
                    std::string_view last);
std::optional<int64_t> TimeoutOfRequest(Args args);

}  // namespace kiwi::commands
