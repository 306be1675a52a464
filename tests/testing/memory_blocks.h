// A file of blocks in memory, for tests that read many variants of one file.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "storage/fs/block_folder.h"

namespace kiwi::testing {

class MemoryBlocks final : public storage::BlockFile {
 public:
  explicit MemoryBlocks(std::string bytes) : bytes_(std::move(bytes)) {
    bytes_.resize(storage::RoundUpToBlock(bytes_.size()));
  }

  std::string& bytes() { return bytes_; }
  uint64_t size() const override { return bytes_.size(); }
  Status Write(uint64_t offset, std::string_view blocks, bool /*sync*/) override {
    bytes_.replace(offset, blocks.size(), blocks);
    return {};
  }
  Status Sync() override { return {}; }
  Status Read(uint64_t offset, size_t size, char* out) const override {
    std::copy_n(bytes_.data() + offset, size, out);
    return {};
  }

 private:
  std::string bytes_;
};

}  // namespace kiwi::testing
