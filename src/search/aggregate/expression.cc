// The grammar. kOperators has the precedences, and only "^" associates to the right.
//
//   expression = operand {operator operand}
//   operand    = "!" expression | "(" expression ")" | "@" name | ["+" | "-"] number | string
//              | "NULL" | name "(" [expression {"," expression}] ")"
#include "search/aggregate/expression.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>
#include <optional>
#include <utility>

#include "base/text.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

using Op = Expression::Op;

constexpr int kExpressionHeightMax = 256;
constexpr int kNotPrecedence = 3;

struct Operator {
  std::string_view token;
  Op op;
  int precedence;
};
// A token comes before its prefixes.
constexpr Operator kOperators[] = {
    {"||", Op::kOr, 1},      {"&&", Op::kAnd, 2},         {"==", Op::kEqual, 4},
    {"!=", Op::kUnequal, 4}, {"<=", Op::kLessOrEqual, 4}, {">=", Op::kGreaterOrEqual, 4},
    {"<", Op::kLess, 4},     {">", Op::kGreater, 4},      {"+", Op::kAdd, 5},
    {"-", Op::kSubtract, 5}, {"*", Op::kMultiply, 6},     {"/", Op::kDivide, 6},
    {"%", Op::kModulo, 6},   {"^", Op::kPower, 7},
};

class ExpressionParser {
 public:
  ExpressionParser(std::string_view text, FunctionRef<Result<size_t>(std::string_view)> find_column)
      : text_(text), rest_(text), find_column_(find_column) {}

  Result<Expression> Parse() {
    KIWI_ASSIGN_OR_RETURN(Expression expression, Binary(0, 0));
    if (!Take("") || !rest_.empty()) return SyntaxError();
    return expression;
  }

 private:
  Status SyntaxError() const {
    return Refusal("Syntax error at offset {} near {}", rest_.data() - text_.data(),
                   rest_.substr(0, 32));
  }
  static Status TooHigh() {
    return Refusal("An expression is limited to {} levels", kExpressionHeightMax);
  }

  bool Take(std::string_view token) {
    while (!rest_.empty() && IsSpace(rest_[0])) rest_.remove_prefix(1);
    if (!rest_.starts_with(token)) return false;
    rest_.remove_prefix(token.size());
    return true;
  }
  // Reads bytes for as long as they are escaped or `continues` holds.
  std::string TakeWhile(const auto& continues) {
    std::string taken;
    for (; !rest_.empty() && (rest_[0] == '\\' || continues(rest_[0])); rest_.remove_prefix(1)) {
      if (rest_[0] == '\\' && rest_.size() > 1 && !IsWordByte(rest_[1])) rest_.remove_prefix(1);
      taken.push_back(rest_[0]);
    }
    return taken;
  }

  static Status Adopt(Expression child, Expression* parent) {
    parent->height = std::max(parent->height, child.height + 1);
    parent->args.push_back(std::move(child));
    return parent->height > kExpressionHeightMax ? TooHigh() : Status();
  }

  // Parses operands for as long as their operators have a precedence above `binding`.
  Result<Expression> Binary(int binding, int depth) {
    if (depth > kExpressionHeightMax) return TooHigh();
    KIWI_ASSIGN_OR_RETURN(Expression left, Operand(depth));
    while (Take("")) {
      const Operator* const next = std::ranges::find_if(
          kOperators, [this](const Operator& o) { return rest_.starts_with(o.token); });
      if (next == std::end(kOperators) || next->precedence <= binding) break;
      Take(next->token);
      KIWI_ASSIGN_OR_RETURN(Expression right,
                            Binary(next->precedence - (next->op == Op::kPower ? 1 : 0), depth + 1));
      // Libraries write long chains of alternatives, which must not add a level each.
      if (left.op != next->op || (next->op != Op::kOr && next->op != Op::kAnd))
        KIWI_RETURN_IF_ERROR(Adopt(std::exchange(left, {.op = next->op}), &left));
      KIWI_RETURN_IF_ERROR(Adopt(std::move(right), &left));
    }
    return left;
  }

  Result<Expression> Operand(int depth) {
    if (Take("(")) {
      KIWI_ASSIGN_OR_RETURN(Expression inner, Binary(0, depth + 1));
      if (!Take(")")) return SyntaxError();
      return inner;
    }
    if (Take("!")) {
      Expression negation{.op = Op::kNot};
      KIWI_ASSIGN_OR_RETURN(Expression inner, Binary(kNotPrecedence, depth + 1));
      KIWI_RETURN_IF_ERROR(Adopt(std::move(inner), &negation));
      return negation;
    }
    if (Take("@")) {
      std::string name = TakeWhile(IsWordByte);
      KIWI_ASSIGN_OR_RETURN(const size_t column, find_column_(name));
      return Expression{.op = Op::kColumn, .constant = Value(std::move(name)), .column = column};
    }
    for (const std::string_view quote : {"\"", "'"}) {
      if (!Take(quote)) continue;
      std::string text = TakeWhile([quote](char c) { return c != quote[0]; });
      if (!Take(quote)) return SyntaxError();
      return Expression{.constant = Value(std::move(text))};
    }
    return NumberOrCall(depth);
  }

  Result<Expression> NumberOrCall(int depth) {
    Take("+");
    double number = 0;
    const auto [end, error] = std::from_chars(rest_.data(), rest_.data() + rest_.size(), number);
    if (error == std::errc()) {
      rest_.remove_prefix(static_cast<size_t>(end - rest_.data()));
      return Expression{.constant = Value(number)};
    }
    const std::string name = AsciiLower(TakeWhile(IsWordByte));
    if (name == "null") return Expression{.constant = Value::Null()};
    if (name.empty() || !Take("(")) return SyntaxError();
    Expression call{.op = name == "exists" ? Op::kExists
                          : name == "case" ? Op::kCase
                                           : Op::kCall,
                    .function = FindFunction(name)};
    if (call.op == Op::kCall && call.function == nullptr)
      return Refusal("Unknown function name '{}'", name);
    while (!Take(")")) {
      if (!call.args.empty() && !Take(",")) return SyntaxError();
      KIWI_ASSIGN_OR_RETURN(Expression arg, Binary(0, depth + 1));
      KIWI_RETURN_IF_ERROR(Adopt(std::move(arg), &call));
    }
    const size_t count = call.args.size();
    const bool fits = call.op == Op::kCall
                          ? count >= call.function->args_min && count <= call.function->args_max
                          : count == (call.op == Op::kCase ? 3 : 1);
    if (!fits) return Refusal("Invalid number of arguments for the function '{}'", name);
    return call;
  }

  const std::string_view text_;
  std::string_view rest_;
  const FunctionRef<Result<size_t>(std::string_view)> find_column_;
};

Value Truth(bool holds) { return Value(holds ? 1 : 0); }

// A text that meets a number is converted. If it cannot be, they are unequal, and have no order.
Result<Value> CompareOperands(Op op, const Value& a, const Value& b) {
  std::partial_ordering order = std::partial_ordering::unordered;
  if (!a.present() || !b.present()) {
    order = a.present() <=> b.present();
  } else if (a.number() == nullptr && b.number() == nullptr) {
    order = CompareValues(a, b);
  } else if (const auto x = a.ToNumber(), y = b.ToNumber(); x && y) {
    order = *x <=> *y;
  } else if (op != Op::kEqual && op != Op::kUnequal) {
    return Refusal("Error converting string to number");
  }
  switch (op) {
    case Op::kEqual:
      return Truth(order == 0);
    case Op::kUnequal:
      return Truth(order != 0);
    case Op::kLessOrEqual:
      return Truth(order <= 0);
    case Op::kGreaterOrEqual:
      return Truth(order >= 0);
    case Op::kLess:
      return Truth(order < 0);
    default:
      return Truth(order > 0);
  }
}

Result<Value> Calculate(Op op, const Value& a, const Value& b) {
  const std::optional<double> x = a.ToNumber();
  const std::optional<double> y = b.ToNumber();
  if (!x || !y) return Refusal("Could not convert value to a number");
  switch (op) {
    case Op::kAdd:
      return Value(*x + *y);
    case Op::kSubtract:
      return Value(*x - *y);
    case Op::kMultiply:
      return Value(*x * *y);
    case Op::kDivide:
      return Value(*y != 0 ? *x / *y : std::numeric_limits<double>::quiet_NaN());
    case Op::kModulo:
      return Value(std::fmod(*x, *y));
    default:
      return Value(std::pow(*x, *y));
  }
}

// Evaluates expressions on one row.
class Calculator {
 public:
  Calculator(const Row& row, size_t* computed_bytes, WorkingMemory& memory, StopCheck& stop)
      : row_(row), computed_bytes_(*computed_bytes), memory_(memory), stop_(stop) {}

  Result<Value> Of(const Expression& expression) {
    KIWI_ASSIGN_OR_RETURN(Value value, Unchecked(expression));
    const size_t bytes = value.memory_bytes();
    if (!stop_.Spend(bytes / 4)) return stop_.status();
    computed_bytes_ += bytes;
    // The factor covers the function that takes this value next, and the encoding of the row.
    if (!memory_.GrowTo(4 * computed_bytes_)) return stop_.status();
    if (computed_bytes_ <= kComputedBytesMax) return value;
    return Refusal("The expressions of one row are limited to {} bytes", kComputedBytesMax);
  }

 private:
  Result<Value> Unchecked(const Expression& expression) {
    const std::vector<Expression>& args = expression.args;
    switch (expression.op) {
      case Op::kConstant:
        return expression.constant;
      case Op::kColumn:
        if (row_[expression.column].kind() != Value::Kind::kMissing) return row_[expression.column];
        return Refusal(
            "Could not find the value for a parameter name, consider using EXISTS if applicable "
            "for {}",
            *expression.constant.text());
      case Op::kCall:
        return Call(*expression.function, args);
      case Op::kOr:
      case Op::kAnd:
        return Connect(expression.op == Op::kOr, args);
      case Op::kExists:
        if (args[0].op == Op::kColumn) return Truth(row_[args[0].column].present());
        break;
      default:
        break;
    }
    KIWI_ASSIGN_OR_RETURN(const Value first, Of(args[0]));
    if (expression.op == Op::kExists) return Truth(first.present());
    if (expression.op == Op::kNot) return Truth(!first.IsTrue());
    if (expression.op == Op::kCase) return Of(args[first.IsTrue() ? 1 : 2]);
    KIWI_ASSIGN_OR_RETURN(const Value second, Of(args[1]));
    return expression.op < Op::kAdd ? CompareOperands(expression.op, first, second)
                                    : Calculate(expression.op, first, second);
  }

  // Stops at the first operand whose truth is `decisive`.
  Result<Value> Connect(bool decisive, const std::vector<Expression>& args) {
    for (const Expression& arg : args) {
      KIWI_ASSIGN_OR_RETURN(const Value value, Of(arg));
      if (value.IsTrue() == decisive) return Truth(decisive);
    }
    return Truth(!decisive);
  }

  Result<Value> Call(const Function& function, const std::vector<Expression>& args) {
    std::vector<Value> values;
    for (const Expression& arg : args) {
      KIWI_ASSIGN_OR_RETURN(values.emplace_back(), Of(arg));
      if (values.size() <= function.texts && values.back().text() == nullptr)
        return Refusal("Invalid type for argument {} of the function '{}'", values.size() - 1,
                       function.name);
    }
    stop_.Spend(64);
    return function.call(values);
  }

  const Row& row_;
  size_t& computed_bytes_;
  WorkingMemory& memory_;
  StopCheck& stop_;
};

}  // namespace

Result<Expression> ParseExpression(std::string_view text,
                                   FunctionRef<Result<size_t>(std::string_view)> find_column) {
  return ExpressionParser(text, find_column).Parse();
}

Result<Value> Compute(const Expression& expression, const Row& row, size_t* computed_bytes,
                      WorkingMemory& memory, StopCheck& stop) {
  return Calculator(row, computed_bytes, memory, stop).Of(expression);
}

}  // namespace kiwi::search
