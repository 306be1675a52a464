// Encryption on top of any implementation of Files (docs/formats.md, "Encrypted files"). Each file
// has its own data key, wrapped in its header. So a copy of the stored bytes, such as a backup,
// needs only the master key.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/files.h"

namespace kiwi::storage {

// The purpose of an encrypted file. It is stored in the file's authenticated header, so a file
// cannot be substituted for one with another role under the same master key.
enum class FileRole : uint8_t {
  kCheckpoint = 1,  // includes backups, which are copies of checkpoints
  kReplicaData = 2,
  kUsers = 3,
  kArchiveFrame = 4,
};

// The owner of an encrypted file: the disk id of a data directory, or the Membership::generation of
// an archive frame. A reader that passes nullopt accepts any owner. A file written with nullopt is
// accepted only by such a reader.
using FileOwner = std::optional<uint64_t>;

struct Binding {
  FileRole role;
  FileOwner owner;
};

// A backup has no owner, so that it can be checked and restored on any node.
inline constexpr Binding kBackupBinding = {FileRole::kCheckpoint, std::nullopt};

// Wraps `stored` so that each file is encrypted with the key that is current when it is created.
// FileWriter::Sync finalizes such a file, so nothing may be appended afterwards.
//
// Open returns kConfig if a file is intact but its master key is missing. Open and Read return
// kCorruption if it was damaged or altered. That includes a file with a different Binding, and an
// unencrypted file unless the keyring has the key "none".
std::unique_ptr<Files> WithEncryption(std::shared_ptr<Files> stored,
                                      std::shared_ptr<const Keyring> keys, Binding binding);

// SealText encrypts `text` in the format of WithEncryption's files, and UnsealText decrypts it.
// Errors are as for those files.
Result<std::string> SealText(const std::shared_ptr<const Keyring>& keys, Binding binding,
                             std::string_view text);
Result<std::string> UnsealText(const std::shared_ptr<const Keyring>& keys, Binding binding,
                               std::string_view stored);

// Checks all checksums of an encrypted file, which needs no key. Returns the id of its master key,
// or kNoKey if it is not encrypted.
Result<KeyId> VerifySealedFile(const FileReader& stored);

}  // namespace kiwi::storage
