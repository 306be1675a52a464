// CRC-32C (Castagnoli) from ISA-L. It protects sectors, Raft frames, small metadata files, and the log
// files of RocksDB and LevelDB.
#pragma once

#include <cstdint>
#include <string_view>

namespace kiwi {

// Returns the checksum of A followed by `bytes`, where `crc` is the checksum of A. Start with 0.
uint32_t ExtendCrc32c(uint32_t crc, std::string_view bytes);

}  // namespace kiwi
