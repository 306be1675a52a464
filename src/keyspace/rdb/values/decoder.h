// Decodes and validates values for RESTORE. The functions accept any bytes and run on any thread.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "keyspace/object.h"
#include "keyspace/types/stream.h"

namespace kiwi::rdb {

// Only the struct member that corresponds to `type` is filled. Collections other than streams are
// never empty, and have no duplicate members or fields.
struct DecodedValue {
  keyspace::Type type = keyspace::Type::kString;
  std::vector<std::string> elements;  // Lists and sets have elements; a string has exactly one.
  std::vector<std::pair<std::string, std::string>> fields;
  // Unix times or kNoExpiry, in the order of `fields`. If this vector is shorter, the remaining
  // fields do not expire.
  std::vector<int64_t> field_expiries;
  std::vector<std::pair<std::string, double>> scores;
  keyspace::Stream stream;  // The times in its consumer groups are Unix times.
  std::string document;     // In the packed form.
};

// Decodes the body of a DUMP payload into *value, which must be newly constructed. Returns false if
// the body is invalid. `bytes_left` is an optional memory budget: decompressed strings and unpacked
// elements are charged to it, and decoding fails as soon as it becomes negative.
bool DecodeValue(std::string_view body, DecodedValue* value, int64_t* bytes_left = nullptr);

// Unpacking a block, such as a listpack, multiplies its memory by at most this factor.
inline constexpr int64_t kUnpackGrowthMax = 16;

// Returns an upper bound on the memory that the payload's value will use after RESTORE. The payload
// is neither verified nor decompressed.
uint64_t RestoredBytesMax(std::string_view payload);

}  // namespace kiwi::rdb
