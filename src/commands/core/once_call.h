// Finds the command inside `ONCE receipt-key seconds command [arg ...]`. Code that checks a call's
// keys, permissions or memory use needs this to see the wrapped command.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "commands/core/command.h"

namespace kiwi::commands {

// Position of the inner command among the arguments of ONCE.
inline constexpr size_t kOnceArgs = 3;

struct InnerCall {
  const Command& command;
  Args args;  // The tail of the outer arguments.
};

// Looks up the command that `args` name, and returns it if ONCE can wrap it. The command must be a
// script or a write with keys, fit into one log record, and never block. Internal commands and ONCE
// itself do not qualify.
std::optional<InnerCall> FindWrappable(Args args);

// Returns the inner call if `command` is ONCE and that call may be wrapped. Safe to use before the
// arity has been checked.
inline std::optional<InnerCall> FindInnerCall(const Command& command, Args args) {
  if (!command.Is(Special::kOnce) || args.size() <= kOnceArgs) return std::nullopt;
  return FindWrappable(args.subspan(kOnceArgs));
}

// Returns the feature level that the call needs: for ONCE, the higher of its own and the inner
// command's.
uint64_t FeatureLevelOf(const Command& command, Args args);

// Returns the error message for an invalid ONCE call, or an empty string if the call is valid. The
// caller must have checked the arity.
std::string OnceError(Args args);

}  // namespace kiwi::commands
