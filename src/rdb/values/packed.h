// Reads and writes Redis's listpack with its frame, and reads its predecessor, the ziplist: blocks of strings
// and integers, as RDB files and DUMP payloads hold small collections. keyspace/types/listpack.h has the elements.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace kiwi::commands {

// Finds the elements of a block, and how many they are said to be. False: the frame is damaged.
bool OpenListpack(std::string_view block, std::string_view* elements, uint16_t* count);

// A value in small collections' form may unpack to so many elements: a few bytes of a payload can stand for
// millions of them.
inline constexpr size_t kUnpackedElementsMax = size_t{1} << 26;

// Integers become their digits. False: the block is damaged or cut short, or there are too many elements.
bool DecodeListpack(std::string_view block, std::vector<std::string>* elements);
// The same of its predecessor, the ziplist.
bool DecodeZiplist(std::string_view block, std::vector<std::string>* elements);

class ListpackWriter {
 public:
  void Add(std::string_view text);
  size_t count() const { return count_; }
  size_t bytes() const { return elements_.size(); }
  // Returns the block, and begins another.
  std::string Take();

 private:
  std::string elements_;
  size_t count_ = 0;
};

}  // namespace kiwi::commands
