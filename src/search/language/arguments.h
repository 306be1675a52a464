// Reads the arguments of FT.CREATE and FT.SEARCH, with the error texts of RediSearch.
#pragma once

#include <spdlog/fmt/fmt.h>

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/numbers.h"
#include "base/status.h"
#include "base/text.h"

namespace kiwi::search {

// Bounds the weight of a field or a clause, which keeps scores finite.
inline constexpr double kWeightMax = 1e9;

// Returns an error whose message may quote a client's text.
template <typename... Args>
Status Refusal(fmt::format_string<Args...> format, Args&&... args) {
  return {StatusCode::kInvalidArgument,
          Printable(fmt::format(format, std::forward<Args>(args)...), 300)};
}

inline Status Unsupported(std::string_view what) { return Refusal("{} is not supported", what); }

// Returns the upper case of a possible keyword. Longer arguments are cut short.
inline std::string Keyword(std::string_view text) { return AsciiUpper(text.substr(0, 64)); }

// In all methods, `option` names the argument in errors.
class Arguments {
 public:
  explicit Arguments(std::span<const std::string_view> args) : args_(args) {}

  bool empty() const { return args_.empty(); }
  // Skips the next argument and returns true if it is `keyword`, in any case.
  bool Take(std::string_view keyword) {
    if (empty() || args_[0].size() != keyword.size() || Keyword(args_[0]) != keyword) return false;
    args_ = args_.subspan(1);
    return true;
  }

  Result<std::string_view> Text(std::string_view option) {
    if (empty()) return Bad(option, "Expected an argument, but none provided");
    const std::string_view text = args_[0];
    args_ = args_.subspan(1);
    return text;
  }
  Result<size_t> Integer(std::string_view option, size_t min, size_t max) {
    KIWI_ASSIGN_OR_RETURN(const std::string_view text, Text(option));
    int64_t value = 0;
    // redis-py computes some durations as floats.
    if (!ParseInt64(text.substr(0, text.size() - (text.ends_with(".0") ? 2 : 0)), &value))
      return Bad(option, kWrongType);
    if (std::cmp_less(value, min) || std::cmp_greater(value, max)) {
      return Bad(option, fmt::format("Value must be between {} and {}", min, max));
    }
    return static_cast<size_t>(value);
  }
  // Accepts a number from 0 to `max`.
  Result<double> Number(std::string_view option, double max) {
    KIWI_ASSIGN_OR_RETURN(const std::string_view text, Text(option));
    double value = 0;
    if (!ParseDouble(text, &value)) return Bad(option, kWrongType);
    if (value < 0 || value > max) {
      return Bad(option, fmt::format("Value must be between 0 and {}", max));
    }
    return value;
  }
  // Reads a count, and as many arguments.
  Result<std::span<const std::string_view>> List(std::string_view option, size_t count_max) {
    KIWI_ASSIGN_OR_RETURN(const size_t count, Integer(option, 0, count_max));
    if (count > args_.size()) return Bad(option, "Expected an argument, but none provided");
    const std::span<const std::string_view> list = args_.first(count);
    args_ = args_.subspan(count);
    return list;
  }

 private:
  static constexpr std::string_view kWrongType = "Could not convert argument to expected type";

  static Status Bad(std::string_view option, std::string_view reason) {
    return Refusal("Bad arguments for {}: {}", option, reason);
  }

  std::span<const std::string_view> args_;
};

}  // namespace kiwi::search
