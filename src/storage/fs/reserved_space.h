// Disk space that is held in a file without a name, so that no copy or backup of a folder contains it.
// The system frees it when the process ends.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

namespace kiwi::storage {

// Returns the size of the file system that holds `folder`, or 0 if it is unknown.
uint64_t DiskCapacity(const std::string& folder);

// Not thread-safe.
class ReservedSpace {
 public:
  ReservedSpace(std::string folder, uint64_t bytes) : folder_(std::move(folder)), bytes_(bytes) {}
  ~ReservedSpace() { Release(); }
  ReservedSpace(const ReservedSpace&) = delete;
  ReservedSpace& operator=(const ReservedSpace&) = delete;

  // Takes the space unless it is held already. Returns false if the disk lacks it and a quarter
  // more. A file system that cannot reserve space counts as having it.
  bool Take();
  void Release();

 private:
  const std::string folder_;
  const uint64_t bytes_;
  int fd_ = -1;
  bool held_ = false;
};

}  // namespace kiwi::storage
