// Disk space that is held in a file without a name, so that no copy or backup of a folder contains it.
// The system frees it when the process ends.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "storage/fs/filesystem.h"

namespace kiwi::storage {

// Not thread-safe.
class ReservedSpace {
 public:
  ReservedSpace(std::string folder, uint64_t bytes) : folder_(std::move(folder)), bytes_(bytes) {}

  // Takes the space unless it is held already. Returns false if the disk lacks it and a quarter
  // more. A file system that cannot reserve space counts as having it.
  bool Take();
  void Release();

 private:
  const std::string folder_;
  const uint64_t bytes_;
  Descriptor fd_;
  bool held_ = false;
};

}  // namespace kiwi::storage
