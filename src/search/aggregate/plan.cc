// Parsing has two passes. The first collects the options and the steps. The second resolves names,
// which needs the distances of the query, which in turn depends on options that may come last.
#include "search/aggregate/plan.h"

#include <algorithm>
#include <deque>
#include <set>
#include <utility>

#include "base/text.h"
#include "search/aggregate/functions.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

using Source = Column::Source;
using Words = std::span<const std::string_view>;

constexpr size_t kStepsMax = 256;
constexpr size_t kColumnsMax = 1024;
// Bounds the expressions and names, which take far more memory once they are parsed.
constexpr size_t kPipelineBytesMax = size_t{256} << 10;

std::string_view WithoutAt(std::string_view name) {
  return name.substr(name.starts_with('@') ? 1 : 0);
}

// A step of the pipeline, as it is written.
struct WrittenStep {
  enum class Kind : uint8_t { kLoad, kLoadAll, kApply, kFilter, kGroup, kReduce, kArrange };

  Kind kind = Kind::kLoad;
  Words words = {};
  std::string_view text = {};  // An expression, or the name of a reducer.
  std::optional<std::string_view> alias = {};
  ArrangeStage arrange = {};  // Without its keys.
};

void ReadInLowerCase(size_t column, Expression* expression) {
  using enum Expression::Op;
  if (expression->op == kExists && expression->args[0].op == kColumn) return;
  for (Expression& arg : expression->args) ReadInLowerCase(column, &arg);
  if (expression->op != kColumn || expression->column != column) return;
  Expression call{.op = kCall, .function = FindFunction("lower")};
  call.args.push_back(std::move(*expression));
  *expression = std::move(call);
}

// Makes the stages see the loaded value of a column in lower case.
void ReadInLowerCase(size_t column, std::span<Stage> stages) {
  for (Stage& stage : stages) {
    if (auto* const apply = std::get_if<ApplyStage>(&stage)) {
      ReadInLowerCase(column, &apply->expression);
      if (apply->column == column) return;
    } else if (auto* const filter = std::get_if<FilterStage>(&stage)) {
      ReadInLowerCase(column, &filter->expression);
    } else if (auto* const arrange = std::get_if<ArrangeStage>(&stage)) {
      for (ArrangeStage::Key& key : arrange->keys) key.ignores_case |= key.column == column;
    }
  }
}

class PlanParser {
 public:
  PlanParser(const std::shared_ptr<const Schema>& schema, Words args, const ParseLimits& limits)
      : schema_(*schema), args_(args) {
    plan_.searches.emplace_back().schema = schema;
    syntax_.limits = limits;
  }

  Result<Plan> ParseAggregate() {
    KIWI_ASSIGN_OR_RETURN(const std::string_view text, args_.Text("the query"));
    KIWI_RETURN_IF_ERROR(ReadOptions());
    Request& search = plan_.searches[0];
    KIWI_RETURN_IF_ERROR(SetQuery(text, syntax_, &search));
    if (search.with_scores) columns_.push_back({.name = "__score", .source = Source::kScore});
    for (size_t i = 0; i < search.query.distances.size(); ++i)
      columns_.push_back(
          {.name = search.query.distances[i].name, .source = Source::kDistance, .position = i});
    plan_.ranked = search.query.nearest.has_value();
    search.limit = plan_.ranked ? search.query.nearest->k : 0;
    KIWI_RETURN_IF_ERROR(Resolve());
    if (!plan_.ranked) PushDownPage();
    return Finish();
  }

  Result<Plan> ParseTagValues() {
    KIWI_ASSIGN_OR_RETURN(const std::string_view name, args_.Text("the field"));
    const std::optional<size_t> field = schema_.Find(name);
    if (!field) return Refusal("No such field");
    if (schema_.fields[*field].type != FieldType::kTag) return Refusal("Not a tag field");
    KIWI_RETURN_IF_ERROR(SetQuery("*", syntax_, &plan_.searches[0]));
    plan_.searches[0].limit = 0;
    plan_.loaded = {{.name = "tag", .source = Source::kTags, .position = *field}};
    plan_.stages.emplace_back(GroupStage{.keys = {0}, .width = 1});
    plan_.output = plan_.loaded;
    return Finish();
  }

  Result<Plan> ParseHybrid() {
    syntax_.dialect = 2;
    syntax_.scores_tags = false;
    plan_.ranked = true;
    plan_.fusion.emplace();
    if (!args_.Take("SEARCH")) return Refusal("SEARCH parameter is required");
    KIWI_ASSIGN_OR_RETURN(const std::string_view text, args_.Text("SEARCH"));
    KIWI_RETURN_IF_ERROR(ReadTextSearch());
    KIWI_ASSIGN_OR_RETURN(const std::string vector_query, ReadVectorSearch());
    if (args_.Take("COMBINE")) KIWI_RETURN_IF_ERROR(ReadFusion());
    KIWI_RETURN_IF_ERROR(ReadOptions());
    if (plan_.cursor) return Unsupported("WITHCURSOR in FT.HYBRID");
    if (!vector_.empty()) syntax_.parameters[kVectorParameter] = vector_;

    // The filter must not reach beyond its parentheses in `vector_query`.
    KIWI_RETURN_IF_ERROR(ParseQuery(schema_, filter_, syntax_).status());
    plan_.searches.push_back(plan_.searches[0]);
    KIWI_RETURN_IF_ERROR(SetQuery(text, syntax_, &plan_.searches[0]));
    KIWI_RETURN_IF_ERROR(SetQuery(vector_query, syntax_, &plan_.searches[1]));
    if (!plan_.searches[0].query.distances.empty() || plan_.searches[1].query.distances.size() != 1)
      return Refusal("Vector expressions are not allowed in the SEARCH and FILTER of FT.HYBRID");
    plan_.searches[0].with_scores = true;
    plan_.searches[1].sort = SortOrder();
    for (Request& search : plan_.searches) search.limit = window_;

    const auto loads = [](const WrittenStep& step) {
      return step.kind <= WrittenStep::Kind::kLoadAll;
    };
    const bool hidden = std::ranges::any_of(steps_, loads);
    columns_.push_back({.name = "__key", .source = Source::kKey, .hidden = hidden});
    columns_.push_back({.name = "__score", .source = Source::kScore, .hidden = hidden});
    // Like any SORTBY, the ranking has a default LIMIT.
    const auto arranges = [](const WrittenStep& step) {
      return step.kind == WrittenStep::Kind::kArrange;
    };
    if (std::ranges::none_of(steps_, arranges))
      steps_.push_back({.kind = WrittenStep::Kind::kArrange});
    KIWI_RETURN_IF_ERROR(Resolve());
    return Finish();
  }

 private:
  static constexpr std::string_view kVectorParameter = "__vector";

  // --- the first pass ---

  Status ReadOptions() {
    while (!args_.empty()) {
      const std::string_view text = *args_.Text("");
      const std::string option = Keyword(text);
      KIWI_ASSIGN_OR_RETURN(const bool shared,
                            ParseQueryOption(option, args_, &plan_.searches[0], &syntax_));
      if (shared) continue;
      if (option == "ADDSCORES") {
        plan_.searches[0].with_scores = true;
      } else if (option == "WITHCURSOR") {
        KIWI_RETURN_IF_ERROR(ReadCursorOptions(&plan_.cursor.emplace()));
      } else if (option == "SORTBY" || option == "LIMIT") {
        KIWI_RETURN_IF_ERROR(ReadArrangement(option));
      } else if (option == "WITHSCHEMA" || option == "FORMAT" || option == "EXPLAINSCORE") {
        return Unsupported(option);
      } else if (option != "NOSORT" || !plan_.fusion) {
        KIWI_ASSIGN_OR_RETURN(steps_.emplace_back(), ReadStep(option));
      }
      if (steps_.size() > kStepsMax) return Refusal("A pipeline is limited to {} steps", kStepsMax);
    }
    if (schema_.on_json && syntax_.dialect > 2)
      return Unsupported("An aggregation of JSON in a dialect above 2");
    return {};
  }

  Status ReadCursorOptions(CursorOptions* cursor) {
    for (;;) {
      if (args_.Take("COUNT")) {
        KIWI_ASSIGN_OR_RETURN(cursor->count, args_.Integer("COUNT", 1, UINT32_MAX));
      } else if (args_.Take("MAXIDLE")) {
        KIWI_ASSIGN_OR_RETURN(const size_t ms, args_.Integer("MAXIDLE", 1, INT64_MAX));
        cursor->idle_ms = std::min(static_cast<int64_t>(ms), CursorOptions().idle_ms);
      } else {
        return {};
      }
    }
  }

  Result<WrittenStep> ReadStep(const std::string& option) {
    using enum WrittenStep::Kind;
    WrittenStep step;
    if (option == "LOAD" && args_.Take("*")) return WrittenStep{.kind = kLoadAll};
    const bool in_group =
        !steps_.empty() && (steps_.back().kind == kGroup || steps_.back().kind == kReduce);
    if (option == "APPLY" || option == "FILTER" || (option == "REDUCE" && in_group)) {
      step.kind = option == "APPLY" ? kApply : option == "FILTER" ? kFilter : kReduce;
      KIWI_ASSIGN_OR_RETURN(step.text, args_.Text(option));
    } else if (option == "LOAD" || option == "GROUPBY") {
      step.kind = option == "LOAD" ? kLoad : kGroup;
    } else {
      return Refusal("Unknown argument `{}`", option);
    }
    if (step.kind != kApply && step.kind != kFilter) {
      KIWI_ASSIGN_OR_RETURN(step.words, args_.List(option, 3 * kColumnsMax));
    }
    if ((step.kind == kApply || step.kind == kReduce) && args_.Take("AS")) {
      KIWI_ASSIGN_OR_RETURN(step.alias, args_.Text("AS"));
    }
    return step;
  }

  // As in RediSearch, SORTBY and LIMIT between two groupings are one step, at the place of the
  // first.
  Status ReadArrangement(const std::string& option) {
    using enum WrittenStep::Kind;
    const auto last = std::find_if(steps_.rbegin(), steps_.rend(),
                                   [](const WrittenStep& s) { return s.kind >= kGroup; });
    WrittenStep& step = last != steps_.rend() && last->kind == kArrange
                            ? *last
                            : steps_.emplace_back(WrittenStep{.kind = kArrange});
    if (option == "LIMIT") {
      KIWI_ASSIGN_OR_RETURN(step.arrange.offset, args_.Integer(option, 0, INT32_MAX));
    } else {
      if (!step.words.empty())
        return Refusal(
            "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step");
      KIWI_ASSIGN_OR_RETURN(step.words, args_.List(option, 2 * kColumnsMax));
      if (!args_.Take("MAX")) return {};
    }
    KIWI_ASSIGN_OR_RETURN(const size_t limit, args_.Integer(option, 0, INT64_MAX));
    if (limit != 0 || option == "LIMIT") step.arrange.limit = limit;
    return {};
  }

  // --- the searches of FT.HYBRID ---

  Status ReadYield(Arguments& args, Source source, size_t position) {
    KIWI_ASSIGN_OR_RETURN(const std::string_view name, args.Text("YIELD_SCORE_AS"));
    return AddColumn({.name = std::string(name), .source = source, .position = position}).status();
  }

  Status ReadTextSearch() {
    while (!args_.Take("VSIM")) {
      if (args_.Take("SCORER")) {
        KIWI_RETURN_IF_ERROR(
            ParseQueryOption("SCORER", args_, &plan_.searches[0], &syntax_).status());
      } else if (args_.Take("YIELD_SCORE_AS")) {
        KIWI_RETURN_IF_ERROR(ReadYield(args_, Source::kDistance, 0));
      } else {
        return Refusal("VSIM parameter is required");
      }
    }
    return {};
  }

  // Returns the query that means the same as the clause VSIM.
  Result<std::string> ReadVectorSearch() {
    KIWI_ASSIGN_OR_RETURN(const std::string_view field, args_.Text("VSIM"));
    KIWI_ASSIGN_OR_RETURN(vector_, args_.Text("VSIM"));
    // A vector may begin with the byte of "$" too, but is then unlikely to look like a name.
    const bool is_name =
        vector_.starts_with('$') && std::ranges::all_of(vector_.substr(1), [](char c) {
          return IsWordByte(c) && (c & 0x80) == 0;
        });
    const std::string target = QuoteField(WithoutAt(field));
    const std::string parameter =
        is_name ? std::string(std::exchange(vector_, "")) : "$" + std::string(kVectorParameter);
    size_t k = 10;
    std::string knn_options;
    std::optional<double> radius;
    const bool is_range = args_.Take("RANGE");
    Words words;
    if (is_range || args_.Take("KNN")) {
      KIWI_ASSIGN_OR_RETURN(words, args_.List("VSIM", 16));
    }
    for (Arguments options(words); !options.empty();) {
      const std::string option = Keyword(*options.Text(""));
      if (option == "K" && !is_range) {
        KIWI_ASSIGN_OR_RETURN(k, options.Integer(option, 1, kNeighboursMax));
      } else if (option == "EF_RUNTIME" && !is_range) {
        KIWI_ASSIGN_OR_RETURN(const size_t ef, options.Integer(option, 1, kEfRuntimeMax));
        knn_options = fmt::format(" EF_RUNTIME {}", ef);
      } else if ((option == "RADIUS" || option == "EPSILON") && is_range) {
        KIWI_ASSIGN_OR_RETURN(const double number, options.Number(option, 1e300));
        if (option == "RADIUS") radius = number;
      } else if (option == "YIELD_SCORE_AS") {
        KIWI_RETURN_IF_ERROR(ReadYield(options, Source::kDistance, 1));
      } else {
        return Refusal("Unknown argument `{}` in VSIM", option);
      }
    }
    if (is_range && !radius) return Refusal("Missing required argument RADIUS");
    if (args_.Take("FILTER")) {
      KIWI_ASSIGN_OR_RETURN(filter_, ReadVectorFilter());
    }
    if (args_.Take("YIELD_SCORE_AS")) KIWI_RETURN_IF_ERROR(ReadYield(args_, Source::kDistance, 1));
    if (!radius)
      return fmt::format("({})=>[KNN {} {} {}{} AS __distance]", filter_, k, target, parameter,
                         knn_options);
    return fmt::format("({}) {}:[VECTOR_RANGE {} {}]=>{{$YIELD_DISTANCE_AS:__distance}}", filter_,
                       target, *radius, parameter);
  }

  // Reads a query, or a counted list that begins with one. The rest of that only hints at a plan.
  Result<std::string_view> ReadVectorFilter() {
    Arguments counted = args_;
    if (const Result<Words> list = counted.List("FILTER", 8); list.ok() && !list->empty()) {
      args_ = counted;
      return list->front();
    }
    return args_.Text("FILTER");
  }

  Status ReadFusion() {
    Fusion& fusion = *plan_.fusion;
    fusion.linear = args_.Take("LINEAR");
    if (!fusion.linear && !args_.Take("RRF")) return Refusal("COMBINE takes RRF or LINEAR");
    KIWI_ASSIGN_OR_RETURN(const Words words, args_.List("COMBINE", 16));
    for (Arguments options(words); !options.empty();) {
      const std::string option = Keyword(*options.Text(""));
      if (option == "WINDOW") {
        KIWI_ASSIGN_OR_RETURN(window_, options.Integer(option, 1, kNeighboursMax));
      } else if (option == "YIELD_SCORE_AS") {
        KIWI_RETURN_IF_ERROR(ReadYield(options, Source::kScore, 0));
      } else if (fusion.linear ? option == "ALPHA" || option == "BETA" : option == "CONSTANT") {
        double& figure = option == "ALPHA"  ? fusion.text_weight
                         : option == "BETA" ? fusion.vector_weight
                                            : fusion.constant;
        KIWI_ASSIGN_OR_RETURN(figure, options.Number(option, kWeightMax));
      } else {
        return Refusal("Unknown argument `{}` in COMBINE", option);
      }
    }
    return args_.Take("YIELD_SCORE_AS") ? ReadYield(args_, Source::kScore, 0) : Status();
  }

  // --- columns ---

  std::optional<size_t> FindNamed(std::string_view name) const {
    const auto found = std::ranges::find_if(
        columns_, [name](const Column& c) { return c.name == name && c.source != Source::kRest; });
    return found != columns_.end() ? std::optional(static_cast<size_t>(found - columns_.begin()))
                                   : std::nullopt;
  }

  Result<size_t> AddColumn(Column column) {
    if (columns_.size() >= kColumnsMax)
      return Refusal("A row is limited to {} properties", kColumnsMax);
    if (column.source != Source::kRest && FindNamed(column.name))
      return Refusal("Property `{}` specified more than once", column.name.substr(0, 64));
    columns_.push_back(std::move(column));
    return columns_.size() - 1;
  }

  size_t AddHiddenKey() {
    columns_.push_back({.name = "\n", .source = Source::kKey, .hidden = true});
    return columns_.size() - 1;
  }

  // Without `explicitly`, a SORTABLE field of a hash is in lower case, as in RediSearch.
  Result<size_t> Load(std::string_view source, std::string_view name, bool explicitly) {
    if (source == "__key") return AddColumn({.name = std::string(name), .source = Source::kKey});
    Column column{.name = std::string(name), .source = Source::kDocument, .exact = true};
    if (const std::optional<size_t> position = schema_.Find(source)) {
      const Field& field = schema_.fields[*position];
      const bool is_text = field.type == FieldType::kTag || field.type == FieldType::kText;
      // JSON would not need its documents here, but shards of all versions must make the same plan.
      const bool load_needs_document =
          is_text && field.sortable && !field.unnormalized && !field.case_sensitive;
      if (load_needs_document && !explicitly) unloaded_.insert(columns_.size());
      column.position = *position;
      column.numeric = field.type == FieldType::kNumeric;
      column.lowercased = is_text && schema_.SortsInLowerCase(field) && !explicitly;
      // Unless it is SORTABLE, a tag in JSON has no FieldIndex::originals.
      const bool has_key =
          is_text && (field.sortable || (field.type == FieldType::kTag && !schema_.on_json));
      if (column.numeric || (has_key && !(load_needs_document && explicitly)))
        column.source = Source::kIndex;
    }
    KIWI_ASSIGN_OR_RETURN(const size_t added, AddColumn(std::move(column)));
    KIWI_RETURN_IF_ERROR(CheckPatterns(schema_, source, syntax_.limits));
    if (auto returned = ResolveReturned(plan_.searches[0].schema, source, name)) {
      // Each search gets a copy.
      KIWI_RETURN_IF_ERROR(syntax_.limits.Charge(3 * returned->identifier.size()));
      fields_.emplace_back(added, std::move(*returned));
    }
    return added;
  }

  // Expressions see only loaded and SORTABLE fields. The other steps load what they name.
  Result<size_t> FindColumn(std::string_view name, bool loads) {
    KIWI_RETURN_IF_ERROR(syntax_.limits.Charge(0));
    if (const std::optional<size_t> known = FindNamed(name)) return *known;
    const std::optional<size_t> field = grouped_ ? std::nullopt : schema_.Find(name);
    const bool has_all = loads_all_ && !schema_.on_json;
    if (field && (loads || has_all || schema_.fields[*field].sortable))
      return Load(name, name, /*explicitly=*/has_all);
    if (!grouped_ && loads && name == "__key") return Load(name, name, /*explicitly=*/true);
    return Refusal("Property `{}` not loaded nor in {}", name.substr(0, 64),
                   loads ? "schema" : "pipeline");
  }

  // --- the second pass ---

  Status Resolve() {
    size_t bytes = 0;
    for (const WrittenStep& step : steps_) {
      bytes += step.text.size() + step.alias.value_or("").size();
      for (const std::string_view word : step.words) bytes += word.size();
    }
    if (bytes > kPipelineBytesMax)
      return Refusal("A pipeline is limited to {} bytes", kPipelineBytesMax);
    KIWI_RETURN_IF_ERROR(syntax_.limits.Charge(kParsedBytesPerByte * bytes));
    while (!steps_.empty()) {
      const WrittenStep step = steps_.front();
      steps_.pop_front();
      KIWI_RETURN_IF_ERROR(ResolveStep(step));
    }
    EndSection();
    plan_.output = std::move(columns_);
    return {};
  }

  // Call this once the rows of the source or of a grouping have all their columns.
  void EndSection() {
    if (!grouped_) return void(plan_.loaded = columns_);
    std::get<GroupStage>(plan_.stages[*grouped_]).width = columns_.size();
  }

  Status ResolveStep(const WrittenStep& step) {
    using enum WrittenStep::Kind;
    if (step.kind == kGroup) return ResolveGroup(step);
    if (step.kind == kArrange) return ResolveArrangement(step);
    if (step.kind == kLoad || step.kind == kLoadAll) return ResolveLoad(step);
    KIWI_ASSIGN_OR_RETURN(Expression expression,
                          ParseExpression(step.text, [this](std::string_view name) {
                            return FindColumn(name, /*loads=*/false);
                          }));
    if (step.kind == kFilter) {
      plan_.stages.emplace_back(FilterStage{std::move(expression)});
      return {};
    }
    const std::string_view name = step.alias.value_or(step.text);
    KIWI_ASSIGN_OR_RETURN(const size_t column, FindNamed(name)
                                                   ? *FindNamed(name)
                                                   : AddColumn({.name = std::string(name)}));
    columns_[column].exact =
        expression.op == Expression::Op::kColumn && columns_[expression.column].exact;
    columns_[column].hidden = false;
    plan_.stages.emplace_back(ApplyStage{std::move(expression), column});
    return {};
  }

  Status ResolveLoad(const WrittenStep& step) {
    if (grouped_) return Refusal("LOAD cannot be applied after projectors or reducers");
    // LOAD returns the original value of a field that an earlier step has used.
    const auto restore_case = [this](size_t column) {
      if (unloaded_.erase(column) != 0) columns_[column].source = Source::kDocument;
      if (std::exchange(columns_[column].lowercased, false)) ReadInLowerCase(column, plan_.stages);
    };
    if (step.kind == WrittenStep::Kind::kLoadAll) {
      for (size_t column = 0; column < columns_.size(); ++column) restore_case(column);
      return std::exchange(loads_all_, true)
                 ? Status()
                 : AddColumn({.name = {}, .source = Source::kRest}).status();
    }
    for (Arguments args(step.words); !args.empty();) {
      const std::string_view source = WithoutAt(*args.Text(""));
      std::string_view name = source;
      if (args.Take("AS")) {
        KIWI_ASSIGN_OR_RETURN(name, args.Text("LOAD path AS name"));
      }
      if (const std::optional<size_t> known = FindNamed(name)) {
        columns_[*known].hidden = false;
        restore_case(*known);
      } else {
        KIWI_RETURN_IF_ERROR(Load(source, name, /*explicitly=*/true).status());
      }
    }
    return {};
  }

  Status ResolveGroup(const WrittenStep& step) {
    const auto find = [this](std::string_view name) {
      return FindColumn(WithoutAt(name), /*loads=*/true);
    };
    GroupStage group;
    std::vector<Column> made;
    std::optional<size_t> key_column;
    for (const std::string_view word : step.words) {
      if (!word.starts_with('@'))
        return Refusal("Bad arguments for GROUPBY: Unknown property `{0}`. Did you mean `@{0}`?",
                       word.substr(0, 64));
      KIWI_ASSIGN_OR_RETURN(group.keys.emplace_back(), find(word));
      made.push_back(
          {.name = std::string(WithoutAt(word)), .exact = columns_[group.keys.back()].exact});
    }
    for (; !steps_.empty() && steps_.front().kind == WrittenStep::Kind::kReduce;
         steps_.pop_front()) {
      const WrittenStep& reduce = steps_.front();
      KIWI_ASSIGN_OR_RETURN(const Reducer reducer,
                            ParseReducer(Keyword(reduce.text), reduce.words, find));
      group.reducers.push_back(reducer);
      if (reducer.by && !plan_.ranked && plan_.FirstBlocking() == plan_.stages.size()) {
        if (!key_column) key_column = AddHiddenKey();
        group.reducers.back().key = key_column;
      }
      std::string name = "__generated_alias" + std::string(reduce.text);
      for (size_t i = 0; i < reduce.words.size(); ++i)
        name.append(i == 0 ? "" : ",").append(WithoutAt(reduce.words[i]));
      made.push_back({.name = reduce.alias ? std::string(*reduce.alias) : AsciiLower(name),
                      .exact = reducer.selects() && columns_[reducer.column].exact});
    }
    EndSection();
    columns_.clear();
    grouped_ = plan_.stages.size();
    plan_.stages.emplace_back(std::move(group));
    for (Column& column : made) KIWI_RETURN_IF_ERROR(AddColumn(std::move(column)).status());
    return {};
  }

  Status ResolveArrangement(const WrittenStep& step) {
    ArrangeStage arrange = step.arrange;
    for (Arguments args(step.words); !args.empty();) {
      const std::string_view word = *args.Text("");
      if (!word.starts_with('@'))
        return Refusal("MISSING ASC or DESC after sort field ({})", word.substr(0, 64));
      KIWI_ASSIGN_OR_RETURN(const size_t column, FindColumn(WithoutAt(word), /*loads=*/true));
      arrange.keys.push_back({column, !args.Take("ASC") && args.Take("DESC")});
    }
    // Matches come in the order of their segments, which would make pages overlap.
    if (!grouped_ && !plan_.ranked) arrange.keys.push_back({.column = AddHiddenKey()});
    plan_.stages.emplace_back(std::move(arrange));
    return {};
  }

  // If the pipeline begins with a page that FT.SEARCH can find, only its documents are loaded.
  void PushDownPage() {
    const size_t blocking = plan_.FirstBlocking();
    auto* const arrange = blocking < plan_.stages.size()
                              ? std::get_if<ArrangeStage>(&plan_.stages[blocking])
                              : nullptr;
    Request& search = plan_.searches[0];
    if (arrange == nullptr || arrange->keys.size() > 2 || arrange->limit > kNeighboursMax ||
        arrange->offset > kNeighboursMax || search.query.distances.size() > 1)
      return;
    const ArrangeStage::Key key = arrange->keys[0];
    for (const Stage& stage : std::span(plan_.stages).first(blocking)) {
      const auto* const apply = std::get_if<ApplyStage>(&stage);
      if (apply == nullptr || apply->column == key.column) return;
    }
    const Column& column = plan_.loaded[key.column];
    if (arrange->keys.size() == 1 ? search.with_scores : column.source != Source::kIndex) return;
    if (arrange->keys.size() == 2) {
      search.sort = {.field = column.position, .descending = key.descending};
    } else {
      search.query.scored_clauses = 0;  // Without scores, the page is in the order of the keys.
    }
    search.limit = arrange->offset + arrange->limit;
    arrange->keys.clear();  // The hits are in order, and sorting a page again could move its rows.
    plan_.ranked = true;
  }

  // Tells the searches which fields to copy from the documents.
  Result<Plan> Finish() {
    std::vector<ReturnedField> returned;
    for (auto& [position, field] : fields_) {
      Column& column = plan_.loaded[position];
      if (plan_.ranked) column.source = Source::kDocument;  // A hit does not refer to its segment.
      if (column.source == Source::kDocument) returned.push_back(std::move(field));
    }
    for (Request& search : plan_.searches) {
      if (search.with_scores) KIWI_RETURN_IF_ERROR(ResolveScorer(&search));
      search.returned = returned;
      search.appends_document = loads_all_;
      search.marks_json_types = true;
      search.no_content = returned.empty() && !loads_all_;
    }
    return std::move(plan_);
  }

  const Schema& schema_;
  Arguments args_;
  Syntax syntax_;
  std::deque<WrittenStep> steps_;
  std::string_view vector_;        // The vector of FT.HYBRID, unless a parameter holds it.
  std::string_view filter_ = "*";  // The filter of that vector's search.
  size_t window_ = 20;

  Plan plan_;
  std::vector<Column> columns_;    // As of the step that is being resolved.
  std::optional<size_t> grouped_;  // The position of the last GroupStage so far.
  bool loads_all_ = false;
  std::set<size_t> unloaded_;  // The columns that a later LOAD must take from the documents.
  std::vector<std::pair<size_t, ReturnedField>> fields_;  // By their positions in Plan::loaded.
};

}  // namespace

size_t Plan::FirstBlocking() const {
  const auto blocks = [](const Stage& stage) {
    return std::holds_alternative<GroupStage>(stage) || std::holds_alternative<ArrangeStage>(stage);
  };
  return static_cast<size_t>(std::ranges::find_if(stages, blocks) - stages.begin());
}

Result<Plan> ParsePlan(PlanKind kind, const std::shared_ptr<const Schema>& schema,
                       std::span<const std::string_view> args, const ParseLimits& limits) {
  KIWI_RETURN_IF_ERROR(AdmitArguments(args, limits));
  PlanParser parser(schema, args, limits);
  if (kind == PlanKind::kHybrid) return parser.ParseHybrid();
  return kind == PlanKind::kTagValues ? parser.ParseTagValues() : parser.ParseAggregate();
}

}  // namespace kiwi::search
