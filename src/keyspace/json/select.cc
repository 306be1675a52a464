// Evaluates paths. Only filters recurse, so the stack does not grow with the depth of a document.
#include <algorithm>
#include <array>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "keyspace/json/path.h"
#include "keyspace/json/pattern.h"

namespace kiwi::json {
namespace {

constexpr size_t kMatchWork = 4;
constexpr size_t kMatchBytes = 2 * sizeof(Match);  // A vector has spare capacity.

Match MatchOf(Member member, const Match& parent) {
  return {member.value(), static_cast<uint32_t>(member.name.packed().size()), parent.depth + 1};
}

Match MatchOf(Value element, const Match& parent) { return {element, 0, parent.depth + 1}; }

class Evaluator {
 public:
  using Matches = std::vector<Match>;

  Evaluator(Value root, Meter& meter) : root_(root), meter_(meter) {}

  // Follows singular segments.
  std::optional<Match> Follow(std::span<const Segment> segments, Value start) {
    std::optional<Match> match = Match{start};
    for (size_t i = 0; match && i < segments.size(); ++i)
      match = FindChild(segments[i].selectors.front(), *match);
    return match;
  }

  Matches Select(std::span<const Segment> segments, Value start) {
    Matches matches;
    // Most paths are singular throughout, and so need no lists in between.
    const auto rest = std::ranges::find_if_not(segments, &Segment::is_singular);
    if (const std::optional<Match> first = Follow({segments.begin(), rest}, start))
      Add(*first, matches);
    for (const Segment& segment : std::span(rest, segments.end())) {
      if (matches.empty()) break;
      Matches next;
      for (size_t i = 0; i < matches.size() && !meter_.exhausted(); ++i)
        segment.descends ? Descend(segment, matches[i], next) : Apply(segment, matches[i], next);
      meter_.Release(matches.size() * kMatchBytes);
      matches = std::move(next);
    }
    return matches;
  }

 private:
  using Op = Expression::Op;

  // --- selectors ---

  void Add(const Match& match, Matches& out) {
    if (meter_.Spend(kMatchWork) && meter_.Hold(kMatchBytes)) out.push_back(match);
  }

  std::optional<Match> FindChild(const Selector& selector, const Match& parent) {
    const Kind kind = parent.value.kind();
    if (selector.kind == Selector::Kind::kName && kind == Kind::kObject) {
      if (const std::optional<Member> member = FindMember(parent.value, selector.name, meter_))
        return MatchOf(*member, parent);
    } else if (selector.kind == Selector::Kind::kIndex && kind == Kind::kArray) {
      if (const std::optional<Value> element = FindElement(parent.value, *selector.start, meter_))
        return MatchOf(*element, parent);
    }
    return std::nullopt;
  }

  // Applies the segment to `top` and to each container below it. The packed form holds them in the
  // order that RFC 9535 asks for, so this is one pass from left to right.
  void Descend(const Segment& segment, const Match& top, Matches& out) {
    std::array<const char*, kDepthMax> ends;  // The ends of the containers around `at`.
    size_t open = 0;
    for (const char* at = top.value.begin(); at != top.value.end() && meter_.Spend(1);) {
      while (open > 0 && ends[open - 1] == at) --open;
      const Value value(at);
      at = value.is_container() ? value.payload().data() : value.end();
      if (!value.is_container()) continue;
      Apply(segment, {value, 0, top.depth + static_cast<int>(open)}, out);
      ends[open++] = value.end();
    }
  }

  void Apply(const Segment& segment, const Match& parent, Matches& out) {
    if (!meter_.Spend(segment.selectors.size()) || !parent.value.is_container()) return;
    const bool is_array = parent.value.kind() == Kind::kArray;
    for (const Selector& selector : segment.selectors) {
      if (selector.kind <= Selector::Kind::kIndex) {
        if (const std::optional<Match> child = FindChild(selector, parent)) Add(*child, out);
      } else if (selector.kind == Selector::Kind::kSlice) {
        if (is_array) AddSlice(selector, parent, out);
      } else if (is_array) {
        AddChildren(parent.value.elements(), selector.filter.get(), parent, out);
      } else {
        AddChildren(parent.value.members(), selector.filter.get(), parent, out);
      }
    }
  }

  // Adds the children that pass `filter`, or all of them if it is null.
  template <typename Item>
  void AddChildren(Children<Item> children, const Expression* filter, const Match& parent,
                   Matches& out) {
    for (const Item child : children) {
      if (meter_.exhausted()) return;
      const Match match = MatchOf(child, parent);
      if (filter == nullptr || Test(*filter, match.value)) Add(match, out);
    }
  }

  void AddSlice(const Selector& slice, const Match& array, Matches& out) {
    const int64_t step = slice.step;
    if (step == 0) return;
    const bool needs_size = step < 0 || slice.start.value_or(0) < 0 || slice.end.value_or(0) < 0;
    const int64_t size = needs_size ? static_cast<int64_t>(array.value.Count(meter_)) : INT64_MAX;
    const auto bound = [&](std::optional<int64_t> index, int64_t otherwise) {
      if (!index) return otherwise;
      const int64_t from_start = *index < 0 ? *index + size : *index;
      return step > 0 ? std::clamp<int64_t>(from_start, 0, size)
                      : std::clamp<int64_t>(from_start, -1, size - 1);
    };
    const int64_t start = bound(slice.start, step > 0 ? 0 : size - 1);
    const int64_t end = bound(slice.end, step > 0 ? size : -1);
    const int64_t first = step > 0 ? start : end + 1;
    const int64_t last = step > 0 ? end - 1 : start;
    const size_t before = out.size();
    int64_t index = 0;
    for (const Value element : array.value.elements()) {
      if (index > last || !meter_.Spend(2)) break;
      if (index >= first && (index - start) % step == 0) Add(MatchOf(element, array), out);
      ++index;
    }
    if (step < 0) std::reverse(out.begin() + static_cast<ptrdiff_t>(before), out.end());
  }

  // --- filters ---

  struct Found {
    size_t count = 0;
    std::optional<Value> only;  // Set if `count` is 1.
  };

  // An absolute query has one result for all values that its filter tests, so it runs only once.
  Found Run(const Query& query, Value current) {
    if (query.is_relative) return RunFrom(query, current);
    if (!meter_.Spend(kMatchWork)) return {};
    if (const auto known = absolute_.find(&query); known != absolute_.end()) return known->second;
    meter_.Spend(4 * kMatchWork);  // The entry is allocated.
    const Found found = RunFrom(query, root_);
    absolute_.emplace(&query, found);
    return found;
  }

  Found RunFrom(const Query& query, Value start) {
    if (!meter_.Spend(query.segments.size())) return {};
    if (query.is_singular()) {
      const std::optional<Match> match = Follow(query.segments, start);
      return match ? Found{1, match->value} : Found();
    }
    meter_.Spend(4 * kMatchWork);  // The lists are allocated.
    const Matches matches = Select(query.segments, start);
    meter_.Release(matches.size() * kMatchBytes);
    return matches.size() == 1 ? Found{1, matches[0].value} : Found{matches.size(), std::nullopt};
  }

  bool Test(const Expression& test, Value current) {
    if (!meter_.Spend(kMatchWork)) return false;
    const auto holds = [&](const Expression& operand) { return Test(operand, current); };
    if (test.op == Op::kOr) return std::ranges::any_of(test.operands, holds);
    if (test.op == Op::kAnd) return std::ranges::all_of(test.operands, holds);
    if (test.op == Op::kNot) return !holds(test.operands[0]);
    if (test.op == Op::kExists) return Run(test.query, current).count > 0;
    std::string left_number;
    std::string right_number;
    std::optional<Value> left = Evaluate(test.operands[0], current, &left_number);
    std::optional<Value> right = Evaluate(test.operands[1], current, &right_number);
    if (test.op == Op::kMatches) return left && right && HasPattern(*left, *right);
    if (test.op == Op::kEqual || test.op == Op::kNotEqual)
      return Same(left, right) == (test.op == Op::kEqual);
    if (test.op == Op::kGreater || test.op == Op::kGreaterOrEqual) std::swap(left, right);
    if (left && right && Less(*left, *right)) return true;
    return (test.op == Op::kLessOrEqual || test.op == Op::kGreaterOrEqual) && Same(left, right);
  }

  // As in Redis, a malformed pattern from the document matches nothing.
  bool HasPattern(Value text, Value pattern) {
    constexpr size_t kCachedMax = 8;
    if (text.kind() != Kind::kString || pattern.kind() != Kind::kString ||
        !meter_.Spend(pattern.payload().size()))
      return false;
    if (patterns_.size() == kCachedMax && !patterns_.contains(pattern.payload()))
      patterns_.erase(patterns_.begin());
    return patterns_.try_emplace(pattern.payload(), pattern.payload(), &meter_)
        .first->second.Finds(text.payload());
  }

  bool Same(std::optional<Value> a, std::optional<Value> b) {
    return a && b ? Equal(*a, *b, Numbers::kByValue, meter_) : !a && !b;
  }

  bool Less(Value a, Value b) {
    if (a.is_number() && b.is_number()) return CompareNumbers(a, b) < 0;
    return a.kind() == Kind::kString && b.kind() == Kind::kString &&
           meter_.Spend(WorkOfCopy(std::min(a.payload().size(), b.payload().size()))) &&
           a.payload() < b.payload();
  }

  // Returns the operand's value, or nullopt for nothing. A computed number is stored in *number.
  std::optional<Value> Evaluate(const Expression& operand, Value current, std::string* number) {
    if (operand.op == Op::kLiteral) return Value(operand.literal.data());
    if (operand.op == Op::kValue) return Run(operand.query, current).only;
    const std::optional<size_t> count =
        operand.op == Op::kCount ? Run(operand.query, current).count
                                 : LengthOf(Evaluate(operand.operands[0], current, number));
    if (!meter_.Spend(kMatchWork) || !count) return std::nullopt;
    Builder(number).Int(*count);  // It is empty, because a number has no length.
    return Value(number->data());
  }

  std::optional<size_t> LengthOf(std::optional<Value> value) {
    if (value && value->is_container()) return value->Count(meter_);
    if (!value || value->kind() != Kind::kString || !meter_.Spend(value->payload().size() / 4))
      return std::nullopt;
    const auto begins_character = [](char c) { return (c & 0xc0) != 0x80; };
    return static_cast<size_t>(std::ranges::count_if(value->payload(), begins_character));
  }

  const Value root_;
  Meter& meter_;
  std::unordered_map<const Query*, Found> absolute_;
  std::map<std::string_view, Pattern> patterns_;  // The keys point into the path or the document.
};

}  // namespace

std::vector<Match> Path::Select(Value root, Meter& meter) const {
  return Evaluator(root, meter).Select(query_.segments, root);
}

std::optional<Match> Path::SelectParent(Value root, Meter& meter) const {
  return Evaluator(root, meter).Follow({query_.segments.data(), query_.segments.size() - 1}, root);
}

}  // namespace kiwi::json
