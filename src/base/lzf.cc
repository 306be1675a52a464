#include "base/lzf.h"

#include <liblzf/lzf.h>

#include <utility>

namespace kiwi {

bool DecompressLzf(std::string_view block, size_t size, std::string* out) {
  if (size / kLzfGrowthMax > block.size()) return false;
  if (!std::in_range<unsigned>(block.size()) || !std::in_range<unsigned>(size)) return false;
  out->resize(size);
  // Handle empty blocks and empty output here. liblzf would read one byte from an empty block, and
  // it returns 0 both for empty output and for an error.
  if (block.empty() || size == 0) return block.empty() && size == 0;
  return lzf_decompress(block.data(), static_cast<unsigned>(block.size()), out->data(),
                        static_cast<unsigned>(size)) == size;
}

}  // namespace kiwi
