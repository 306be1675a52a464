// Adds encryption on top of any implementation of Files (docs/formats.md, "Encrypted files"). Each
// file has its own data key, which is stored in wrapped form in the file's header. A copy of the
// stored bytes, such as a backup, can therefore be decrypted with just the master key.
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

// The purpose of an encrypted file. The role is stored in the file's authenticated header, so a
// file with one role cannot be passed off as a file with another, even if both use the same master
// key.
enum class FileRole : uint8_t {
  kCheckpoint = 1,  // includes backups, which are copies of checkpoints
  kReplicaData = 2,
  kUsers = 3,
  kArchiveFrame = 4,
};

// The owner of an encrypted file: the disk id of a data directory, or the Membership::generation of
// an archive frame. A reader that passes nullopt accepts any owner. A file that was written with
// nullopt can be read only by passing nullopt.
using FileOwner = std::optional<uint64_t>;

struct Binding {
  FileRole role;
  FileOwner owner;
};

// A backup has no owner, so that it can be checked and restored on any node.
inline constexpr Binding kBackupBinding = {FileRole::kCheckpoint, std::nullopt};

// Wraps `stored` so that each new file is encrypted under the master key that is current at its
// creation. FileWriter::Sync finalizes an encrypted file, so nothing may be appended afterwards.
//
// Open returns kConfig if a file is intact but its master key is missing. Open and Read return
// kCorruption if the file was damaged or altered, if it has a different Binding, or if it is
// unencrypted and the keyring lacks the key "none".
std::unique_ptr<Files> WithEncryption(std::shared_ptr<Files> stored,
                                      std::shared_ptr<const Keyring> keys, Binding binding);

// SealText encrypts `text` in the same format as the files of WithEncryption, and UnsealText
// decrypts it. They return the same errors as WithEncryption documents.
Result<std::string> SealText(const std::shared_ptr<const Keyring>& keys, Binding binding,
                             std::string_view text);
Result<std::string> UnsealText(const std::shared_ptr<const Keyring>& keys, Binding binding,
                               std::string_view stored);

// Verifies all checksums of an encrypted file; no key is needed for that. Returns the id of the
// file's master key, or kNoKey if the file is not encrypted.
Result<KeyId> VerifySealedFile(const FileReader& stored);

}  // namespace kiwi::storage
