// The functions of expressions, other than exists and case, which do not evaluate all arguments.
#pragma once

#include <cstddef>
#include <span>
#include <string_view>

#include "base/status.h"
#include "search/aggregate/value.h"

namespace kiwi::search {

// Bounds the texts that the expressions make for one row, because no deadline interrupts a
// function.
inline constexpr size_t kComputedBytesMax = size_t{64} << 20;

struct Function {
  std::string_view name;
  size_t args_min;
  size_t args_max;
  size_t texts;  // So many of the first arguments must be texts.
  // Takes time linear in the arguments and the result.
  Result<Value> (*call)(std::span<const Value> args);
};

// `name` must be in lower case. Returns null for an unknown one.
const Function* FindFunction(std::string_view name);

}  // namespace kiwi::search
