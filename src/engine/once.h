// ONCE makes a write safe to retry: it runs the write unless a receipt shows that it has already
// run. A receipt is a string key with a TTL, which stores a fingerprint of the request along with
// the reply (docs/formats.md).
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/object.h"

namespace kiwi::commands {

// A receipt stores a reply of at most this size.
inline constexpr size_t kReceiptReplyBytesMax = 64 << 10;

// The logged form: _once receipt-key seconds resp-version fingerprint refusal [command [arg ...]]
inline constexpr std::string_view kLoggedOnce = "_once";
inline constexpr size_t kLoggedOnceArgs = 6;

struct LoggedOnce {
  int resp_version = 2;
  std::string_view fingerprint;
  // If not empty, the inner call is not run. The record only looks up the receipt, and fails with
  // this error if there is none.
  std::string_view refusal;
  Args inner;  // The logged form of the inner call. Empty if `refusal` is set.
};

// Hashes the inner call `args`, in the form in which the client sent it.
std::string OnceFingerprint(Args args, int resp_version);

// Returns the logged form of the ONCE call `args`. The result points into both parameters.
std::vector<std::string_view> LoggedOnceArgs(Args args, const LoggedOnce& logged);

// Returns the call `logged` with `refusal` in place of its inner call. The result points into both
// parameters.
std::vector<std::string_view> RefusedOnceArgs(Args logged, std::string_view refusal);

// Returns true if the object is a ONCE receipt, which must not be evicted. The caller must hold the
// object's stripe lock.
bool IsReceipt(const keyspace::Object& object);

}  // namespace kiwi::commands
