// The purpose of an encrypted file. It is stored in the header, which every piece authenticates, so
// one file cannot be substituted for another under the same master key.
#pragma once

#include <cstdint>
#include <optional>

namespace kiwi::storage {

enum class FileRole : uint8_t {
  kCheckpoint = 1,  // includes backups, which are copies of checkpoints
  kReplicaData = 2,
  kUsers = 3,
  kArchiveFrame = 4,
};

// The disk id of a data directory, or the cluster id of an archive frame. A reader without an owner
// accepts any file. A file without an owner is accepted only by such a reader.
using FileOwner = std::optional<uint64_t>;

struct Binding {
  FileRole role;
  FileOwner owner;
};

// A backup may be checked and restored anywhere.
inline constexpr Binding kBackupBinding = {FileRole::kCheckpoint, std::nullopt};

}  // namespace kiwi::storage
