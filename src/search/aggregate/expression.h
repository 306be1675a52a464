// The expressions of APPLY and FILTER. The top of expression.cc has the grammar.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "search/aggregate/functions.h"
#include "search/aggregate/value.h"
#include "search/index/stop_check.h"

namespace kiwi::search {

struct Expression {
  enum class Op : uint8_t {
    kConstant,
    kColumn,
    kCall,
    kExists,
    kCase,
    kNot,
    kOr,
    kAnd,
    kEqual,
    kUnequal,
    kLessOrEqual,
    kGreaterOrEqual,
    kLess,
    kGreater,
    kAdd,
    kSubtract,
    kMultiply,
    kDivide,
    kModulo,
    kPower,
  };

  Op op = Op::kConstant;
  std::vector<Expression> args = {};
  Value constant = {};                 // For kColumn, its name.
  size_t column = 0;                   // A position in the row.
  const Function* function = nullptr;  // For kCall.
  int height = 0;
};

// `find_column` returns the position of a property.
Result<Expression> ParseExpression(std::string_view text,
                                   FunctionRef<Result<size_t>(std::string_view)> find_column);

// Adds the size of each value that it makes to *computed_bytes, and fails once that exceeds
// kComputedBytesMax, or `memory` cannot grow with it. As in RediSearch, a missing property is an
// error, except inside exists().
Result<Value> Compute(const Expression& expression, const Row& row, size_t* computed_bytes,
                      WorkingMemory& memory, StopCheck& stop);

}  // namespace kiwi::search
