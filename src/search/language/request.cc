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

#include "keyspace/json/meter.h"
#include "search/language/arguments.h"

namespace kiwi::search {
namespace {

constexpr size_t kReturnedArgsMax = 4'096;
constexpr size_t kReturnedBytesMax = size_t{256} << 10;
constexpr int64_t kTimeoutMsMax = 86'400'000;

constexpr std::string_view kUnsupportedSearchOptions[] = {
    "EXPANDER",    "EXPLAINSCORE", "FILTER", "FORMAT",    "GEOFILTER",
    "HIGHLIGHT",   "INFIELDS",     "INKEYS", "INORDER",   "LANGUAGE",
    "NOSTOPWORDS", "PAYLOAD",      "SLOP",   "SUMMARIZE", "WITHPAYLOADS"};

// The options whose meaning depends on the query, which in turn depends on later options.
struct PendingOptions {
  Parameters parameters;
  bool verbatim = false;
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

Status ParseSearchOption(Arguments& args, Request* request, PendingOptions* pending) {
  const std::string_view text = *args.Text("");
  const std::string option = Keyword(text);
  if (option == "NOCONTENT") {
    request->no_content = true;
  } else if (option == "VERBATIM") {
    pending->verbatim = true;
  } else if (option == "WITHSCORES") {
    request->with_scores = true;
  } else if (option == "WITHSORTKEYS") {
    request->with_sort_keys = true;
  } else if (option == "SCORER") {
    KIWI_ASSIGN_OR_RETURN(const std::string_view scorer, args.Text(option));
    if (Keyword(scorer) != "BM25STD") return Unsupported("SCORER " + Keyword(scorer));
  } else if (option == "RETURN") {
    KIWI_ASSIGN_OR_RETURN(pending->returned, args.List(option, kReturnedArgsMax));
  } else if (option == "SORTBY") {
    KIWI_ASSIGN_OR_RETURN(pending->sort_name, args.Text(option));
    request->sort = {.field = std::nullopt, .descending = !args.Take("ASC") && args.Take("DESC")};
  } else if (option == "LIMIT") {
    KIWI_ASSIGN_OR_RETURN(request->offset, args.Integer(option, 0, kResultsEndMax));
    KIWI_ASSIGN_OR_RETURN(request->limit, args.Integer(option, 0, SIZE_MAX));
    if (request->limit > kResultsMax) return Refusal("LIMIT exceeds maximum of {}", kResultsMax);
    if (request->offset + request->limit > kResultsEndMax) {
      return Refusal("OFFSET exceeds maximum of {}", kResultsEndMax - request->limit);
    }
  } else if (option == "PARAMS") {
    return ParseParameters(args, &pending->parameters);
  } else if (option == "TIMEOUT") {
    KIWI_ASSIGN_OR_RETURN(const size_t ms, args.Integer(option, 0, INT64_MAX));
    request->timeout_ms = ms == 0 ? kTimeoutMsMax : std::min<int64_t>(ms, kTimeoutMsMax);
  } else if (option == "DIALECT") {
    KIWI_ASSIGN_OR_RETURN(const size_t dialect, args.Integer(option, 1, 4));
    if (dialect > 2) return Unsupported("DIALECT " + std::to_string(dialect));
  } else if (std::ranges::binary_search(kUnsupportedSearchOptions, option)) {
    return Unsupported(option);
  } else if (option != "WITHCOUNT") {  // The total is always exact.
    return Refusal("Unknown argument `{}`", text.substr(0, 64));
  }
  return {};
}

// Returns nullopt if `source` cannot name anything in a document.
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
    Result<json::Path> path = json::Path::Parse(source, meter);
    if (!path) return std::nullopt;
    returned.path = std::make_shared<const json::Path>(std::move(*path));
  }
  return returned;
}

Status ParseReturned(Arguments args, Request* request) {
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
    if (request->query.distance && source == request->query.distance_name) {
      request->distance_names.emplace_back(name);
    } else if (auto field = ResolveReturned(request->schema, source, name)) {
      request->returned->push_back(std::move(*field));
    }
  }
  return {};
}

Status ResolveSort(std::string_view name, Request* request) {
  if (name.starts_with('@')) name.remove_prefix(1);
  if (request->query.distance && name == request->query.distance_name) return {};
  request->sort->field = request->schema->Find(name);
  if (!request->sort->field) {
    return Refusal("Property `{}` not loaded nor in schema", name.substr(0, 64));
  }
  const FieldType type = request->schema->fields[*request->sort->field].type;
  if (type != FieldType::kGeo && type != FieldType::kVector) return {};
  return Unsupported(fmt::format("SORTBY a {} field", NameOf(type)));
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

Result<Request> ParseRequest(std::shared_ptr<const Schema> schema,
                             std::span<const std::string_view> arguments) {
  // With shards, each gets a copy of the arguments, even of those that have no effect.
  size_t bytes = 0;
  for (const std::string_view argument : arguments) bytes += argument.size();
  if (bytes > kQueryBytesMax)
    return Refusal("A query with its options is limited to {} bytes", kQueryBytesMax);
  Request request;
  request.schema = std::move(schema);
  Arguments args(arguments);
  KIWI_ASSIGN_OR_RETURN(const std::string_view text, args.Text("the query"));
  PendingOptions pending;
  while (!args.empty()) KIWI_RETURN_IF_ERROR(ParseSearchOption(args, &request, &pending));
  KIWI_ASSIGN_OR_RETURN(request.query,
                        ParseQuery(*request.schema, text, pending.parameters, pending.verbatim));

  const Query& query = request.query;
  if (query.distance && request.schema->Find(query.distance_name)) {
    return Refusal("Property `{}` already exists in schema", query.distance_name);
  }
  if (query.distance_name.size() > kReturnedBytesMax)
    return Refusal("The distance's name is too long");
  if (request.sort) KIWI_RETURN_IF_ERROR(ResolveSort(pending.sort_name, &request));
  if (pending.returned) {
    KIWI_RETURN_IF_ERROR(ParseReturned(Arguments(*pending.returned), &request));
  } else if (query.distance) {
    request.distance_names.push_back(query.distance_name);
  }
  return request;
}

}  // namespace kiwi::search
