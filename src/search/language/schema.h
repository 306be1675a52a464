// The definition of an index: the arguments of FT.CREATE that follow the index's name.
//
// In all of search/language and search/index, the message of a Status is the complete error reply
// for a client, and any thread may call any function.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "keyspace/json/path.h"

namespace kiwi::search {

// These limits decide the result of FT.CREATE, so they are no options.
inline constexpr size_t kFieldsMax = 256;
inline constexpr size_t kDimensionsMax = 32'768;
inline constexpr size_t kEfRuntimeMax = 1'000'000;
inline constexpr size_t kDefinitionBytesMax = size_t{256} << 10;
// A parsed path takes up to 60 times the size of its text.
inline constexpr size_t kPathsBytesMax = size_t{32} << 10;

enum class FieldType : uint8_t { kTag, kNumeric, kGeo, kText, kVector };
enum class VectorType : uint8_t { kFloat32, kFloat64, kFloat16, kBfloat16, kInt8, kUint8 };
enum class Metric : uint8_t { kL2, kInnerProduct, kCosine };

// These return the keyword of FT.CREATE, such as "TAG" or "COSINE".
std::string_view NameOf(FieldType type);
std::string_view NameOf(VectorType type);
std::string_view NameOf(Metric metric);

struct VectorOptions {
  // Returns the size of a vector in a hash or a parameter.
  size_t blob_bytes() const;

  VectorType type = VectorType::kFloat32;  // An index holds the vectors of every type as floats.
  bool hnsw = false;                       // Otherwise FLAT.
  uint32_t dimensions = 0;
  Metric metric = Metric::kL2;
  uint32_t m = 16;
  uint32_t ef_construction = 200;
  uint32_t ef_runtime = 10;
  double epsilon = 0.01;
};

// Converts a vector as it is in a hash or a parameter. Returns false if it has the wrong size, or
// an element that is not finite as a float.
bool DecodeVector(const VectorOptions& options, std::string_view blob, std::vector<float>* vector);

struct Field {
  std::string identifier;          // The field of a hash, or the text of `path`.
  std::string name;                // The name in queries, which is the identifier without AS.
  std::optional<json::Path> path;  // Set for ON JSON.
  FieldType type = FieldType::kTag;

  bool sortable = false;
  bool unnormalized = false;  // UNF
  bool no_index = false;
  bool index_empty = false;
  bool index_missing = false;
  bool with_suffix_trie = false;  // Only reported, because suffix queries work on every field.

  char separator = ',';  // For TAG. The default of ON JSON is 0, which means none.
  bool case_sensitive = false;
  double weight = 1;  // For TEXT.
  bool no_stem = false;
  VectorOptions vector;
};

struct Schema {
  // Returns true if `key` has one of the prefixes.
  bool Covers(std::string_view key) const;
  // Returns the position in `fields` of the field with this name.
  std::optional<size_t> Find(std::string_view name) const;
  // `word` must be in lower case.
  bool IsStopword(std::string_view word) const;
  // Returns true if the field is sorted in lower case. In JSON, SORTABLE implies UNF.
  bool SortsInLowerCase(const Field& field) const {
    return !on_json && field.sortable && !field.unnormalized && !field.case_sensitive;
  }

  bool on_json = false;
  std::vector<std::string> prefixes;  // Never empty. Without PREFIX it holds "".
  std::string language = "english";
  double score = 1;
  // Sorted, and unset for the default list. Only ASCII letters are converted to lower case, because
  // a definition must not depend on the version of Unicode.
  std::optional<std::vector<std::string>> stopwords;
  std::vector<std::string> lower_stopwords;  // Sorted, and converted as words are. Not stored.
  std::vector<Field> fields;
};

// Parses the arguments of FT.CREATE after the name. The verdict and the stored form depend only on
// the arguments, and the time is linear in at most kDefinitionBytesMax, so apply may call this.
Result<std::shared_ptr<const Schema>> ParseSchema(std::span<const std::string_view> args);

// Returns canonical arguments, from which ParseSchema makes an equal schema. They are the stored
// form of a definition, so later releases must keep accepting them.
std::vector<std::string> PrintSchema(const Schema& schema);

}  // namespace kiwi::search
