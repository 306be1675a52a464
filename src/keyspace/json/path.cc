// Parses paths by recursive descent. select.cc evaluates them.
#include "keyspace/json/path.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "base/numbers.h"
#include "keyspace/json/parser.h"
#include "keyspace/json/pattern.h"

namespace kiwi::json {
namespace {

constexpr int kNestingMax = 64;
constexpr int64_t kIndexMax = (int64_t{1} << 53) - 1;
// The memory of one selector or expression, including its share of the vector that holds it.
constexpr size_t kNodeBytes = 256;

bool IsPathBlank(char c) { return c == ' ' || c == '\t' || c == '\n' || c == '\r'; }
bool IsPathDigit(char c) { return c >= '0' && c <= '9'; }
bool IsLowerLetter(char c) { return c >= 'a' && c <= 'z'; }
bool IsNumberChar(char c) {
  return IsPathDigit(c) || std::string_view("+-.eE").find(c) != std::string_view::npos;
}
bool IsNameChar(char c) {
  return IsLowerLetter(static_cast<char>(c | 0x20)) || IsPathDigit(c) || (c & 0x80) != 0 ||
         std::string_view("_-`~+#%$^/:").find(c) != std::string_view::npos;
}

// Each method that returns bool returns false after an error, which status() then describes.
class PathParser {
 public:
  PathParser(std::string_view text, Meter& meter)
      : text_(text), rest_(text), legacy_(IsLegacyPath(text)), meter_(meter) {}

  bool ParsePath(Query* query) {
    if (!meter_.Spend(text_.size())) return false;
    if (!IsUtf8(text_)) return Fail("UTF-8");
    if (!legacy_) {
      Eat("$");
    } else if (!rest_.starts_with('.') && !ParseAfterDot(&query->segments.emplace_back())) {
      return false;
    }
    return ParseSegments(query) && (rest_.empty() || Fail("'.' or '['"));
  }

  Status status() const {
    if (meter_.exhausted()) return meter_.status();
    return {StatusCode::kInvalidArgument, "Error occurred at position " +
                                              std::to_string(text_.size() - rest_.size() + 1) +
                                              " of the path, expected " + std::string(expected_)};
  }

 private:
  using Op = Expression::Op;

  // --- tokens ---

  bool Fail(std::string_view expected) {
    expected_ = expected;
    return false;
  }
  bool Eat(std::string_view token) {
    if (!rest_.starts_with(token)) return false;
    rest_.remove_prefix(token.size());
    return true;
  }
  std::string_view EatWhile(bool (*accepts)(char)) {
    const std::string_view run(rest_.begin(), std::ranges::find_if_not(rest_, accepts));
    rest_.remove_prefix(run.size());
    return run;
  }
  // Skips blanks, consumes `token` if it is next, and then skips blanks again.
  bool EatBetweenBlanks(std::string_view token) {
    EatWhile(IsPathBlank);
    if (!Eat(token)) return false;
    EatWhile(IsPathBlank);
    return true;
  }
  bool NextIsOneOf(std::string_view chars) const {
    return !rest_.empty() && chars.find(rest_.front()) != std::string_view::npos;
  }
  bool ChargeNode() { return meter_.Spend(20) && meter_.Hold(kNodeBytes); }

  // Leaves *value empty if no integer is next.
  bool ParseOptionalIndex(std::optional<int64_t>* value) {
    if (!NextIsOneOf("-0123456789")) return true;
    int64_t n = 0;
    if (!ParseInt64(EatWhile(IsNumberChar), &n) || n < -kIndexMax || n > kIndexMax)
      return Fail("an integer of at most 53 bits, without leading zeros");
    *value = n;
    return true;
  }

  // Packs a quoted string. Its escapes are those of JSON, except that only its own quote has one.
  bool ParseString(std::string* packed) {
    const char quote = rest_.front();
    std::string text = "\"";
    size_t i = 1;
    for (; i < rest_.size() && rest_[i] != quote; ++i) {
      if (rest_[i] == '\\') {
        if (++i == rest_.size()) break;
        if (quote == '\'' && rest_[i] == '"') return Fail("a valid string");
        if (quote == '"' || rest_[i] != '\'') text += '\\';
      } else if (rest_[i] == '"') {
        text += '\\';
      }
      text += rest_[i];
    }
    if (i == rest_.size()) return Fail("a closing quote");
    text += '"';
    if (!json::Parse(text, meter_, packed).ok()) return Fail("a valid string");
    rest_.remove_prefix(i + 1);
    return true;
  }

  // --- segments ---

  bool ParseSegments(Query* query) {
    for (;;) {
      const std::string_view before = rest_;
      EatWhile(IsPathBlank);
      if (!NextIsOneOf(".[")) {
        rest_ = before;
        return true;
      }
      Segment& segment = query->segments.emplace_back();
      segment.descends = Eat("..");
      if (!segment.descends) Eat(".");
      if (!ParseAfterDot(&segment)) return false;
    }
  }

  bool ParseAfterDot(Segment* segment) {
    if (Eat("[")) return ParseBracket(segment);
    if (!ChargeNode()) return false;
    Selector& selector = segment->selectors.emplace_back();
    if (Eat("*")) return true;
    selector.kind = Selector::Kind::kName;
    selector.name = EatWhile(IsNameChar);
    if (selector.name.empty()) return Fail("a name, '*' or '['");
    return !meter_.strict() || legacy_ || !std::ranges::all_of(selector.name, IsPathDigit) ||
           Fail("[1] for an index, or ['1'] for a name that consists of digits");
  }

  bool ParseBracket(Segment* segment) {
    EatWhile(IsPathBlank);
    do {
      if (!ChargeNode() || !ParseSelector(&segment->selectors.emplace_back())) return false;
    } while (EatBetweenBlanks(","));
    return Eat("]") || Fail("',' or ']'");
  }

  bool ParseSelector(Selector* selector) {
    if (Eat("*")) return true;
    if (Eat("?")) {
      selector->kind = Selector::Kind::kFilter;
      selector->filter = std::make_unique<Expression>();
      return Nested(&PathParser::ParseOr, selector->filter.get());
    }
    if (NextIsOneOf("'\"")) {
      std::string packed;
      if (!ParseString(&packed)) return false;
      selector->kind = Selector::Kind::kName;
      selector->name = Value(packed.data()).payload();
      return true;
    }
    if (!ParseOptionalIndex(&selector->start)) return false;
    selector->kind = Selector::Kind::kIndex;
    if (!EatBetweenBlanks(":")) return selector->start || Fail("a selector");
    selector->kind = Selector::Kind::kSlice;
    std::optional<int64_t> step;
    if (!ParseOptionalIndex(&selector->end)) return false;
    if (EatBetweenBlanks(":") && !ParseOptionalIndex(&step)) return false;
    selector->step = step.value_or(1);
    return true;
  }

  // --- filters ---

  // All recursion passes through here, which bounds the stack of the parser and of Select.
  bool Nested(bool (PathParser::*parse)(Expression*), Expression* out) {
    if (++nesting_ > kNestingMax) return Fail("at most 64 levels of filters and parentheses");
    EatWhile(IsPathBlank);
    const bool ok = (this->*parse)(out);
    --nesting_;
    return ok;
  }

  // Makes *out the first operand of a new expression.
  static void Wrap(Op op, Expression* out) {
    Expression outer{.op = op};
    outer.operands.push_back(std::move(*out));
    *out = std::move(outer);
  }

  bool ParseChain(Op op, std::string_view token, bool (PathParser::*parse)(Expression*),
                  Expression* out) {
    if (!(this->*parse)(out)) return false;
    for (bool first = true; EatBetweenBlanks(token); first = false) {
      if (first) Wrap(op, out);
      if (!(this->*parse)(&out->operands.emplace_back())) return false;
    }
    return true;
  }
  bool ParseOr(Expression* out) { return ParseChain(Op::kOr, "||", &PathParser::ParseAnd, out); }
  bool ParseAnd(Expression* out) { return ParseChain(Op::kAnd, "&&", &PathParser::ParseTest, out); }

  bool ParseTest(Expression* out) {
    const bool negated = EatBetweenBlanks("!");
    if (Eat("(")) {
      if (!ChargeNode() || !Nested(&PathParser::ParseOr, out)) return false;
      if (!Eat(")")) return Fail("')'");
    } else {
      if (!ParseOperand(out)) return false;
      if (const std::optional<Op> op = negated ? std::nullopt : EatComparison()) {
        if (!RequireValue(out)) return false;
        Wrap(*op, out);
        return ParseValue(&out->operands.emplace_back());
      }
      if (rest_.starts_with("=~")) return ParseMatch(negated, out);
      if (out->op != Op::kExists) return Fail("a comparison");
    }
    if (negated) Wrap(Op::kNot, out);
    return true;
  }

  // Parses "=~" and its pattern. *out is the left operand.
  bool ParseMatch(bool negated, Expression* out) {
    if (meter_.patterns() == Patterns::kUnknown) return Fail(kNoPatterns);
    if (meter_.patterns() == Patterns::kRefused)
      return Fail(
          "a comparison, because writes and replicated scripts cannot use regular expressions");
    if (negated) return Fail("parentheses around the negated test");
    if (!RequireValue(out)) return false;
    EatBetweenBlanks("=~");
    Wrap(Op::kMatches, out);
    Expression& operand = out->operands.emplace_back();
    if (!ParseValue(&operand)) return false;
    if (operand.op != Op::kLiteral) return true;
    const Value text(operand.literal.data());
    return text.kind() != Kind::kString || Pattern(text.payload(), &meter_).valid() ||
           Fail("a regular expression in the syntax of RE2 that is not too large");
  }

  std::optional<Op> EatComparison() {
    constexpr std::pair<std::string_view, Op> kComparisons[] = {
        {"==", Op::kEqual},          {"!=", Op::kNotEqual}, {"<=", Op::kLessOrEqual},
        {">=", Op::kGreaterOrEqual}, {"<", Op::kLess},      {">", Op::kGreater}};
    for (const auto& [token, op] : kComparisons) {
      if (EatBetweenBlanks(token)) return op;
    }
    return std::nullopt;
  }

  // Turns a query into the value of its only match. Other operands are values already.
  bool RequireValue(Expression* operand) {
    if (operand->op != Op::kExists) return true;
    operand->op = Op::kValue;
    return operand->query.is_singular() || Fail("a query that has only single names and indexes");
  }
  bool ParseValue(Expression* out) { return ParseOperand(out) && RequireValue(out); }

  // Parses a literal, a function call, or a query, which becomes kExists.
  bool ParseOperand(Expression* out) {
    if (!ChargeNode()) return false;
    if (NextIsOneOf("@$")) return ParseQuery(out);
    out->op = Op::kLiteral;
    if (NextIsOneOf("'\"")) return ParseString(&out->literal);
    const std::string_view word =
        EatWhile(NextIsOneOf("-0123456789") ? IsNumberChar : IsLowerLetter);
    if (Eat("(")) return ParseCall(word, out);
    return json::Parse(word, meter_, &out->literal).ok() ||
           Fail("a query, a literal or a function");
  }

  bool ParseQuery(Expression* out) {
    out->query.is_relative = Eat("@");
    return (out->query.is_relative || Eat("$") || Fail("a query")) && ParseSegments(&out->query);
  }

  bool ParseCall(std::string_view name, Expression* out) {
    if (name == "length") {
      out->op = Op::kLength;
      if (!Nested(&PathParser::ParseValue, &out->operands.emplace_back())) return false;
    } else if (name == "count" || name == "value") {
      out->op = name == "count" ? Op::kCount : Op::kValue;
      if (!Nested(&PathParser::ParseQuery, out)) return false;
    } else {
      const bool is_pattern = name == "match" || name == "search";
      return Fail(is_pattern && meter_.patterns() == Patterns::kUnknown ? kNoPatterns
                                                                        : "length, count or value");
    }
    EatWhile(IsPathBlank);
    return Eat(")") || Fail("')'");
  }

  static constexpr std::string_view kNoPatterns =
      "a comparison, because regular expressions are not supported";

  const std::string_view text_;
  std::string_view rest_;
  const bool legacy_;
  Meter& meter_;
  int nesting_ = 0;
  std::string_view expected_;
};

}  // namespace

bool IsLegacyPath(std::string_view text) {
  if (!text.starts_with('$')) return true;
  return text.size() > 1 && text[1] != '.' && text[1] != '[' && !IsPathBlank(text[1]);
}

bool IsPlainPath(std::string_view text) {
  constexpr size_t kNone = std::string_view::npos;
  return text.find_first_of("*?,") == kNone && text.find("..") == kNone &&
         text.find(':', text.find('[')) == kNone;
}

Result<Path> Path::Parse(std::string_view text, Meter& meter) {
  Path path;
  if (IsRootPath(text)) return path;
  PathParser parser(text, meter);
  if (!parser.ParsePath(&path.query_)) return parser.status();
  return path;
}

std::optional<std::string_view> Path::last_name() const {
  if (query_.segments.empty()) return std::nullopt;
  const Selector& last = query_.segments.back().selectors.front();
  if (last.kind != Selector::Kind::kName) return std::nullopt;
  return last.name;
}

}  // namespace kiwi::json
