// Unpacks the blocks in which Redis stores small collections, and adds or strips a listpack's
// header and end byte. The elements inside a listpack are encoded by keyspace/types/listpack.h.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/rdb/format/value_parser.h"

namespace kiwi::rdb {

// A few compressed bytes can expand to millions of elements, so unpacking stops at this number.
inline constexpr size_t kUnpackedElementsMax = size_t{1} << 26;
// The value that a listpack or ziplist header stores as its element count when the real count is
// unknown or too large.
inline constexpr uint16_t kCountUnknown = 0xffff;

// Appends the elements of `block` to *elements, formatting integers as decimal strings. Returns
// false if the block is damaged or *elements would exceed kUnpackedElementsMax.
bool Unpack(Packing packing, std::string_view block, std::vector<std::string>* elements);

// Strips a listpack's header and end byte. Sets *elements to the encoded elements, and *count to
// the count in the header. Returns false if the header or the end byte is wrong.
bool OpenListpack(std::string_view block, std::string_view* elements, uint16_t* count);
// Appends an RDB string that holds a listpack of `count` encoded elements.
void PutListpack(std::string* out, std::string_view elements, size_t count);

}  // namespace kiwi::rdb
