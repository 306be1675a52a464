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

// Only the member that belongs to `type` is filled. Collections other than streams are not empty,
// and members and fields are unique.
struct DecodedValue {
  keyspace::Type type = keyspace::Type::kString;
  std::vector<std::string> elements;  // Lists and sets have elements; a string has exactly one.
  std::vector<std::pair<std::string, std::string>> fields;
  // Unix times or kNoExpiry, in the order of `fields`. If this vector is shorter, the remaining
  // fields do not expire.
  std::vector<int64_t> field_expiries;
  std::vector<std::pair<std::string, double>> scores;
  keyspace::Stream stream;  // The times in its consumer groups are Unix times.
};

// Decodes the body of a DUMP payload into a fresh *value. Returns false if the body is invalid.
// Subtracts the memory of decompressed strings and unpacked elements from *bytes_left, if given,
// and returns false as soon as *bytes_left is negative.
bool DecodeValue(std::string_view body, DecodedValue* value, int64_t* bytes_left = nullptr);

// Unpacking a block, such as a listpack, multiplies its memory by at most this factor.
inline constexpr int64_t kUnpackGrowthMax = 16;

// Returns an upper bound on the memory that the payload's value takes once it is stored. The
// payload is neither verified nor decompressed.
uint64_t RestoredBytesMax(std::string_view payload);

}  // namespace kiwi::rdb
