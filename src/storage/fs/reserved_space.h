// Reserves disk space in an unnamed file, so that no copy or backup of the folder contains it. The
// kernel frees it when the process ends. Not thread-safe.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "storage/fs/filesystem.h"

namespace kiwi::storage {

class ReservedSpace {
 public:
  ReservedSpace(std::string folder, uint64_t bytes) : folder_(std::move(folder)), bytes_(bytes) {}

  // Reserves the space unless it is held already. Returns false unless 125 % of it is free.
  // Succeeds on a file system that cannot reserve space.
  bool Take();
  void Release();

 private:
  const std::string folder_;
  const uint64_t bytes_;
  Descriptor fd_;
  bool held_ = false;
};

}  // namespace kiwi::storage
