// The syntax tree of a path, in the terms of RFC 9535. Only path.cc and select.cc look inside.
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

namespace kiwi::json {

struct Expression;

struct Selector {
  enum class Kind : uint8_t { kName, kIndex, kWildcard, kSlice, kFilter };

  Kind kind = Kind::kWildcard;
  std::string name = {};
  std::optional<int64_t> start = {};  // Holds the index for kIndex.
  std::optional<int64_t> end = {};
  int64_t step = 1;
  std::unique_ptr<Expression> filter = {};
};

struct Segment {
  // Returns true if the segment selects at most one child.
  bool is_singular() const {
    return !descends && selectors.size() == 1 && selectors[0].kind <= Selector::Kind::kIndex;
  }

  bool descends = false;  // True for "..", which also selects from all descendants.
  std::vector<Selector> selectors;
};

struct Query {
  bool is_singular() const { return std::ranges::all_of(segments, &Segment::is_singular); }

  bool is_relative = false;  // True if it begins with "@" instead of "$".
  std::vector<Segment> segments;
};

struct Expression {
  enum class Op : uint8_t {
    // Tests, which yield true or false.
    kOr,
    kAnd,
    kNot,
    kExists,
    kEqual,
    kNotEqual,
    kLess,
    kLessOrEqual,
    kGreater,
    kGreaterOrEqual,
    kMatches,  // The operator =~.
    // These have a value, or nothing.
    kLiteral,
    kValue,  // The only match of `query`.
    kCount,
    kLength,
  };

  Op op = Op::kExists;
  std::vector<Expression> operands = {};
  Query query = {};          // For kExists, kValue and kCount.
  std::string literal = {};  // A packed value.
};

}  // namespace kiwi::json
