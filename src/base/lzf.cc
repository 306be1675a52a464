#include "base/lzf.h"

#include <liblzf/lzf.h>

#include <utility>

namespace kiwi {

bool DecompressLzf(std::string_view block, size_t size, std::string* out) {
  if (size / kLzfGrowthMax > block.size()) return false;
  if (!std::in_range<unsigned>(block.size()) || !std::in_range<unsigned>(size)) return false;
  out->resize(size);
  // Handle empty input here, because liblzf would read one byte of an empty block, and its return
  // value of 0 for empty output could not be told apart from an error.
  if (block.empty() || size == 0) return block.empty() && size == 0;
  return lzf_decompress(block.data(), static_cast<unsigned>(block.size()), out->data(),
                        static_cast<unsigned>(size)) == size;
}

}  // namespace kiwi
