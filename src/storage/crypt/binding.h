// Says what an encrypted file is for. The file's header holds this, and every piece authenticates the header. So
// nobody can put one file in the place of another, although both have the same master key.
#pragma once

#include <cstdint>
#include <optional>

namespace kiwi::storage {

enum class FileRole : uint8_t {
  kCheckpoint = 1,  // Also a backup, which is a copy of one.
  kReplicaData = 2,
  kUsers = 3,
  kArchiveFrame = 4,
};

// Names a data directory by its disk id, or the cluster of an archive frame. A reader without an owner accepts
// the files of all owners. Only such a reader accepts the files of a writer without one.
using FileOwner = std::optional<uint64_t>;

struct Binding {
  FileRole role;
  FileOwner owner;
};

// A backup may be checked and restored anywhere.
inline constexpr Binding kBackupBinding = {FileRole::kCheckpoint, std::nullopt};

}  // namespace kiwi::storage
