#include "base/crc32c.h"

#include <isa-l/crc.h>

namespace kiwi {

uint32_t ExtendCrc32c(uint32_t crc, std::string_view bytes) {
  // ISA-L takes the length as an int, and a mutable pointer through which it only reads.
  constexpr size_t kChunkBytesMax = size_t{1} << 30;
  while (!bytes.empty()) {
    const std::string_view chunk = bytes.substr(0, kChunkBytesMax);
    auto* const data = reinterpret_cast<unsigned char*>(const_cast<char*>(chunk.data()));
    crc = ~crc32_iscsi(data, static_cast<int>(chunk.size()), ~crc);
    bytes.remove_prefix(chunk.size());
  }
  return crc;
}

}  // namespace kiwi
