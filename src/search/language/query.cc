// The grammar of the dialects 2 to 4, in which any punctuation that it does not name separates
// words:
//
//   query        = union ["=>" "[" "KNN" k "@" field "$" name {option value} "]" [attributes]]
//   union        = intersection {"|" intersection}
//   intersection = unary {unary}
//   unary        = "-" unary | "~" unary | primary {attributes}
//   primary      = "(" union ")" | "@" field {"|" field} ":" (unary | "'" union "'")
//                | "@" field operator number
//                | "ismissing(@" field ")" | "{" tag {"|" tag} "}" | "[" ... "]" | '"' words '"'
//                | "%" word "%" | "w'" pattern "'" | ["*"] word ["*"] | "*"
//   attributes   = "=>" "{" "$" name ":" value {";" "$" name ":" value} "}"
//
// Dialect 1 has the same primaries, but other precedences. A run of plain words is one operand, "|"
// binds more tightly than an intersection, and "@field:" covers a union. "-" and "~" extend over
// all that follows and binds more tightly than they do (see Precedence).
//
// A stop word parses to kNone, which the clauses around it drop.
#include "search/language/query.h"

#include <algorithm>
#include <bitset>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/earth.h"
#include "base/function_ref.h"
#include "base/numbers.h"
#include "base/text.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

using Kind = Clause::Kind;

constexpr std::string_view kSyntaxBytes = "()[]{}|-~@$%*\":;";
constexpr size_t kFuzzyBytesMax = 256;
constexpr double kUnbounded = std::numeric_limits<double>::infinity();

Clause Wrap(Kind kind, Clause child) {
  if (child.kind == Kind::kNone) return child;
  Clause parent{.kind = kind};
  parent.children.push_back(std::move(child));
  return parent;
}

// Returns a group without its stop words, or its only remaining child.
Clause Simplify(Clause group) {
  std::erase_if(group.children, [](const Clause& child) { return child.kind == Kind::kNone; });
  if (group.children.empty()) return {};
  return group.children.size() == 1 ? std::move(group.children[0]) : std::move(group);
}

// Turns an exclusive bound into an inclusive one. `inwards` is the infinity towards which the range
// extends. Returns NaN if no number lies in that direction.
double NextInwards(double bound, double inwards) {
  return bound == inwards ? std::numeric_limits<double>::quiet_NaN()
                          : std::nextafter(bound, inwards);
}

// Ranges come last, because they are cheaper once other clauses have narrowed the matches.
Clause Intersect(Clause all, const Syntax& syntax) {
  std::ranges::stable_sort(all.children, {}, [](const Clause& child) {
    return std::pair(child.kind == Kind::kVectorRange, child.kind == Kind::kRange);
  });
  all.slop = syntax.slop;
  all.in_order = syntax.in_order;
  return Simplify(std::move(all));
}

// In dialect 1, an operator's operand continues over a token of a higher precedence.
enum class Precedence : uint8_t { kEnd, kTilde, kQuote, kMinus, kWord, kField, kAnd, kOr };

Kind KindOfPattern(bool star_before, bool star_after) {
  if (star_before) return star_after ? Kind::kInfix : Kind::kSuffix;
  return star_after ? Kind::kPrefix : Kind::kTerm;
}

using FieldSet = std::bitset<kFieldsMax + 1>;  // The last bit stands for unknown fields.

// An empty list admits all fields.
FieldSet AdmittedFields(std::span<const uint16_t> fields) {
  FieldSet admitted;
  for (const uint16_t field : fields) admitted.set(field);
  return fields.empty() ? ~admitted : admitted;
}

// Parses one query. After the first error, the rest of the text counts as empty, so that all loops
// end, and the clauses that are returned have no meaning.
class QueryParser {
 public:
  QueryParser(const Schema& schema, std::string_view text, const Syntax& syntax)
      : schema_(schema), text_(text), rest_(text), syntax_(syntax) {}

  Result<Query> Parse() {
    Charge(text_.size());
    SkipSeparators();
    if (!rest_.empty()) query_.filter = Union({}, 0);
    if (Take("=>")) ParseNearest();
    SkipSeparators();
    if (!rest_.empty()) FailSyntax();
    Hold(0);
    KIWI_RETURN_IF_ERROR(error_);
    return std::move(query_);
  }

 private:
  // The fields that an enclosing "@field:" names. Empty outside of one.
  using Scope = std::vector<uint16_t>;

  // --- errors and limits ---

  void Fail(Status error) {
    if (error_.ok()) error_ = std::move(error);
    rest_ = text_.substr(text_.size());
  }
  void FailAt(std::string_view what, std::string_view near) {
    Fail(Refusal("{} at offset {} near {}", what, rest_.data() - text_.data(), near.substr(0, 32)));
  }
  void FailSyntax() { FailAt("Syntax error", rest_); }
  void Hold(size_t bytes) {
    if (!error_.ok()) return;
    if (Status held = syntax_.limits.Charge(bytes); !held.ok()) Fail(std::move(held));
  }
  void Charge(size_t bytes) {
    bytes_ += bytes;
    if (bytes_ <= kQueryBytesMax) return Hold(3 * bytes);  // A word, its stem, and a scratch copy.
    Fail(Refusal("A query with its parameters is limited to {} bytes", kQueryBytesMax));
  }
  void CountClause() {
    Hold(3 * sizeof(Clause) + sizeof(uint16_t) * schema_.fields.size());  // Vectors double.
    if (++clauses_ > kQueryClausesMax) {
      Fail(Refusal("A query is limited to {} clauses", kQueryClausesMax));
    }
  }

  // --- tokens ---

  bool AtWord() const {
    return !rest_.empty() && (IsWordByte(rest_[0]) || (rest_[0] == '\\' && rest_.size() > 1));
  }
  bool AtAnyOf(std::string_view bytes) const {
    return !rest_.empty() && bytes.find(rest_[0]) != std::string_view::npos;
  }
  void SkipSeparators() {
    while (!rest_.empty() && !AtWord() && !AtAnyOf(kSyntaxBytes) && !rest_.starts_with("=>")) {
      rest_.remove_prefix(1);
    }
  }
  void SkipSpaces() {
    while (!rest_.empty() && IsSpace(rest_[0])) rest_.remove_prefix(1);
  }
  bool TakeAdjacent(std::string_view token) {
    if (!rest_.starts_with(token)) return false;
    rest_.remove_prefix(token.size());
    return true;
  }
  bool Take(std::string_view token) {
    SkipSpaces();
    return TakeAdjacent(token);
  }
  void Expect(std::string_view token) {
    if (!Take(token)) FailSyntax();
  }
  bool TakeKeyword(std::string_view keyword) {
    SkipSpaces();
    if (Keyword(rest_.substr(0, keyword.size())) != keyword) return false;
    rest_.remove_prefix(keyword.size());
    return true;
  }

  // Reads a name, which consists of word bytes, escaped bytes, and those in `also`.
  std::string Name(std::string_view also = "") {
    std::string name;
    while (AtWord() || AtAnyOf(also)) {
      if (rest_[0] == '\\') rest_.remove_prefix(1);
      name.push_back(rest_[0]);
      rest_.remove_prefix(1);
    }
    if (name.empty()) FailSyntax();
    return name;
  }
  // Reads the name after a "$", and returns the parameter's value.
  std::string_view Parameter() {
    const std::string name = Name();
    const auto found = syntax_.parameters.find(name);
    if (found == syntax_.parameters.end()) {
      Fail(Refusal("No such parameter `{}`", name));
      return {};
    }
    Charge(found->second.size());
    return error_.ok() ? found->second : std::string_view();
  }
  // Reads a number, a name or a parameter, inside brackets or attributes.
  std::string Value() {
    Take(",");
    return Take("$") ? std::string(Parameter()) : Name("+-.");
  }
  double ToNumber(std::string_view text, double min, double max) {
    double number = 0;
    if (ParseDouble(text, &number) && number >= min && number <= max) return number;
    FailAt("Syntax error: invalid number", text);
    return 0;
  }
  double Number(double min, double max) { return ToNumber(Value(), min, max); }
  size_t Count(size_t max) {
    const std::string text = Value();
    uint64_t count = 0;
    if (ParseUint64(text, &count) && count <= max) return count;
    FailAt(fmt::format("Syntax error: expected an integer from 0 to {}", max), text);
    return 0;
  }
  // Reads up to the closing quote, and keeps the backslashes.
  std::string_view Quoted(char quote) {
    size_t end = 0;
    while (end < rest_.size() && rest_[end] != quote) end += rest_[end] == '\\' ? 2 : 1;
    const std::string_view quoted = rest_.substr(0, end);
    rest_.remove_prefix(quoted.size());
    Expect({&quote, 1});
    return quoted;
  }
  std::string Word() {
    std::string word;
    if (TakeAdjacent("$")) {
      word = Parameter();
      ToLowerCase(&word);
    } else if (AtWord()) {
      TakeWord(&rest_, &word);
    } else {
      FailSyntax();
    }
    return word;
  }

  // --- fields ---

  uint16_t FieldName() {
    const std::string name = Name(".-");
    const std::optional<size_t> field = schema_.Find(name);
    if (!field) FailAt("Unknown field", name);
    return static_cast<uint16_t>(field.value_or(0));
  }
  void CheckField(uint16_t position, FieldType type) {
    const Field& field = schema_.fields[position];
    if (field.type != type) FailAt(fmt::format("Expected a {} field", NameOf(type)), field.name);
  }
  const Field& OnlyField(const Scope& scope, FieldType type) {
    if (scope.size() != 1) FailSyntax();
    const uint16_t position = scope.empty() ? 0 : scope[0];
    CheckField(position, type);
    return schema_.fields[position];
  }
  void CheckEmptyIsIndexed(const Scope& fields) {
    if (std::ranges::none_of(fields, [&](size_t i) { return schema_.fields[i].index_empty; })) {
      Fail(Refusal(
          "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"));
    }
  }

  // --- groups ---

  Clause Union(const Scope& scope, int depth) {
    if (syntax_.dialect == 1) return Extend(scope, depth, Precedence::kEnd);
    Clause any{.kind = Kind::kOr};
    do {
      Clause all{.kind = Kind::kAnd};
      do {
        all.children.push_back(Unary(scope, depth));
        SkipSeparators();
      } while (!rest_.empty() && !AtAnyOf("|)="));
      any.children.push_back(Intersect(std::move(all), syntax_));
    } while (Take("|"));
    return Simplify(std::move(any));
  }

  Precedence NextPrecedence() {
    SkipSeparators();
    if (rest_.empty() || AtAnyOf(")=")) return Precedence::kEnd;
    if (AtAnyOf("|")) return Precedence::kOr;
    if (AtAnyOf("@")) return Precedence::kField;
    if (AtAnyOf("-")) return Precedence::kMinus;
    if (AtAnyOf("\"")) return Precedence::kQuote;
    return AtAnyOf("~") ? Precedence::kTilde : Precedence::kWord;
  }

  // Parses the operand of an operator of dialect 1.
  Clause Extend(const Scope& scope, int depth, Precedence binding) {
    Clause any{.kind = Kind::kOr};
    do {
      any.children.push_back(Unary(scope, depth));
    } while (NextPrecedence() == Precedence::kOr && Take("|"));
    Clause all{.kind = Kind::kAnd};
    all.children.push_back(Simplify(std::move(any)));
    while (NextPrecedence() > binding)
      all.children.push_back(Extend(scope, depth, Precedence::kAnd));
    return Intersect(std::move(all), syntax_);
  }

  Clause Operand(const Scope& scope, int depth, Precedence binding) {
    return syntax_.dialect == 1 ? Extend(scope, depth + 1, binding) : Unary(scope, depth + 1);
  }

  Clause Unary(const Scope& scope, int depth) {
    if (depth > kQueryDepthMax) Fail(Refusal("A query is limited to {} levels", kQueryDepthMax));
    CountClause();
    SkipSeparators();
    if (Take("-")) return Wrap(Kind::kNot, Operand(scope, depth, Precedence::kMinus));
    if (Take("~")) return Wrap(Kind::kOptional, Operand(scope, depth, Precedence::kTilde));
    Clause clause = syntax_.dialect == 1 && AtPlainWord() ? Words(scope) : Primary(scope, depth);
    while (TakeAttributesStart()) {
      Attributes([&](const std::string& name) { ClauseAttribute(name, &clause); });
    }
    return clause;
  }

  bool AtPlainWord() {
    if (!AtWord() || rest_.starts_with("w'") || Keyword(rest_.substr(0, 10)) == "ISMISSING(")
      return false;
    std::string_view after = rest_;
    std::string word;
    TakeWord(&after, &word);
    return !after.starts_with('*');
  }

  Clause Words(const Scope& scope) {
    Clause all{.kind = Kind::kAnd};
    for (; AtPlainWord(); SkipSeparators()) {
      if (!all.children.empty()) CountClause();
      all.children.push_back(Term(scope));
    }
    return Intersect(std::move(all), syntax_);
  }

  Clause Primary(const Scope& scope, int depth) {
    if (Take("(")) {
      Clause group = Union(scope, depth + 1);
      Expect(")");
      return group;
    }
    if (Take("@")) return Fielded(scope, depth);
    if (Take("{")) return Tags(scope);
    if (Take("[")) return Bracketed(scope);
    if (Take("\"")) return Phrase(scope);
    if (TakeKeyword("ISMISSING(")) return Missing();
    if (AtAnyOf("%")) return Fuzzy(scope);
    if (TakeAdjacent("w'")) return TextClause(Kind::kWildcard, scope, Pattern(/*lower=*/true));
    return Term(scope);
  }

  Clause Term(const Scope& scope) {
    const bool star_before = Take("*");
    if (star_before && !AtWord() && !AtAnyOf("$")) return {.kind = Kind::kAll};
    std::string word = Word();
    const Kind kind = KindOfPattern(star_before, TakeAdjacent("*"));
    Clause clause = TextClause(kind, scope, std::move(word));
    if (clause.kind == Kind::kTerm && !syntax_.verbatim)
      clause.stem =
          Stem(syntax_.language.empty() ? schema_.language : syntax_.language, clause.text);
    return clause;
  }

  // Reads the rest of w'...', in which only "*", "?" and the backslash are special.
  std::string Pattern(bool lower) {
    constexpr size_t kPatternBytesMax = 1024;
    std::string_view text;
    if (TakeAdjacent("$")) {
      text = Parameter();
      Expect("'");
    } else {
      text = Quoted('\'');
    }
    if (text.size() > kPatternBytesMax)
      Fail(Refusal("A wildcard pattern is limited to {} bytes", kPatternBytesMax));
    std::string pattern;
    for (size_t i = 0; i < std::min(text.size(), kPatternBytesMax); ++i) {
      if (text[i] == '[') pattern.push_back('\\');
      if (text[i] == '\\' && i + 1 < text.size()) pattern.push_back(text[i++]);
      pattern.push_back(text[i]);
    }
    if (lower) ToLowerCase(&pattern);
    return pattern;
  }

  Clause Fielded(const Scope& outer, int depth) {
    Scope scope;
    do {
      if (!scope.empty()) CountClause();
      const uint16_t field = FieldName();
      if (std::ranges::find(scope, field) == scope.end()) scope.push_back(field);
    } while (TakeAdjacent("|"));
    if (!Take(":")) return Comparison(scope);
    // Redis would look for words that are in both fields at once, which nobody means.
    if (syntax_.dialect == 1 && !outer.empty() && outer != scope && !AtAnyOf("{["))
      Fail(Refusal(
          "Syntax error: in dialect 1 a field extends over `|`; use parentheses, or DIALECT 2"));
    if (Take("'")) return QuotedGroup(scope, depth + 1);
    // Tags and ranges belong to their field, and end the operand in every dialect.
    if (AtAnyOf("{[")) return Unary(scope, depth + 1);
    return Operand(scope, depth, Precedence::kField);
  }

  // Redis OM writes @field:'some words', and expects all words in that field, in any order.
  Clause QuotedGroup(const Scope& scope, int depth) {
    const std::string_view quoted = Quoted('\'');
    if (quoted.empty()) return TextClause(Kind::kTerm, scope, "");
    if (!error_.ok()) return {};
    const std::string_view after = std::exchange(rest_, quoted);
    Clause group = Union(scope, depth);
    if (!rest_.empty()) FailSyntax();
    if (error_.ok()) rest_ = after;
    return group;
  }

  Clause Missing() {
    Expect("@");
    const uint16_t field = FieldName();
    Expect(")");
    if (!schema_.fields[field].index_missing) {
      Fail(Refusal("'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                   schema_.fields[field].name));
    }
    return {.kind = Kind::kMissing, .fields = {field}};
  }

  // --- text and tags ---

  Clause TextClause(Kind kind, const Scope& scope, std::string word) {
    if (kind == Kind::kTerm && schema_.IsStopword(word)) return {};
    Clause clause{.kind = kind, .text = std::move(word)};
    for (const uint16_t field : scope) CheckField(field, FieldType::kText);
    const FieldSet admitted = AdmittedFields(scope) & AdmittedFields(syntax_.fields);
    for (size_t i = 0; i < schema_.fields.size(); ++i) {
      if (schema_.fields[i].type == FieldType::kText && admitted[i])
        clause.fields.push_back(static_cast<uint16_t>(i));
    }
    if (clause.text.empty()) CheckEmptyIsIndexed(clause.fields);
    clause.scored = static_cast<int>(query_.scored_clauses++);
    return clause;
  }

  Clause Phrase(const Scope& scope) {
    const std::string_view quoted = Quoted('"');
    if (quoted.empty()) return TextClause(Kind::kTerm, scope, "");
    Clause phrase{.kind = Kind::kPhrase};
    ForEachWord(quoted, [&](std::string_view word) {
      CountClause();
      phrase.children.push_back(TextClause(Kind::kTerm, scope, std::string(word)));
      return error_.ok();
    });
    return Simplify(std::move(phrase));
  }

  Clause Fuzzy(const Scope& scope) {
    int edits = 0;
    while (edits < 3 && TakeAdjacent("%")) ++edits;
    Clause clause = TextClause(Kind::kFuzzy, scope, Word());
    if (clause.text.size() > kFuzzyBytesMax) {
      Fail(Refusal("A fuzzy word is limited to {} bytes", kFuzzyBytesMax));
    }
    clause.edits = edits;
    Expect(std::string(static_cast<size_t>(edits), '%'));
    return clause;
  }

  Clause Tags(const Scope& scope) {
    const Field& field = OnlyField(scope, FieldType::kTag);
    Clause any{.kind = Kind::kOr};
    do {
      CountClause();
      Clause& tag = any.children.emplace_back(Clause{.kind = Kind::kWildcard, .fields = scope});
      if (syntax_.scores_tags) tag.scored = static_cast<int>(query_.scored_clauses++);
      if (Take("w'")) {
        tag.text = Pattern(/*lower=*/!field.case_sensitive);
        continue;
      }
      const bool star_before = Take("*");
      tag.text = Tag();
      tag.kind = KindOfPattern(star_before, Take("*"));
      if (!field.case_sensitive) ToLowerCase(&tag.text);
      if (tag.text.empty()) CheckEmptyIsIndexed(scope);
    } while (Take("|"));
    Expect("}");
    return Simplify(std::move(any));
  }

  // Unlike RediSearch, this accepts any unescaped punctuation that is not ambiguous.
  std::string Tag() {
    if (Take("$")) return std::string(Parameter());
    const std::string_view quote = rest_.substr(0, AtAnyOf("\"'") ? 1 : 0);
    const bool quoted = !quote.empty();
    rest_.remove_prefix(quote.size());
    std::string tag;
    size_t size = 0;  // Without the spaces at its end.
    while (!rest_.empty() && !AtAnyOf(quoted ? quote : "{}|*")) {
      const bool escaped = rest_[0] == '\\' && rest_.size() > 1 && !IsWordByte(rest_[1]);
      if (escaped || rest_.starts_with("\\_")) rest_.remove_prefix(1);
      tag.push_back(rest_[0]);
      if (quoted || escaped || !IsSpace(rest_[0])) size = tag.size();
      rest_.remove_prefix(1);
    }
    if (quoted ? !Take(quote) : size == 0) FailSyntax();
    tag.resize(size);
    return tag;
  }

  // --- numbers and locations ---

  // Returns an inclusive bound, as NextInwards does.
  double Bound(double inwards) {
    Take(",");
    bool exclusive = Take("(");
    const std::string text = Value();
    const bool parameter_is_exclusive = text.starts_with('(');
    exclusive |= parameter_is_exclusive;
    const double bound = ToNumber(text.substr(parameter_is_exclusive), -kUnbounded, kUnbounded);
    return exclusive ? NextInwards(bound, inwards) : bound;
  }

  Clause Comparison(const Scope& scope) {
    const bool equal = Take("==");
    const bool unequal = !equal && Take("!=");
    const bool less = !equal && !unequal && Take("<");
    if (!equal && !unequal && !less) Expect(">");
    const bool inclusive = equal || unequal || TakeAdjacent("=");
    OnlyField(scope, FieldType::kNumeric);
    double bound = Number(-kUnbounded, kUnbounded);
    if (!inclusive) bound = NextInwards(bound, less ? -kUnbounded : kUnbounded);
    Clause range{.kind = Kind::kRange, .fields = scope, .min = bound, .max = bound};
    if (less) {
      range.min = -kUnbounded;
    } else if (!equal && !unequal) {
      range.max = kUnbounded;
    }
    return unequal ? Wrap(Kind::kNot, std::move(range)) : range;
  }

  Clause Bracketed(const Scope& scope) {
    Clause clause{.fields = scope};
    if (TakeKeyword("VECTOR_RANGE")) {
      const Field& field = OnlyField(scope, FieldType::kVector);
      clause.kind = Kind::kVectorRange;
      clause.radius = Number(0, kUnbounded);
      clause.vector = Vector(field);
    } else if (!scope.empty() && schema_.fields[scope[0]].type == FieldType::kGeo) {
      OnlyField(scope, FieldType::kGeo);
      clause.kind = Kind::kRadius;
      clause.longitude = Number(-180, 180);
      clause.latitude = Number(-90, 90);
      clause.radius = Number(0, kUnbounded);
      clause.radius *= Unit();
    } else {
      OnlyField(scope, FieldType::kNumeric);
      clause.kind = Kind::kRange;
      const std::string_view first = rest_;
      clause.min = Bound(kUnbounded);
      SkipSpaces();
      if (AtAnyOf("]")) rest_ = first;  // A single number is both bounds.
      clause.max = Bound(-kUnbounded);
    }
    Expect("]");
    return clause;
  }

  double Unit() {
    const std::optional<double> meters = MetersPerUnit(Value());
    if (!meters) Fail(Refusal("Invalid GeoFilter unit"));
    return meters.value_or(1);
  }

  // --- vectors and attributes ---

  std::vector<float> Vector(const Field& field) {
    Expect("$");
    const std::string_view blob = Parameter();
    if (blob.size() != field.vector.blob_bytes()) {
      Fail(
          Refusal("Error parsing vector similarity query: query vector blob size ({}) does not "
                  "match index's expected size ({}).",
                  blob.size(), field.vector.blob_bytes()));
    }
    Hold(sizeof(float) * field.vector.dimensions);
    if (!error_.ok()) return {};
    std::vector<float> vector;
    if (!DecodeVector(field.vector, blob, &vector))
      Fail(Refusal("Error parsing vector similarity query: the vector is not finite"));
    if (field.vector.metric == Metric::kCosine) Normalize(vector);
    return vector;
  }

  void ParseNearest() {
    Expect("[");
    if (!TakeKeyword("KNN")) FailSyntax();
    const size_t k = Count(kNeighboursMax);
    Expect("@");
    const uint16_t position = FieldName();
    const Field& field = OnlyField({position}, FieldType::kVector);
    if (!query_.distances.empty()) Fail(Unsupported("A second distance beside that of KNN"));
    YieldDistance({.kind = Kind::kVectorRange,
                   .fields = {position},
                   .radius = kUnbounded,
                   .vector = Vector(field)},
                  "__" + field.name + "_score");
    query_.nearest = {.k = k, .ef_runtime = field.vector.ef_runtime};
    const auto option = [&](const std::string& name) {
      if (name == "AS" || name == "YIELD_DISTANCE_AS") {
        query_.distances.back().name = Value();
      } else if (name == "EF_RUNTIME") {
        query_.nearest->ef_runtime = Count(kEfRuntimeMax);
      } else if (name == "EPSILON" || name == "HYBRID_POLICY" || name == "BATCH_SIZE") {
        Value();  // Kiwi ignores hints for a plan, because it chooses one for each segment.
      } else {
        Fail(Unsupported("The KNN option " + name));
      }
    };
    while (error_.ok() && !Take("]")) option(Keyword(Name()));
    if (TakeAttributesStart()) Attributes(option);
  }

  void YieldDistance(Clause range, std::string name) {
    constexpr size_t kDistancesMax = 32;
    if (query_.distances.size() == kDistancesMax)
      Fail(Refusal("A query is limited to {} distances", kDistancesMax));
    query_.distances.push_back({std::move(range), std::move(name)});
  }

  bool TakeAttributesStart() {
    const std::string_view before = rest_;
    if (Take("=>") && Take("{")) return true;
    rest_ = before;
    return false;
  }

  // `read_value` gets each name in upper case.
  void Attributes(FunctionRef<void(const std::string& name)> read_value) {
    while (error_.ok() && !Take("}")) {
      Expect("$");
      const std::string name = Keyword(Name());
      Expect(":");
      read_value(name);
      Take(";");
    }
  }

  void ClauseAttribute(const std::string& name, Clause* clause) {
    if (name == "WEIGHT") {
      clause->weight = Number(0, kWeightMax);
    } else if (name == "SLOP") {
      const double slop = Number(-1, UINT32_MAX);
      clause->slop = slop < 0 ? std::nullopt : std::optional(static_cast<uint32_t>(slop));
    } else if (name == "INORDER") {
      const std::string value = Keyword(Value());
      clause->in_order = value == "TRUE" || value == "1";
      if (!clause->in_order && value != "FALSE" && value != "0") FailAt("Invalid value", value);
    } else if (clause->kind == Kind::kVectorRange && name == "YIELD_DISTANCE_AS") {
      YieldDistance(*clause, Value());
    } else if (clause->kind == Kind::kVectorRange && name == "EPSILON") {
      Value();  // Ranges are exact.
    } else {
      Fail(Unsupported("The attribute $" + AsciiLower(name)));
    }
  }

  const Schema& schema_;
  const std::string_view text_;
  std::string_view rest_;
  const Syntax& syntax_;
  Query query_;
  Status error_;
  size_t bytes_ = 0;
  size_t clauses_ = 0;
};

Status ExplainClause(const Schema& schema, const Clause& clause, size_t depth,
                     const ParseLimits& limits, std::string* out) {
  constexpr std::string_view kKindNames[] = {
      "<WILDCARD>", "<empty>", "INTERSECT", "UNION",  "NOT",       "OPTIONAL",
      "EXACT",      "TERM",    "PREFIX",    "SUFFIX", "INFIX",     "FUZZY",
      "WILDCARD",   "NUMERIC", "GEO",       "VECTOR", "ISMISSING", "IDS"};
  // The indentation and the fields would multiply the size of a query.
  if (out->size() > kQueryBytesMax) return {};
  const std::string indent(2 * depth, ' ');
  std::string line = indent;
  for (const uint16_t field : clause.fields)
    line.append(line.size() == indent.size() ? "@" : "|").append(schema.fields[field].name);
  line.append(clause.fields.empty() ? "" : ":")
      .append(kKindNames[static_cast<size_t>(clause.kind)]);
  if (!clause.text.empty()) line += "{" + clause.text + "}";
  if (clause.kind == Kind::kRange) line += fmt::format(" [{} {}]", clause.min, clause.max);
  KIWI_RETURN_IF_ERROR(limits.Charge(2 * (line.size() + indent.size())));
  const bool is_leaf = clause.children.empty() || clause.kind == Kind::kKeys;
  out->append(line).append(is_leaf ? "\n" : " {\n");
  if (is_leaf) return {};
  for (const Clause& child : clause.children)
    KIWI_RETURN_IF_ERROR(ExplainClause(schema, child, depth + 1, limits, out));
  *out += indent + "}\n";
  return {};
}

}  // namespace

Status QueryTimedOut() { return {StatusCode::kAborted, "Timeout limit was reached"}; }

Status QueryLacksMemory() {
  return {StatusCode::kUnavailable, std::string(memory::kNoRoomError) +
                                        "; simplify the query, or ask for fewer results or fields. "
                                        "To export documents, list their "
                                        "keys with `FT.AGGREGATE index query LOAD 1 @__key "
                                        "WITHCURSOR`, and read them with HGETALL or JSON.GET"};
}

Status ParseLimits::Hold(size_t bytes) const {
  return memory == nullptr || memory->TryGrow(bytes) ? Status() : QueryLacksMemory();
}

Status ParseLimits::Charge(size_t bytes) const {
  // A small query that has waited until its deadline goes on, and reports what it has waited for.
  constexpr size_t kUntimedBytes = size_t{256} << 10;
  KIWI_RETURN_IF_ERROR(Hold(bytes));
  return memory != nullptr && memory->bytes() > kUntimedBytes && expired(timeout_ms)
             ? QueryTimedOut()
             : Status();
}

std::string QuoteField(std::string_view name) {
  std::string quoted = "@";
  for (const char c : name) quoted.append(IsWordByte(c) ? "" : "\\").push_back(c);
  return quoted;
}

Result<std::string> Explain(const Schema& schema, const Query& query, const ParseLimits& limits) {
  std::string text = query.nearest ? fmt::format("VECTOR K={} {{\n", query.nearest->k) : "";
  KIWI_RETURN_IF_ERROR(ExplainClause(schema, query.filter, query.nearest ? 1 : 0, limits, &text));
  if (query.nearest) text += "}\n";
  return text;
}

void Normalize(std::span<float> vector) {
  double squares = 0;
  for (const float x : vector) squares += double{x} * x;
  if (squares == 0) return;
  const double length = std::sqrt(squares);
  for (float& x : vector) x = static_cast<float>(x / length);
}

Result<Query> ParseQuery(const Schema& schema, std::string_view text, const Syntax& syntax) {
  return QueryParser(schema, text, syntax).Parse();
}

}  // namespace kiwi::search
