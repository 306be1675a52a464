#include "search/language/schema.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <bit>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <functional>
#include <initializer_list>
#include <limits>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/text.h"
#include "keyspace/json/meter.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

constexpr size_t kPrefixesMax = 1'024;
constexpr size_t kStopwordsMax = 8'192;

constexpr std::string_view kTypeNames[] = {"TAG", "NUMERIC", "GEO", "TEXT", "VECTOR"};
constexpr std::string_view kVectorTypeNames[] = {"FLOAT32",  "FLOAT64", "FLOAT16",
                                                 "BFLOAT16", "INT8",    "UINT8"};
constexpr size_t kVectorTypeBytes[] = {4, 8, 2, 2, 1, 1};
constexpr std::string_view kMetricNames[] = {"L2", "IP", "COSINE"};
constexpr std::string_view kDefaultStopwords[] = {
    "a",   "an",    "and",  "are",   "as",    "at",   "be",   "but", "by",  "for",  "if",
    "in",  "into",  "is",   "it",    "no",    "not",  "of",   "on",  "or",  "such", "that",
    "the", "their", "then", "there", "these", "they", "this", "to",  "was", "will", "with"};
constexpr std::string_view kUnsupportedIndexOptions[] = {
    "FILTER",        "INDEXALL",    "LANGUAGE_FIELD",  "NOFIELDS",
    "PAYLOAD_FIELD", "SCORE_FIELD", "SKIPINITIALSCAN", "TEMPORARY"};
// These options only save memory in RediSearch, or reserve room for FT.ALTER.
constexpr std::string_view kIgnoredIndexOptions[] = {"MAXTEXTFIELDS", "NOFREQS", "NOHL",
                                                     "NOOFFSETS"};

constexpr unsigned TypeBit(FieldType type) { return 1u << static_cast<unsigned>(type); }
constexpr unsigned kStringTypes = TypeBit(FieldType::kTag) | TypeBit(FieldType::kText);
constexpr unsigned kScalarTypes = ~TypeBit(FieldType::kVector);

struct FieldFlag {
  std::string_view keyword;
  bool Field::* member;
  unsigned types;
};
constexpr FieldFlag kFieldFlags[] = {
    {"NOSTEM", &Field::no_stem, TypeBit(FieldType::kText)},
    {"CASESENSITIVE", &Field::case_sensitive, TypeBit(FieldType::kTag)},
    {"WITHSUFFIXTRIE", &Field::with_suffix_trie, kStringTypes},
    {"INDEXEMPTY", &Field::index_empty, kStringTypes},
    {"INDEXMISSING", &Field::index_missing, ~0u},
    {"SORTABLE", &Field::sortable, kScalarTypes},
    {"UNF", &Field::unnormalized, kScalarTypes},
    {"NOINDEX", &Field::no_index, kScalarTypes},
};

char DefaultSeparator(const Schema& schema) { return schema.on_json ? '\0' : ','; }

std::optional<size_t> PositionOf(std::span<const std::string_view> names, std::string_view name) {
  const auto found = std::ranges::find(names, name);
  if (found == names.end()) return std::nullopt;
  return static_cast<size_t>(found - names.begin());
}

template <typename Args>
Status CheckDefinitionSize(const Args& args) {
  size_t bytes = 0;
  for (const auto& arg : args) {
    bytes += arg.size() + 1;
    if (bytes > kDefinitionBytesMax) {
      return Refusal("The definition of an index is limited to {} bytes", kDefinitionBytesMax);
    }
  }
  return {};
}

Status ParseVectorOption(const std::string& option, Arguments& args, VectorOptions* vector) {
  if (option == "TYPE") {
    KIWI_ASSIGN_OR_RETURN(const std::string_view type, args.Text(option));
    const std::optional<size_t> known = PositionOf(kVectorTypeNames, Keyword(type));
    if (!known) return Unsupported("Vector type " + Keyword(type));
    vector->type = static_cast<VectorType>(*known);
  } else if (option == "DIM") {
    KIWI_ASSIGN_OR_RETURN(vector->dimensions, args.Integer(option, 1, kDimensionsMax));
  } else if (option == "DISTANCE_METRIC") {
    KIWI_ASSIGN_OR_RETURN(const std::string_view name, args.Text(option));
    const std::optional<size_t> metric = PositionOf(kMetricNames, Keyword(name));
    if (!metric) return Unsupported("Distance metric " + Keyword(name));
    vector->metric = static_cast<Metric>(*metric);
  } else if (option == "INITIAL_CAP" || option == "BLOCK_SIZE") {
    return args.Integer(option, 0, SIZE_MAX).status();  // Segments have exactly the size they need.
  } else if (vector->hnsw && option == "M") {
    KIWI_ASSIGN_OR_RETURN(vector->m, args.Integer(option, 2, 512));
  } else if (vector->hnsw && option == "EF_CONSTRUCTION") {
    KIWI_ASSIGN_OR_RETURN(vector->ef_construction, args.Integer(option, 1, 4'096));
  } else if (vector->hnsw && option == "EF_RUNTIME") {
    KIWI_ASSIGN_OR_RETURN(vector->ef_runtime, args.Integer(option, 1, kEfRuntimeMax));
  } else if (vector->hnsw && option == "EPSILON") {
    KIWI_ASSIGN_OR_RETURN(vector->epsilon, args.Number(option, 1e9));
  } else {
    return Refusal("Bad arguments for algorithm {}: {}", vector->hnsw ? "HNSW" : "FLAT", option);
  }
  return {};
}

Status ParseVectorOptions(Arguments& args, VectorOptions* vector) {
  KIWI_ASSIGN_OR_RETURN(const std::string_view name, args.Text("vector similarity algorithm"));
  const std::string algorithm = Keyword(name);
  vector->hnsw = algorithm == "HNSW";
  if (!vector->hnsw && algorithm != "FLAT") return Unsupported("Vector algorithm " + algorithm);
  KIWI_ASSIGN_OR_RETURN(const auto list, args.List("vector similarity number of parameters", 64));
  std::vector<std::string_view> missing = {"TYPE", "DIM", "DISTANCE_METRIC"};
  for (Arguments options(list); !options.empty();) {
    const std::string option = Keyword(*options.Text(""));
    KIWI_RETURN_IF_ERROR(ParseVectorOption(option, options, vector));
    std::erase(missing, option);
  }
  if (missing.empty()) return {};
  return Refusal(
      "Missing mandatory parameter: cannot create {} index without specifying {} argument",
      algorithm, missing[0]);
}

// Reads options up to the first argument that is none, which begins the next field.
Status ParseFieldOptions(Arguments& args, Field* field) {
  for (;;) {
    const auto* const flag = std::ranges::find_if(kFieldFlags, [&](const FieldFlag& candidate) {
      return (candidate.types & TypeBit(field->type)) != 0 && args.Take(candidate.keyword);
    });
    if (flag != std::end(kFieldFlags)) {
      field->*flag->member = true;
    } else if (field->type == FieldType::kTag && args.Take("SEPARATOR")) {
      KIWI_ASSIGN_OR_RETURN(const std::string_view separator, args.Text("SEPARATOR"));
      if (separator.size() != 1) {
        return Refusal("Tag separator must be a single character. Got `{}`", separator);
      }
      field->separator = separator[0];
    } else if (field->type == FieldType::kText && args.Take("WEIGHT")) {
      KIWI_ASSIGN_OR_RETURN(field->weight, args.Number("weight", kWeightMax));
    } else if (field->type == FieldType::kText && args.Take("PHONETIC")) {
      return Unsupported("PHONETIC");
    } else {
      return {};
    }
  }
}

Result<Field> ParseField(const Schema& schema, Arguments& args) {
  Field field;
  field.separator = DefaultSeparator(schema);
  field.name = field.identifier = *args.Text("");
  if (args.Take("AS")) {
    KIWI_ASSIGN_OR_RETURN(field.name, args.Text("AS"));
  }
  if (schema.Find(field.name)) return Refusal("Duplicate field in schema - {}", field.name);
  if (args.empty()) return Refusal("Field `{}` does not have a type", field.name);
  if (args.Take("GEOSHAPE")) return Unsupported("GEOSHAPE");
  const std::optional<size_t> type = PositionOf(kTypeNames, Keyword(*args.Text("")));
  if (!type) return Refusal("Invalid field type for field `{}`", field.name);
  field.type = static_cast<FieldType>(*type);
  if (field.type == FieldType::kVector)
    KIWI_RETURN_IF_ERROR(ParseVectorOptions(args, &field.vector));
  KIWI_RETURN_IF_ERROR(ParseFieldOptions(args, &field));
  if (schema.on_json) {
    size_t bytes = field.identifier.size();
    for (const Field& other : schema.fields) bytes += other.identifier.size();
    if (bytes > kPathsBytesMax)
      return Refusal("The paths of an index are limited to {} bytes", kPathsBytesMax);
    json::Meter meter = json::Meter::Unlimited();
    Result<json::Path> path = json::Path::Parse(field.identifier, meter);
    if (!path) {
      return Refusal("Invalid JSONPath '{}' in attribute '{}'", field.identifier, field.name);
    }
    field.path = std::move(*path);
  }
  return field;
}

Status ParseIndexOption(Arguments& args, Schema* schema) {
  const std::string_view text = *args.Text("");
  const std::string option = Keyword(text);
  if (option == "ON") {
    schema->on_json = args.Take("JSON");
    if (!schema->on_json && !args.Take("HASH")) return Refusal("Invalid rule type");
  } else if (option == "PREFIX") {
    KIWI_ASSIGN_OR_RETURN(const auto prefixes, args.List(option, kPrefixesMax));
    schema->prefixes.assign(prefixes.begin(), prefixes.end());
  } else if (option == "LANGUAGE") {
    KIWI_ASSIGN_OR_RETURN(const std::string_view language, args.Text(option));
    schema->language = AsciiLower(language);
    if (!IsLanguage(schema->language)) return Unsupported("LANGUAGE " + schema->language);
  } else if (option == "SCORE") {
    KIWI_ASSIGN_OR_RETURN(schema->score, args.Number(option, 1));
  } else if (option == "STOPWORDS") {
    KIWI_ASSIGN_OR_RETURN(const auto list, args.List(option, kStopwordsMax));
    std::vector<std::string>& words = schema->stopwords.emplace(list.begin(), list.end());
    for (std::string& word : words) word = AsciiLower(word);
    std::ranges::sort(words);
    schema->lower_stopwords = words;
    for (std::string& word : schema->lower_stopwords) ToLowerCase(&word);
    std::ranges::sort(schema->lower_stopwords);
  } else if (PositionOf(kUnsupportedIndexOptions, option)) {
    return Unsupported(option);
  } else if (!PositionOf(kIgnoredIndexOptions, option)) {
    return Refusal("Unknown argument `{}`", text);
  }
  return {};
}

void PrintField(const Schema& schema, const Field& field, std::vector<std::string>* args) {
  const auto add = [&](const auto&... values) { (args->push_back(fmt::to_string(values)), ...); };
  add(field.identifier, "AS", field.name, NameOf(field.type));
  if (field.type == FieldType::kVector) {
    const VectorOptions& vector = field.vector;
    add(vector.hnsw ? "HNSW" : "FLAT", vector.hnsw ? 14 : 6, "TYPE", NameOf(vector.type), "DIM",
        vector.dimensions, "DISTANCE_METRIC", NameOf(vector.metric));
    if (vector.hnsw) {
      add("M", vector.m, "EF_CONSTRUCTION", vector.ef_construction, "EF_RUNTIME", vector.ef_runtime,
          "EPSILON", vector.epsilon);
    }
  }
  if (field.separator != DefaultSeparator(schema)) add("SEPARATOR", field.separator);
  if (field.weight != 1) add("WEIGHT", field.weight);
  for (const FieldFlag& flag : kFieldFlags) {
    if (field.*flag.member) add(flag.keyword);
  }
}

float HalfToFloat(uint16_t bits) {
  const int exponent = bits >> 10 & 0x1f;
  const int fraction = bits & 0x3ff;
  if (exponent == 0x1f) return std::numeric_limits<float>::infinity();
  const float magnitude = std::ldexp(
      static_cast<float>(exponent == 0 ? 2 * fraction : 0x400 + fraction), exponent - 25);
  return bits >> 15 != 0 ? -magnitude : magnitude;
}

template <typename Element>
void ConvertElements(std::string_view blob, std::vector<float>* vector, auto convert) {
  for (size_t i = 0; i < vector->size(); ++i) {
    Element element;
    std::memcpy(&element, blob.data() + i * sizeof element, sizeof element);
    (*vector)[i] = static_cast<float>(convert(element));
  }
}

}  // namespace

size_t VectorOptions::blob_bytes() const {
  return dimensions * kVectorTypeBytes[static_cast<size_t>(type)];
}

bool DecodeVector(const VectorOptions& options, std::string_view blob, std::vector<float>* vector) {
  if (blob.size() != options.blob_bytes()) return false;
  vector->resize(options.dimensions);
  switch (options.type) {
    case VectorType::kFloat32:
      ConvertElements<float>(blob, vector, std::identity());
      break;
    case VectorType::kFloat64:
      ConvertElements<double>(blob, vector, [](double x) {
        return std::abs(x) <= std::numeric_limits<float>::max()
                   ? x
                   : std::numeric_limits<double>::infinity();
      });
      break;
    case VectorType::kFloat16:
      ConvertElements<uint16_t>(blob, vector, HalfToFloat);
      break;
    case VectorType::kBfloat16:
      ConvertElements<uint16_t>(blob, vector,
                                [](uint32_t bits) { return std::bit_cast<float>(bits << 16); });
      break;
    case VectorType::kInt8:
      ConvertElements<int8_t>(blob, vector, std::identity());
      break;
    case VectorType::kUint8:
      ConvertElements<uint8_t>(blob, vector, std::identity());
      break;
  }
  return std::ranges::all_of(*vector, [](float x) { return std::isfinite(x); });
}

std::string_view NameOf(VectorType type) { return kVectorTypeNames[static_cast<size_t>(type)]; }
std::string_view NameOf(FieldType type) { return kTypeNames[static_cast<size_t>(type)]; }
std::string_view NameOf(Metric metric) { return kMetricNames[static_cast<size_t>(metric)]; }

bool Schema::Covers(std::string_view key) const {
  return std::ranges::any_of(prefixes, [&](const std::string& p) { return key.starts_with(p); });
}

std::optional<size_t> Schema::Find(std::string_view name) const {
  const auto found = std::ranges::find(fields, name, &Field::name);
  if (found == fields.end()) return std::nullopt;
  return static_cast<size_t>(found - fields.begin());
}

bool Schema::IsStopword(std::string_view word) const {
  if (stopwords) return std::binary_search(lower_stopwords.begin(), lower_stopwords.end(), word);
  return word.size() <= 5 && std::ranges::binary_search(kDefaultStopwords, word);
}

Result<std::shared_ptr<const Schema>> ParseSchema(std::span<const std::string_view> arguments) {
  KIWI_RETURN_IF_ERROR(CheckDefinitionSize(arguments));
  Schema schema;
  Arguments args(arguments);
  while (!args.Take("SCHEMA")) {
    if (args.empty()) return Refusal("No schema found");
    KIWI_RETURN_IF_ERROR(ParseIndexOption(args, &schema));
  }
  if (schema.prefixes.empty()) schema.prefixes.emplace_back();
  if (args.empty()) return Refusal("Fields arguments are missing");
  while (!args.empty()) {
    if (schema.fields.size() == kFieldsMax) {
      return Refusal("Schema is limited to {} fields", kFieldsMax);
    }
    KIWI_ASSIGN_OR_RETURN(Field field, ParseField(schema, args));
    schema.fields.push_back(std::move(field));
  }
  KIWI_RETURN_IF_ERROR(CheckDefinitionSize(PrintSchema(schema)));  // It must parse again.
  return std::make_shared<const Schema>(std::move(schema));
}

std::vector<std::string> PrintSchema(const Schema& schema) {
  std::vector<std::string> args = {"ON",       schema.on_json ? "JSON" : "HASH",
                                   "LANGUAGE", schema.language,
                                   "SCORE",    fmt::to_string(schema.score)};
  const auto add_list = [&](const char* option, const std::vector<std::string>& list) {
    args.insert(args.end(), {option, std::to_string(list.size())});
    args.insert(args.end(), list.begin(), list.end());
  };
  add_list("PREFIX", schema.prefixes);
  if (schema.stopwords) add_list("STOPWORDS", *schema.stopwords);
  args.emplace_back("SCHEMA");
  for (const Field& field : schema.fields) PrintField(schema, field, &args);
  return args;
}

}  // namespace kiwi::search
