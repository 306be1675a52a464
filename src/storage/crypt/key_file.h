// Edits a key file. No edit destroys a key: a retired key moves to a second file, which nodes do
// not read. Each edit is atomic, is durable when it returns, and preserves comments.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/filesystem.h"

namespace kiwi::storage {

// Returns the text of a new random key.
Result<std::string> DrawMasterKey();

// An open key file. The object holds a lock that excludes other editors until it is destroyed. Not
// thread-safe.
class KeyFile {
 public:
  // Treats a missing file as having no keys. Returns kConfig if the key file or its ".retired" file
  // is unreadable or invalid.
  static Result<KeyFile> Open(const std::string& path);

  // The ids of the active and of the retired keys, in file order and without duplicates.
  std::vector<KeyId> ids() const;
  std::vector<KeyId> retired_ids() const;
  // Returns the text of the `wanted` keys, one per line and in the order given. Skips ids that are
  // not in the file.
  std::string TextOf(const std::vector<KeyId>& wanted) const;

  // Moves the keys listed in `keys` to the front of the file, adding any that are not there yet.
  Status PutFirst(std::string_view keys);
  // Appends the keys listed in `keys`, except those that the file already has.
  Status PutLast(std::string_view keys);
  // Moves keys to the file of retired keys. The caller must have checked that no data needs them.
  Status Retire(const std::vector<KeyId>& retired);

 private:
  explicit KeyFile(std::string path) : path_(std::move(path)) {}
  Result<std::string> Read(std::string_view suffix) const;
  Status Store(std::string_view suffix, std::string text, std::string* stored);

  std::string path_;  // with symbolic links resolved
  std::unique_ptr<Descriptor> lock_ = std::make_unique<Descriptor>();
  // Both texts are valid input for ListKeys.
  std::string text_;
  std::string retired_text_;
};

}  // namespace kiwi::storage
