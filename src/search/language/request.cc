#include "search/language/request.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/memory_account.h"
#include "keyspace/json/meter.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

constexpr size_t kReturnedArgsMax = 4'096;
constexpr size_t kReturnedBytesMax = size_t{256} << 10;
constexpr int64_t kTimeoutMsMax = 86'400'000;

constexpr std::string_view kUnsupportedSearchOptions[] = {
    "EXPANDER", "EXPLAINSCORE", "FORMAT", "NOSTOPWORDS", "PAYLOAD", "SUMMARIZE", "WITHPAYLOADS"};

// The options whose meaning depends on the query, which in turn depends on later options.
struct PendingOptions {
  Syntax syntax;
  std::vector<Clause> restrictions;  // A match must pass these too.
  std::optional<std::span<const std::string_view>> returned;
  std::string_view sort_name;
};

Status ParseParameters(Arguments& args, Parameters* parameters) {
  KIWI_ASSIGN_OR_RETURN(const auto list, args.List("PARAMS", 2 * kQueryClausesMax));
  if (!parameters->empty()) return Refusal("Multiple PARAMS are not allowed");
  if (list.size() % 2 != 0) return Refusal("Parameters must be specified in PARAM VALUE pairs");
  for (size_t i = 0; i < list.size(); i += 2) {
    if (!parameters->emplace(list[i], list[i + 1]).second) {
      return Refusal("Duplicate parameter `{}`", list[i].substr(0, 64));
    }
  }
  return {};
}

// Parses the values of FILTER or GEOFILTER as the clause that means the same.
Result<Clause> ParseRangeOption(const std::string& option, Arguments& args, const Schema& schema) {
  KIWI_ASSIGN_OR_RETURN(const std::string_view field, args.Text(option));
  const bool geo = option == "GEOFILTER";
  const std::optional<size_t> position = schema.Find(field);
  if (!position || schema.fields[*position].type != (geo ? FieldType::kGeo : FieldType::kNumeric))
    return Refusal("Bad arguments for {}: `{}` is no field of that type", option,
                   field.substr(0, 64));
  Syntax syntax;
  for (const std::string_view name : {"a", "b", "c", "d"}) {
    KIWI_ASSIGN_OR_RETURN(syntax.parameters[name], args.Text(option));
    if (!geo && name == "b") break;
  }
  const std::string text = QuoteField(field) + (geo ? ":[$a $b $c $d]" : ":[$a $b]");
  KIWI_ASSIGN_OR_RETURN(Query query, ParseQuery(schema, text, syntax));
  return std::move(query.filter);
}

Status ParseHighlight(Arguments& args, Highlight* highlight) {
  constexpr size_t kTagBytesMax = 256;
  for (;;) {
    if (args.Take("FIELDS")) {
      KIWI_ASSIGN_OR_RETURN(const auto fields, args.List("HIGHLIGHT", kFieldsMax));
      highlight->fields.assign(fields.begin(), fields.end());
    } else if (args.Take("TAGS")) {
      KIWI_ASSIGN_OR_RETURN(highlight->open, args.Text("HIGHLIGHT"));
      KIWI_ASSIGN_OR_RETURN(highlight->close, args.Text("HIGHLIGHT"));
      if (highlight->open.size() + highlight->close.size() > kTagBytesMax)
        return Refusal("The tags of HIGHLIGHT are limited to {} bytes", kTagBytesMax);
    } else {
      return {};
    }
  }
}

// Reads an option that narrows the matches. Returns false for any other option.
Result<bool> ParseRestriction(const std::string& option, Arguments& args, const Schema& schema,
                              PendingOptions* pending) {
  constexpr size_t kRestrictionsMax = 256;
  if (pending->restrictions.size() > kRestrictionsMax)
    return Refusal("A query is limited to {} filters", kRestrictionsMax);
  if (option == "FILTER" || option == "GEOFILTER") {
    KIWI_ASSIGN_OR_RETURN(pending->restrictions.emplace_back(),
                          ParseRangeOption(option, args, schema));
  } else if (option == "INKEYS") {
    KIWI_ASSIGN_OR_RETURN(const auto keys, args.List(option, kQueryClausesMax));
    std::erase_if(pending->restrictions,
                  [](const Clause& c) { return c.kind == Clause::Kind::kKeys; });
    Clause& any = pending->restrictions.emplace_back(Clause{.kind = Clause::Kind::kKeys});
    for (const std::string_view key : keys) any.children.push_back({.text = std::string(key)});
  } else if (option == "INFIELDS") {
    KIWI_ASSIGN_OR_RETURN(const auto names, args.List(option, kFieldsMax));
    pending->syntax.fields.clear();
    for (const std::string_view name : names)
      pending->syntax.fields.push_back(
          static_cast<uint16_t>(schema.Find(name).value_or(kFieldsMax)));
  } else if (option == "SLOP") {
    pending->syntax.slop.reset();
    if (args.Take("-1")) return true;
    KIWI_ASSIGN_OR_RETURN(pending->syntax.slop, args.Integer(option, 0, UINT32_MAX));
  } else if (option == "INORDER") {
    pending->syntax.in_order = true;
  } else {
    return false;
  }
  return true;
}

Status ParseSearchOption(Arguments& args, Request* request, PendingOptions* pending) {
  const std::string_view text = *args.Text("");
  const std::string option = Keyword(text);
  KIWI_ASSIGN_OR_RETURN(const bool shared,
                        ParseQueryOption(option, args, request, &pending->syntax));
  KIWI_ASSIGN_OR_RETURN(const bool narrows,
                        ParseRestriction(option, args, *request->schema, pending));
  if (shared || narrows) return {};
  if (option == "NOCONTENT") {
    request->no_content = true;
  } else if (option == "WITHSCORES") {
    request->with_scores = true;
  } else if (option == "WITHSORTKEYS") {
    request->with_sort_keys = true;
  } else if (option == "RETURN") {
    KIWI_ASSIGN_OR_RETURN(pending->returned, args.List(option, kReturnedArgsMax));
  } else if (option == "HIGHLIGHT") {
    if (request->schema->on_json) return Unsupported("HIGHLIGHT on JSON");
    return ParseHighlight(args, &request->highlight.emplace());
  } else if (option == "SORTBY") {
    KIWI_ASSIGN_OR_RETURN(pending->sort_name, args.Text(option));
    request->sort = {.field = std::nullopt, .descending = !args.Take("ASC") && args.Take("DESC")};
  } else if (option == "LIMIT") {
    KIWI_ASSIGN_OR_RETURN(request->offset, args.Integer(option, 0, kResultsEndMax));
    KIWI_ASSIGN_OR_RETURN(request->limit, args.Integer(option, 0, SIZE_MAX));
    if (request->limit > kResultsEndMax)
      return Refusal("LIMIT exceeds maximum of {}", kResultsEndMax);
    if (request->offset + request->limit > kResultsEndMax) {
      return Refusal("OFFSET exceeds maximum of {}", kResultsEndMax - request->limit);
    }
  } else if (std::ranges::binary_search(kUnsupportedSearchOptions, option)) {
    return Unsupported(option);
  } else {
    return Refusal("Unknown argument `{}`", text.substr(0, 64));
  }
  return {};
}

bool NamesDistance(const Query& query, std::string_view name) {
  return !query.distances.empty() && query.distances[0].name == name;
}

Status ParseReturned(Arguments args, const ParseLimits& limits, Request* request) {
  request->no_content |= args.empty();
  request->returned.emplace();
  std::set<std::string_view> names;
  size_t bytes = 0;
  while (!args.empty()) {
    const std::string_view source = *args.Text("");
    std::string_view name = source;
    if (args.Take("AS")) {
      if (args.empty()) return Refusal("RETURN path AS name - must be accompanied with NAME");
      name = *args.Text("");
    }
    bytes += source.size() + name.size();
    if (bytes > kReturnedBytesMax)
      return Refusal("RETURN is limited to {} bytes", kReturnedBytesMax);
    if (!names.insert(name).second) continue;
    if (request->schema->on_json)
      KIWI_RETURN_IF_ERROR(limits.Charge(kParsedBytesPerByte * source.size()));
    KIWI_RETURN_IF_ERROR(CheckPatterns(*request->schema, source, limits));
    if (NamesDistance(request->query, source)) {
      request->distance_names.emplace_back(name);
    } else if (auto field = ResolveReturned(request->schema, source, name)) {
      KIWI_RETURN_IF_ERROR(limits.Charge(field->identifier.size()));
      request->returned->push_back(std::move(*field));
    }
  }
  return {};
}

Status ResolveSort(std::string_view name, Request* request) {
  if (name.starts_with('@')) name.remove_prefix(1);
  if (NamesDistance(request->query, name)) return {};
  request->sort->field = request->schema->Find(name);
  if (!request->sort->field) {
    return Refusal("Property `{}` not loaded nor in schema", name.substr(0, 64));
  }
  const Field& field = request->schema->fields[*request->sort->field];
  if (field.type == FieldType::kGeo && !field.sortable)
    return Unsupported("SORTBY a GEO field without SORTABLE");
  return field.type == FieldType::kVector ? Unsupported("SORTBY a VECTOR field") : Status();
}

}  // namespace

size_t Request::depth() const {
  if (limit == 0) return 0;
  if (!query.nearest) return offset + limit;
  return keeps_order() ? std::min(query.nearest->k, offset + limit) : query.nearest->k;
}

bool Request::keeps_order() const {
  return !query.nearest || !sort || (!sort->field && !sort->descending);
}

Status CheckPatterns(const Schema& schema, std::string_view source, const ParseLimits& limits) {
  if (!schema.on_json || !source.starts_with('$') || !json::MayHavePattern(source)) return {};
  memory::Reservation reservation(memory::Use::kQueries);
  json::Meter meter(/*work=*/20'000'000, json::Meter::kBytesMax);
  meter.set_patterns(json::Patterns::kAllowed);
  meter.ReserveFrom(&reservation);
  const Result<json::Path> path = json::Path::Parse(source, meter);
  if (meter.refused()) return QueryLacksMemory();
  return limits.expired && limits.expired(limits.timeout_ms) ? QueryTimedOut() : path.status();
}

std::optional<ReturnedField> ResolveReturned(const std::shared_ptr<const Schema>& schema,
                                             std::string_view source, std::string_view name) {
  ReturnedField returned{std::string(name), std::string(source), nullptr};
  if (const std::optional<size_t> position = schema->Find(source)) {
    const Field& field = schema->fields[*position];
    returned.identifier = field.identifier;
    if (field.path) returned.path = {schema, &*field.path};
  } else if (schema->on_json) {
    if (!source.starts_with('$')) return std::nullopt;
    json::Meter meter = json::Meter::Unlimited();  // kReturnedBytesMax bounds the work.
    meter.set_patterns(json::Patterns::kAllowed);
    Result<json::Path> path = json::Path::Parse(source, meter);
    if (!path) return std::nullopt;
    returned.path = std::make_shared<const json::Path>(std::move(*path));
  }
  return returned;
}

Status AdmitArguments(std::span<const std::string_view> args, const ParseLimits& limits) {
  // With shards, each gets a copy of the arguments, even of those that have no effect.
  size_t bytes = 0;
  for (const std::string_view argument : args) bytes += argument.size();
  if (bytes <= kQueryBytesMax) return limits.Hold(bytes + 2 * sizeof(Clause) * args.size());
  return Refusal("A query with its options is limited to {} bytes", kQueryBytesMax);
}

Result<bool> ParseQueryOption(const std::string& option, Arguments& args, Request* request,
                              Syntax* syntax) {
  if (option == "VERBATIM") {
    syntax->verbatim = true;
  } else if (option == "SCORER") {
    KIWI_ASSIGN_OR_RETURN(const std::string_view scorer, args.Text(option));
    request->scorer = Keyword(scorer);
  } else if (option == "LANGUAGE") {
    KIWI_ASSIGN_OR_RETURN(const std::string_view language, args.Text(option));
    syntax->language = AsciiLower(Keyword(language));
    if (!IsLanguage(syntax->language)) return Unsupported("LANGUAGE " + syntax->language);
  } else if (option == "PARAMS") {
    KIWI_RETURN_IF_ERROR(ParseParameters(args, &syntax->parameters));
  } else if (option == "TIMEOUT") {
    KIWI_ASSIGN_OR_RETURN(const size_t ms, args.Integer(option, 0, INT64_MAX));
    request->timeout_ms = ms == 0 ? kTimeoutMsMax : std::min<int64_t>(ms, kTimeoutMsMax);
    syntax->limits.timeout_ms = request->timeout_ms;
  } else if (option == "DIALECT") {
    KIWI_ASSIGN_OR_RETURN(syntax->dialect, args.Integer(option, 1, 4));
    request->all_json_matches = syntax->dialect >= 3;
  } else {
    return option == "WITHCOUNT" || option == "WITHOUTCOUNT";  // The total is always exact.
  }
  return true;
}

Status ResolveScorer(Request* request) {
  if (request->scorer == "BM25") {
    request->scoring = Scoring::kLegacyBm25;
  } else if (request->scorer == "TFIDF") {
    request->scoring = Scoring::kTfIdf;
  } else if (request->scorer != "BM25STD") {
    return Unsupported("SCORER " + request->scorer);
  }
  return {};
}

Status SetQuery(std::string_view text, const Syntax& syntax, Request* request) {
  KIWI_ASSIGN_OR_RETURN(request->query, ParseQuery(*request->schema, text, syntax));
  for (const YieldedDistance& distance : request->query.distances) {
    if (request->schema->Find(distance.name))
      return Refusal("Property `{}` already exists in schema", distance.name);
    if (distance.name.size() > kReturnedBytesMax) return Refusal("The distance's name is too long");
  }
  return {};
}

Result<Request> ParseRequest(std::shared_ptr<const Schema> schema,
                             std::span<const std::string_view> arguments,
                             const ParseLimits& limits) {
  KIWI_RETURN_IF_ERROR(AdmitArguments(arguments, limits));
  Request request;
  request.schema = std::move(schema);
  Arguments args(arguments);
  KIWI_ASSIGN_OR_RETURN(const std::string_view text, args.Text("the query"));
  PendingOptions pending;
  pending.syntax.limits = limits;
  while (!args.empty()) KIWI_RETURN_IF_ERROR(ParseSearchOption(args, &request, &pending));
  KIWI_RETURN_IF_ERROR(SetQuery(text, pending.syntax, &request));

  Query& query = request.query;
  if (query.distances.size() > 1) return Unsupported("More than one distance in FT.SEARCH");
  if (!pending.restrictions.empty()) {
    pending.restrictions.insert(pending.restrictions.begin(), std::move(query.filter));
    query.filter = {.kind = Clause::Kind::kAnd, .children = std::move(pending.restrictions)};
  }
  if (request.with_scores || (!request.sort && !query.nearest && request.limit != 0))
    KIWI_RETURN_IF_ERROR(ResolveScorer(&request));
  if (request.sort) KIWI_RETURN_IF_ERROR(ResolveSort(pending.sort_name, &request));
  if (pending.returned) {
    KIWI_RETURN_IF_ERROR(
        ParseReturned(Arguments(*pending.returned), pending.syntax.limits, &request));
  } else if (!query.distances.empty()) {
    request.distance_names.push_back(query.distances[0].name);
  }
  return request;
}

}  // namespace kiwi::search
